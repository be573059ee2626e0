"""Lists backups, applies a retention policy, and deletes expired backups and the data that only they reference."""

import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass

from raftfs.client.argument_types import check_local_path, wrong_type
from raftfs.client.options import StrPath
from raftfs.copying.backup.archive.manifest import Info
from raftfs.copying.backup.archive.store import BackupDirectory, local_backup_path
from raftfs.copying.backup.verify import ObjectReferences
from raftfs.errors import InvalidRequest


@dataclass(frozen=True, slots=True)
class Policy:
    """A retention policy. A backup is kept if any rule selects it. The newest backup is always kept."""

    last: int = 0
    """Keep this many of the newest backups."""
    daily: int = 0
    """Keep one backup (the newest) per day, for this many days (UTC). Days without a backup are not counted."""
    weekly: int = 0
    """Keep one backup (the newest) per week, for this many weeks. Weeks without a backup are not counted."""
    monthly: int = 0
    """Keep one backup (the newest) per month, for this many months. Months without a backup are not counted."""

    def keep(self, backups: Sequence[Info]) -> set[str]:
        """Return the names of the backups to keep. ``backups`` lists all backups, oldest first."""
        newest_first = list(reversed(backups))
        kept = {info.name for info in newest_first[: max(self.last, 1)]}
        for count, period in ((self.daily, "%Y-%m-%d"), (self.weekly, "%G-%V"), (self.monthly, "%Y-%m")):
            newest = dict[str, str]()  # of each period
            for info in newest_first:
                newest.setdefault(time.strftime(period, time.gmtime(info.created_ms / 1000)), info.name)
            kept |= set(list(newest.values())[:count])
        return kept


@dataclass(frozen=True, slots=True)
class Pruned:
    """The result of ``prune``. After a dry run, it describes what would be removed."""

    removed: list[Info]
    """The removed backups."""
    kept: list[Info]
    """The remaining backups."""
    objects: int
    """The number of objects (data files) removed."""
    size: int
    """The size of the removed objects in bytes."""


def list_backups(directory: StrPath) -> list[Info]:
    """Return the completed backups in a directory, oldest first. Raises NotFound, InvalidRequest, Conflict,
    CorruptData."""
    check_local_path("directory", directory)
    with closing(BackupDirectory(local_backup_path(directory), exclusive=False)) as target:
        return target.list_backups()


def prune(directory: StrPath, policy: Policy, *, dry_run: bool = False, across_histories: bool = False) -> Pruned:
    """Delete the backups that ``policy`` does not keep, and the data that only they reference. Blocks until done.

    The policy applies to each history (``Info.history``) separately, so that backups taken after a rollback or
    replacement of the store never displace earlier ones. ``across_histories`` applies it to all backups together.

    If the manifest of a retained backup is corrupt, nothing is deleted, because the data that it references is unknown.
    After an interruption, call it again. ``dry_run``: delete nothing, and return what would be deleted.

    Raises InvalidRequest if all numbers in the policy are 0, Conflict if another process is using the directory,
    CorruptData, OSError.
    """
    check_local_path("directory", directory)
    if not isinstance(policy, Policy):
        raise wrong_type("policy", "a Policy", policy)
    if max(policy.last, policy.daily, policy.weekly, policy.monthly) < 1:
        raise InvalidRequest("cannot prune backups: specify how many backups to keep")
    directory = local_backup_path(directory)
    # Exclusive, because no manifest references the objects of a running backup yet.
    with closing(BackupDirectory(directory, exclusive=True)) as target, closing(ObjectReferences()) as references:
        infos = target.list_backups()
        groups: dict[str, list[Info]] = {}
        for info in infos:
            groups.setdefault("" if across_histories else info.history, []).append(info)
        keep = {name for group in groups.values() for name in policy.keep(group)}
        kept = [info for info in infos if info.name in keep]
        removed = [info for info in infos if info.name not in keep]
        # Read every kept manifest before the first deletion, so that a corrupt one stops the run.
        for info in kept:
            references.add_manifest(target, info.name)
        # Deleting an object invalidates the completeness seal, so read it now and renew it at the end.
        sealed = target.sealed_backup()
        if not dry_run:
            # Manifests go first, and durably: a crash may leave unused objects, but no backup that lacks one.
            target.remove_backups(info.name for info in removed)
            target.delete_temporary_files()
        objects = size = 0
        for digest in target.objects():
            if not references.is_referenced(digest):
                objects += 1
                size += target.object_size(digest)
                if not dry_run:
                    target.remove_object(digest)
        if sealed in keep and not dry_run:
            target.seal(sealed)
        return Pruned(removed, kept, objects, size)
