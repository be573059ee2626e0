"""``restore``: rolls a directory back to an earlier revision, in place and without transferring file contents.

The two revisions are compared, and each difference becomes one operation. No directory is replaced or removed as a
whole, so a restore also works for the root, for any number of entries and under object lock, and directories keep their
quotas. Each run starts with a new comparison, so an interrupted one can be repeated.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from raftfs import errors, limits, paths
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import RestoreSummary
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree, is_same_entry, path_order
from raftfs.disk.file_attributes import S3_VERSIONING, S3_VERSIONING_TOGGLES
from raftfs.models import SnapshotEntry
from raftfs.models.transactions import MetadataOperation, MkdirOperation, RemoveOperation, RevertOperation

_Step = RemoveOperation | RevertOperation | MkdirOperation | MetadataOperation

_REVERT_SINCE: Final = 5  # the first data format in which a transaction can restore a file
_BATCH_BYTES_MAX: Final = min(limits.TRANSACTION_BODY_BYTES_MAX, limits.COMMAND_BYTES_MAX) // 2
"""The metadata in which a bucket records when it was versioned. The IDs of its existing versions depend on that."""
_PATH_ERRORS: Final = (
    errors.ObjectLocked, errors.DirectoryNotEmpty, errors.AlreadyExists, errors.NotFound, errors.IsADirectory,
    errors.NotADirectory,
)  # fmt: skip
"""Rejections that concern one path, and must not prevent the restore of the others."""


@dataclass
class _Plan:
    """The operations of a restore. Those that free quota run first, so usage never exceeds that of both revisions."""

    revision: int
    removals: list[RemoveOperation] = field(default_factory=list)  # parents before their children
    shrinking: list[_Step] = field(default_factory=list)
    growing: list[_Step] = field(default_factory=list)
    missing_directories: list[TreeEntry] = field(default_factory=list)  # only the topmost ones
    added_directories: dict[int | None, str] = field(default_factory=dict)  # inode → current path
    restored: list[str] = field(default_factory=list)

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


async def restore(client: StoreCalls, path: str, revision: int, *, dry_run: bool) -> RestoreSummary:
    with _advice_if_pruned():
        top = await RemoteTree(client, revision).entry(path)
    if top is None:
        raise errors.NotFound(f"{path} did not exist at revision {revision}", outcome="not_applied")
    if not dry_run and ((await client.cluster_status()).format or 0) < _REVERT_SINCE:
        raise errors.UpgradeUnfinished(
            f"restoring in place requires data format {_REVERT_SINCE}: upgrade all members, or use undelete",
            outcome="not_applied",
        )
    undo = None if dry_run else await _snapshot_for_undo(client)
    before = await client.revision() if undo is None else undo.revision
    plan = _Plan(revision)
    try:
        with _advice_if_pruned():
            plan = await _compare(client, path, revision, before)
    finally:
        if undo is not None and not (plan.restored or plan.removals):
            with suppress(errors.RaftfsError):  # it expires anyway
                await client.snapshot_delete(undo.name)
            undo = None
    restorer = _Restorer(client, path, plan)
    try:
        failed = {} if dry_run else await restorer.run()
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


@contextmanager
def _advice_if_pruned() -> Iterator[None]:
    try:
        yield
    except errors.Pruned as error:
        error.detail += (
            ". Nothing was changed: restore from a snapshot, restore a subdirectory whose history is complete, or "
            "undelete single files"
        )
        raise


async def _snapshot_for_undo(client: StoreCalls) -> SnapshotEntry | None:
    """Snapshot the current state. Return None if that is not possible and the history retains it instead."""
    try:
        name = f"before-restore-{secrets.token_hex(4)}"
        return await client.snapshot_create(name, expires_s=limits.RESTORE_UNDO_S)
    except (errors.Forbidden, errors.InvalidRequest) as error:
        settings = await client.cluster_settings()
        if settings.history_age_s and settings.history_versions:
            return None
        raise type(error)(
            "this restore could not be undone, because the history is turned off (see `raftfs cluster settings`) and "
            f"no snapshot can be created: {error.detail}",
            outcome="not_applied",
        ) from None


async def _compare(client: StoreCalls, path: str, revision: int, current_revision: int) -> _Plan:
    plan = _Plan(revision)
    trees = RemoteTree(client, revision), RemoteTree(client, current_revision)
    async with aclosing(_pair_entries(*trees, path)) as pairs:
        async for wanted, current in pairs:
            if current is not None and (wanted is None or wanted.type != current.type):
                plan.add_removal(current)
                current = None
            if wanted is not None and current is not None and wanted.type == "directory":
                for key in (S3_VERSIONING, S3_VERSIONING_TOGGLES):
                    wanted.metadata.pop(key, None)
                    current.metadata.pop(key, None)
            if wanted is not None and (current is None or not is_same_entry(wanted, current)):
                plan.add_restore(wanted, current)
    return plan


async def _pair_entries(
    left: RemoteTree, right: RemoteTree, path: str
) -> AsyncGenerator[tuple[TreeEntry | None, TreeEntry | None], None]:
    """Yield the entries of both trees for each path in either of them, parents first."""
    async with aclosing(left.entries(path)) as lefts, aclosing(right.entries(path)) as rights:
        one, other = await anext(lefts, None), await anext(rights, None)
        while one is not None or other is not None:
            if one is not None and other is not None and one.path == other.path:
                yield one, other
                one, other = await anext(lefts, None), await anext(rights, None)
            elif other is None or (one is not None and path_order(one) < path_order(other)):
                yield one, None
                one = await anext(lefts, None)
            else:
                yield None, other
                other = await anext(rights, None)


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
        if await self._undelete_directories():
            await self._compare_again()
            await self._apply(self._plan.freeing)
        await self._apply(self._plan.growing)
        return self._failed

    async def _compare_again(self) -> None:
        self._plan = await _compare(self._client, self._path, self._plan.revision, await self._client.revision())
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

    async def _undelete_directories(self) -> bool:
        """Take deleted directories out of the trash where possible, which also brings back their quotas."""
        undeleted = False
        for wanted in self._plan.missing_directories:
            with suppress(*_PATH_ERRORS, errors.Pruned, errors.InvalidRequest, errors.QuotaExceeded):
                await self._client.undelete(wanted.path, parents=True)
                undeleted = self.has_changed_files = True
        return undeleted

    async def _apply(self, steps: list[_Step]) -> None:
        for batch in _batches(steps):
            await self._commit(batch)

    async def _commit(self, steps: list[_Step]) -> None:
        """Commit operations. If one is rejected, find it by bisection, record it, and commit the others."""
        transaction = Transaction()
        transaction.operations += steps
        try:
            await self._client.commit(transaction)
            self.has_changed_files = True
        except (*_PATH_ERRORS, errors.Forbidden, errors.QuotaExceeded) as error:
            if len(steps) > 1:
                await self._commit(steps[: len(steps) // 2])
                await self._commit(steps[len(steps) // 2 :])
                return
            step, error.detail = steps[0], error.detail.removeprefix("do[0]: ")
            # Only administrators can remove a directory that has a quota.
            is_rmdir = isinstance(step, RemoveOperation) and step.type == "directory"
            if not (isinstance(error, _PATH_ERRORS) or is_rmdir):
                raise
            self._failed[step.path] = error.detail


def _batches(steps: list[_Step]) -> Iterator[list[_Step]]:
    batch, size = list[_Step](), 0
    for step in steps:
        step_bytes = len(step.model_dump_json().encode())
        if len(batch) == limits.TRANSACTION_OPERATIONS_MAX or size + step_bytes > _BATCH_BYTES_MAX:
            yield batch
            batch, size = [], 0
        batch.append(step)
        size += step_bytes
    if batch:
        yield batch
