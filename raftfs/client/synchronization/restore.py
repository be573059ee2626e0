"""``restore``: rolls a directory back to an earlier revision, in place and without transferring file contents.

The two revisions are compared, and each difference becomes one operation. No directory is replaced or removed as a
whole, so a restore also works for the root, for any number of entries and under object lock, and directories keep their
quotas. Each run starts with a new comparison, so an interrupted one can be repeated.

If the old state of a file was pruned from the history, that file is reported and left as it is, wherever it is now.
"""

import secrets
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.client.api.admin.cluster import Cluster
from raftfs.client.api.history import History
from raftfs.client.api.pruning_notices import add_pruning_notice, fetch_pruning_notices
from raftfs.client.api.snapshots import SnapshotCatalog
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import RestoreSummary
from raftfs.client.api.trash import Trash
from raftfs.client.export_pages import PrunedTreeEntry, TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree, is_same_entry, pair_by_path
from raftfs.common import paths
from raftfs.common.buckets import is_bucket_path, without_reserved_keys
from raftfs.common.revisions import StoreRevision
from raftfs.models import SnapshotEntry
from raftfs.models.transactions import MetadataOperation, MkdirOperation, RemoveOperation, RevertOperation

_Step = RemoveOperation | RevertOperation | MkdirOperation | MetadataOperation

_BATCH_BYTES_MAX: Final = min(limits.TRANSACTION_BODY_BYTES_MAX, limits.COMMAND_BYTES_MAX) // 2
_PATH_ERRORS: Final = (
    errors.ObjectLocked,
    errors.DirectoryNotEmpty,
    errors.AlreadyExists,
    errors.NotFound,
    errors.IsADirectory,
    errors.NotADirectory,
    errors.Pruned,
)
"""Rejections that concern one path, and must not prevent the restore of the others."""


class _EntryPair(NamedTuple):
    """A path with its entry at the old revision (``wanted``) and its ``current`` one. None means that there is none."""

    path: str
    wanted: TreeEntry | None
    current: TreeEntry | None


@dataclass
class _Plan:
    """The operations of a restore. Those that free quota run first, so usage never exceeds that of both revisions."""

    revision: StoreRevision
    removals: list[RemoveOperation] = field(default_factory=list)  # parents before their children
    shrinking: list[_Step] = field(default_factory=list)
    growing: list[_Step] = field(default_factory=list)
    missing_directories: list[TreeEntry] = field(default_factory=list)  # only the topmost ones
    added_directories: dict[int | None, str] = field(default_factory=dict)  # inode → current path
    restored: list[str] = field(default_factory=list)
    left_out: dict[str, str] = field(default_factory=dict)  # path → why it cannot be rolled back

    @property
    def freeing(self) -> list[_Step]:
        return [*reversed(self.removals), *self.shrinking]

    def add_removal(self, current: TreeEntry) -> None:
        self.removals.append(RemoveOperation(path=current.path, type=current.type))
        if current.type == "directory":
            self.added_directories[current.inode] = current.path

    def add_restore(self, wanted: TreeEntry, current: TreeEntry | None) -> None:
        path = wanted.path
        self.restored.append(path)
        if wanted.type == "file":
            steps = self.shrinking if current is not None and wanted.size <= current.size else self.growing
            steps.append(RevertOperation(path=path, revision=self.revision))
            return
        if current is None:
            self.growing.append(MkdirOperation(path=path, parents=True, exist_ok=True))
            if not (self.missing_directories and paths.is_inside(path, self.missing_directories[-1].path)):
                self.missing_directories.append(wanted)
        # Two operations, because the old and new keys together may exceed the limits of one.
        elif added_keys := current.metadata.keys() - wanted.metadata.keys():
            self.growing.append(MetadataOperation(path=path, metadata=dict.fromkeys(added_keys)))
        if wanted.metadata:
            self.growing.append(MetadataOperation(path=path, metadata={**wanted.metadata}))


async def restore(client: StoreCalls, path: str, revision: StoreRevision, *, dry_run: bool) -> RestoreSummary:
    async with _advice_if_pruned(client, path):
        top = await RemoteTree(client, revision, pruned=[]).entry(path)
    if top is None:
        raise errors.NotFound(f"{path} did not exist at revision {revision}", outcome="not_applied")
    undo = None if dry_run else await _snapshot_for_undo(client)
    before = await client.revision() if undo is None else undo.revision
    plan = _Plan(revision)
    try:
        async with _advice_if_pruned(client, path):
            plan = await _compare(client, path, revision, before)
    finally:
        if undo is not None and not (plan.restored or plan.removals):
            with suppress(errors.RaftfsError):  # it expires anyway
                await SnapshotCatalog(client).delete(undo.name)
            undo = None
    restorer = _Restorer(client, path, plan)
    try:
        failed = plan.left_out if dry_run else await restorer.run()
    except errors.RaftfsError as error:
        if error.outcome != "not_applied" or restorer.has_changed_files:
            error.outcome = "unknown"
            error.detail += (
                f". The restore may be partly done: repeat it with revision {revision}, or undo it with revision "
                f"{before if undo is None else undo.name}"
            )
        raise
    restored, removed = (
        [one for one in found if one not in failed] for found in (plan.restored, (step.path for step in plan.removals))
    )
    return RestoreSummary(revision, restored, removed, failed, before, None if undo is None else undo.name)


@asynccontextmanager
async def _advice_if_pruned(client: StoreCalls, path: str) -> AsyncIterator[None]:
    try:
        yield
    except errors.Pruned as error:
        error.detail = add_pruning_notice(await fetch_pruning_notices(client, path), path, error.detail)
        error.detail += (
            ". Nothing was changed: restore from a later time, a snapshot or a backup, or undelete single files"
        )
        raise


async def _snapshot_for_undo(client: StoreCalls) -> SnapshotEntry | None:
    """Snapshot the current state. Return None if that is not possible and the history retains it instead."""
    try:
        name = f"before-restore-{secrets.token_hex(4)}"
        return await SnapshotCatalog(client).create(name, expires_s=limits.RESTORE_UNDO_S)
    except (errors.Forbidden, errors.InvalidRequest) as error:
        settings = await Cluster(client).settings()
        if settings.history_age_s and settings.history_versions:
            return None
        raise type(error)(
            "this restore could not be undone, because the history is turned off (see `raftfs cluster settings`) and "
            f"no snapshot can be created: {error.detail}",
            outcome="not_applied",
        ) from None


async def _compare(
    client: StoreCalls,
    path: str,
    revision: StoreRevision,
    current_revision: StoreRevision,
    undeleted: Collection[str] = (),
) -> _Plan:
    """Plan a restore. ``undeleted``: the directories that it has taken out of the trash, whose files need no care."""
    pruned: list[PrunedTreeEntry] = []
    differences: list[_EntryPair] = []
    async with (
        aclosing(RemoteTree(client, revision, pruned=pruned).entries(path)) as wanted_entries,
        aclosing(RemoteTree(client, current_revision).entries(path)) as current_entries,
        aclosing(pair_by_path(wanted_entries, current_entries)) as pairs,
    ):
        async for found in pairs:
            pair = _EntryPair(found.path, wanted=found.left, current=found.right)
            if not _is_unchanged(pair):
                differences.append(pair)
    plan = _Plan(revision)
    if pruned:
        pruned_files = {one.path: one.inode for one in pruned if one.type == "file"}
        suspects = await _find_possibly_pruned_files(client, differences, pruned, revision)
        suspects |= _find_renamed_pruned_files(differences, pruned_files, revision)
        moved = {path: why for path, why in suspects.items() if set(paths.ancestors(path)).isdisjoint(undeleted)}
        differences = _leave_out_unknown_states(plan, differences, pruned, moved)
        notices = await fetch_pruning_notices(client, path)
        plan.left_out = {one: add_pruning_notice(notices, one, reason) for one, reason in plan.left_out.items()}
    for _, wanted, current in differences:
        if current is not None and (wanted is None or wanted.type != current.type):
            plan.add_removal(current)
            current = None
        if wanted is not None:
            plan.add_restore(wanted, current)
    return plan


def _is_unchanged(pair: _EntryPair) -> bool:
    """Also removes the configuration from the metadata of a bucket that still exists: it is never rolled back."""
    if pair.wanted is None or pair.current is None:
        return False
    if pair.wanted.type == pair.current.type == "directory" and is_bucket_path(pair.path):
        pair.wanted.metadata = without_reserved_keys(pair.wanted.metadata)
        pair.current.metadata = without_reserved_keys(pair.current.metadata)
    # A rollback ends a public flag that was set since, but never sets one.
    was_published = pair.wanted.type == "file" and pair.current.public and not pair.wanted.public
    return is_same_entry(pair.wanted, pair.current) and not was_published


def _leave_out_unknown_states(
    plan: _Plan, differences: list[_EntryPair], pruned: list[PrunedTreeEntry], moved: dict[str, str]
) -> list[_EntryPair]:
    """Return the differences that can be applied without touching anything whose old state is unknown. Add the other
    paths to the plan's ``left_out``. ``moved``: the files that may be pruned ones under other names."""
    pruned_files = [one.path for one in pruned if one.type == "file"]
    pruned_directories = {one.path for one in pruned if one.type == "directory"}
    kept = dict.fromkeys(pruned_files, f"its version at revision {plan.revision} was pruned from the history")
    kept |= moved
    occupied = {one.path for one in differences if one.current is not None and one.path in kept}
    above_kept = {above for path in occupied for above in paths.ancestors(path)}
    plan.left_out |= kept
    plan.left_out |= dict.fromkeys(
        sorted(pruned_directories), f"its metadata at revision {plan.revision} was pruned from the history"
    )
    safe = []
    for difference in differences:
        path, wanted, current = difference
        stays_directory = wanted is not None and current is not None and wanted.type == current.type == "directory"
        if path in kept or (path in pruned_directories and stays_directory):
            continue
        if path in above_kept and not stays_directory:
            plan.left_out[path] = "it contains a file that is left as it is"
            if current is not None and current.type == "directory":  # it can still be renamed back
                plan.added_directories[current.inode] = path
        elif blocker := next((above for above in paths.ancestors(path) if above in kept), None):
            if wanted is not None:
                plan.left_out[path] = f"{blocker} is in the way, and is left as it is"
        else:
            safe.append(difference)
    return safe


def _find_renamed_pruned_files(
    differences: list[_EntryPair], pruned_files: dict[str, int | None], revision: StoreRevision
) -> dict[str, str]:
    """Return the current paths of pruned files that have been renamed, such as a rotated log, each with an explanation.
    They look like new files, but removing or replacing one would leave no version of it in the tree."""
    old_paths = {inode: path for path, inode in pruned_files.items() if inode is not None}
    found = {}
    for path, _, current in differences:
        if current is None or current.type != "file" or path in pruned_files:
            continue
        if current.inode is not None and current.inode in old_paths:
            found[path] = f"it was {old_paths[current.inode]} at revision {revision}, and that version was pruned"
    return found


async def _find_possibly_pruned_files(
    client: StoreCalls, differences: list[_EntryPair], pruned: list[PrunedTreeEntry], revision: StoreRevision
) -> dict[str, str]:
    """Like ``_find_renamed_pruned_files``, for pruned names of which even the inode is unknown. Any file that is not
    known to have been created after ``revision`` may have had such a name."""
    if not any(one.type == "file" and one.inode is None for one in pruned):
        return {}
    pruned_paths = {one.path for one in pruned if one.type == "file"}
    restorable = {one.wanted.inode for one in differences if one.wanted is not None}
    files = [one.current for one in differences if one.current is not None and one.current.type == "file"]
    candidates = [one for one in files if one.path not in pruned_paths and one.inode not in restorable]
    later_ms = await _find_first_time_after(client, revision, sorted({one.created_ms for one in candidates}))
    found = {}
    for file in candidates:
        if file.revision <= revision or later_ms is None or file.created_ms < later_ms:
            found[file.path] = f"it may have existed at revision {revision}, under a name that was pruned"
    return found


async def _find_first_time_after(client: StoreCalls, revision: StoreRevision, times_ms: list[int]) -> int | None:
    """Bisect the sorted ``times_ms`` for the first one that is known to be later than ``revision``."""
    found = None
    while times_ms:
        middle = len(times_ms) // 2
        if await _is_known_to_be_later(client, times_ms[middle], revision):
            found = times_ms[middle]
            times_ms = times_ms[:middle]
        else:
            times_ms = times_ms[middle + 1 :]
    return found


async def _is_known_to_be_later(client: StoreCalls, time_ms: int, revision: StoreRevision) -> bool:
    just_before = datetime.fromtimestamp((time_ms - 0.5) / 1000, UTC)  # is rounded down to the previous millisecond
    try:
        return await History(client).revision_at(just_before) >= revision
    except errors.Pruned, errors.Forbidden, errors.InvalidRequest:  # InvalidRequest: this machine's clock is behind
        return False


class _Restorer:
    def __init__(self, client: StoreCalls, path: str, plan: _Plan) -> None:
        self._client, self._path, self._plan = client, path, plan
        self._failed: dict[str, str] = {}
        self.has_changed_files = False

    async def run(self) -> dict[str, str]:
        """Apply the plan, and return the reason for each path that could not be restored or removed."""
        if await self._move_directories_back():
            await self._compare_again()
        await self._apply(self._plan.freeing)
        if undeleted := await self._undelete_directories():
            await self._compare_again(undeleted)
            await self._apply(self._plan.freeing)
        await self._apply(self._plan.growing)
        return self._failed | self._plan.left_out

    async def _compare_again(self, undeleted: Collection[str] = ()) -> None:
        now = await self._client.revision()
        self._plan = await _compare(self._client, self._path, self._plan.revision, now, undeleted)
        self._failed.clear()

    async def _move_directories_back(self) -> bool:
        """Rename directories back where possible, because a quota belongs to a directory rather than to its path."""
        moved = False
        for wanted in self._plan.missing_directories:
            if (source := self._plan.added_directories.get(wanted.inode)) is not None:
                with suppress(*_PATH_ERRORS, errors.Forbidden, errors.QuotaExceeded):
                    await self._client.rename(source, wanted.path)
                    moved = self.has_changed_files = True
        return moved

    async def _undelete_directories(self) -> set[str]:
        """Take deleted directories out of the trash where possible, which also brings back their quotas. A directory
        stays there if it has a file that cannot be rolled back, which would otherwise return with later contents."""
        undeleted = set[str]()
        above_left_out = {above for path in self._plan.left_out for above in paths.ancestors(path)}
        for wanted in self._plan.missing_directories:
            if wanted.path in above_left_out:
                continue
            with suppress(*_PATH_ERRORS, errors.Pruned, errors.InvalidRequest, errors.QuotaExceeded):
                await Trash(self._client)._restore_as_removed(wanted.path, parents=True)
                undeleted.add(wanted.path)
                self.has_changed_files = True
        return undeleted

    async def _apply(self, steps: list[_Step]) -> None:
        for batch in _batches(steps):
            await self._commit(batch)

    async def _commit(self, steps: list[_Step]) -> None:
        """Commit operations. If one is rejected, find it by bisection, record it, and commit the others."""
        transaction = Transaction()
        transaction.operations += steps
        try:
            await self._client._commit(transaction)
            self.has_changed_files = True
        except (*_PATH_ERRORS, errors.Forbidden, errors.QuotaExceeded) as error:
            if len(steps) > 1:
                await self._commit(steps[: len(steps) // 2])
                await self._commit(steps[len(steps) // 2 :])
                return
            step = steps[0]
            error.detail = errors.without_operation_index(error.detail)
            # Only administrators can remove a directory that has a quota.
            is_rmdir = isinstance(step, RemoveOperation) and step.type == "directory"
            if not (isinstance(error, _PATH_ERRORS) or is_rmdir):
                raise
            self._failed[step.path] = error.detail


def _batches(steps: list[_Step]) -> Iterator[list[_Step]]:
    batch, size = list[_Step](), 0
    for step in steps:
        step_bytes = len(step.model_dump_json().encode())
        is_full = len(batch) == limits.TRANSACTION_OPERATIONS_MAX or size + step_bytes > _BATCH_BYTES_MAX
        # Only the transaction that creates a bucket can give it its configuration, which is the next step.
        starts_bucket = isinstance(step, MkdirOperation) and is_bucket_path(step.path)
        if batch and (is_full or starts_bucket):
            yield batch
            batch, size = [], 0
        batch.append(step)
        size += step_bytes
    if batch:
        yield batch
