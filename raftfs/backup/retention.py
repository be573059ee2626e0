"""Lists backups, chooses which ones to keep, and removes the others with the data that only they need."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from raftfs.backup import manifest
from raftfs.backup.manifest import Info
from raftfs.backup.store import BackupDirectory
from raftfs.backup.verify import References
from raftfs.errors import InvalidRequest


@dataclass(frozen=True, slots=True)
class Policy:
    """How many backups to keep. A backup that one of the rules keeps is kept; the newest one always is."""

    last: int = 0
    """Keep this many of the newest backups."""
    daily: int = 0
    """Keep the newest backup of a day, for this many days (UTC) that have any."""
    weekly: int = 0
    """Keep the newest backup of a week, for this many weeks that have any."""
    monthly: int = 0
    """Keep the newest backup of a month, for this many months that have any."""

    def keep(self, backups: Sequence[Info]) -> set[str]:
        """Return the names of the backups to keep. ``backups``: all of them, the oldest first."""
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
    """The result of ``prune``. After a dry run, it tells what would be removed."""

    removed: list[Info]
    """The removed backups."""
    kept: list[Info]
    """The remaining backups."""
    objects: int
    """How many data files (objects) were removed."""
    size: int
    """The size of the removed objects in bytes."""


def list_backups(directory: Path) -> list[Info]:
    """Return the finished backups in a directory, the oldest first. Raises NotFound, InvalidRequest, Conflict,
    CorruptData."""
    with closing(BackupDirectory(directory, exclusive=False)) as target:
        return target.infos()


def prune(directory: Path, policy: Policy, *, dry_run: bool = False, across_histories: bool = False) -> Pruned:
    """Remove the backups that ``policy`` does not keep, and all data that only they need. Blocks until that is done.

    The policy applies to each history (``Info.history``) separately, so that backups of a store that was rolled back
    or replaced never displace those from before. ``across_histories``: apply it to all backups together.

    If the manifest of a kept backup is damaged, it is not known what data it needs, and nothing is removed. After an
    interruption, call it again. ``dry_run``: remove nothing, and return what would be removed.

    Raises InvalidRequest if all numbers of the policy are 0, Conflict if another process uses the directory,
    CorruptData, OSError.
    """
    if max(policy.last, policy.daily, policy.weekly, policy.monthly) < 1:
        raise InvalidRequest("say how many backups to keep")
    with closing(BackupDirectory(directory, exclusive=True)) as target, closing(References()) as references:
        infos = target.infos()
        groups: dict[str, list[Info]] = {}
        for info in infos:
            groups.setdefault("" if across_histories else info.history, []).append(info)
        keep = {name for group in groups.values() for name in policy.keep(group)}
        kept = [info for info in infos if info.name in keep]
        removed = [info for info in infos if info.name not in keep]
        for info in kept:
            with target.open_manifest(info.name) as file:
                references.add_manifest(manifest.Reader(file, info.name))
        if not dry_run:
            target.remove_backups(info.name for info in removed)
            target.clear_unfinished()
        objects = size = 0
        for digest in target.objects():
            if not references.has(digest):
                objects += 1
                size += target.object_size(digest)
                if not dry_run:
                    target.remove_object(digest)
        return Pruned(removed, kept, objects, size)
