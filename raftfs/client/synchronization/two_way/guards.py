"""Aborts a run that looks accidental (an unmounted disk or a mass deletion) before it changes anything. An aborted run
saves no state, so scheduled runs keep failing until the user intervenes."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

from raftfs.client.local.names import ancestor_paths
from raftfs.client.synchronization.deletion_limit import (
    OVERRIDE_HINT,
    are_all_dotfiles,
    describe_excess_deletions,
    without_junk_files,
)
from raftfs.client.synchronization.local_sync import RemoteEntries
from raftfs.client.synchronization.two_way.folder import LocalSyncTree
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.client.synchronization.two_way.record import SyncedFile, VolumeIdentity, digest_of, whole_file_digest
from raftfs.errors import InvalidRequest
from raftfs.limits import SYNC_EXEMPT_DELETIONS_MAX

_RECOVERY_HINT: Final = (
    f"If the files were deleted on purpose, {OVERRIDE_HINT}. To copy them back from the other side instead, run it "
    "once with --resync (Python: resync=True)"
)


def check_disks_are_mounted(
    tree: LocalSyncTree, stored: RemoteEntries, known: Mapping[str, SyncedFile], volumes: Mapping[str, VolumeIdentity]
) -> None:
    """Raise InvalidRequest if the sync root, or a disk mounted or linked below it, looks unmounted or replaced."""
    below: dict[str, list[str]] = {name: [] for name in ("", *volumes)}
    for name in filter(tree.is_readable, without_junk_files(known.keys() & stored.keys())):
        for above in below.keys() & {"", *ancestor_paths(name)}:
            below[above].append(name)
    if _looks_emptied(without_junk_files(tree.sizes), below[""]):
        raise _guard_error(f"{tree.path} is empty or has only stray files, as it is when a disk is not mounted")
    for root, before in volumes.items():
        now, names = tree.volumes.get(root), below[root]
        is_unmounted = before.is_mount and (now is None or not now.is_mount)
        if now == before or (now is None and not is_unmounted):  # the latter: a link that was removed
            continue
        missing = sum(name not in tree.sizes for name in names)
        intact = sum(tree.content_ids.get(name) == known[name].content_id for name in names)
        if (missing or is_unmounted) and 2 * intact < len(names):
            raise _guard_error(
                f"{tree.path / root} is not the directory of the last run and has only {intact} of its {len(names)} "
                "files, as it is when a disk is not mounted"
            )


def check_deletion_limit(plan: TwoWaySyncPlan, top: str, max_delete: float | None) -> None:
    """Raise InvalidRequest if a plan deletes or empties too many files on one side. Renamed files do not count; they
    are recognized by a counterpart with the same digest, or with the same size if they consist of several chunks."""
    tree = plan.local
    known = without_junk_files(name for name in plan.record.files if name in tree.sizes or name in plan.remote_files)
    if plan.remove_local & known and _looks_emptied(without_junk_files(plan.remote_files), known):
        raise _guard_error(f"raftfs:{top} is empty or has only stray files")
    remote = {name: whole_file_digest(entry) or entry.size for name, entry in plan.remote_files.items()}
    large = {mark for mark in remote.values() if isinstance(mark, int)}
    local = {
        name: tree.sizes[name] if tree.sizes[name] in large else digest_of(content)
        for name, content in tree.content_ids.items()
    }
    for location, removed, marks, others in (
        (str(tree.path), plan.remove_local & known & local.keys(), local, remote),
        (f"raftfs:{top}", plan.remove_remote & known & remote.keys(), remote, local),
    ):
        lost = Counter(marks[name] for name in removed) - Counter(others.values())
        if reason := describe_excess_deletions(lost.total(), len(known), max_delete, location):
            raise _guard_error(reason)
    emptied = Counter(remote[name] for name in plan.emptied & known) - Counter(local.values())
    is_many = emptied.total() > SYNC_EXEMPT_DELETIONS_MAX
    if is_many and describe_excess_deletions(emptied.total(), len(known), max_delete, top):
        raise _guard_error(
            f"{emptied.total()} of {len(known)} files in {tree.path} have become empty, as they can after a crash"
        )


def _looks_emptied(present: set[str], known: Collection[str]) -> bool:
    return bool(known) and present.isdisjoint(known) and are_all_dotfiles(present)


def _guard_error(reason: str) -> InvalidRequest:
    return InvalidRequest(f"{reason}: nothing was changed. {_RECOVERY_HINT}", outcome="not_applied")
