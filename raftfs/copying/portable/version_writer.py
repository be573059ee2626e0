"""Writes the histories of paths into a cluster, with their original IDs, times, ETags, authors and locks."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from itertools import batched
from typing import Any, Final, NamedTuple, Self

from raftfs import errors, limits
from raftfs.client import AsyncClient, Transaction
from raftfs.client.api.transfer import for_each
from raftfs.client.http.body import SeekableBody
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.portable import version_operations
from raftfs.copying.portable.permissions import is_admin
from raftfs.copying.portable.version_export import read_histories
from raftfs.copying.portable.version_plan import (
    Amend,
    CurrentFiles,
    Insert,
    KeyPlanner,
    Plan,
    PlanOptions,
    Step,
    UpdateCurrent,
    WriteCurrent,
)
from raftfs.copying.portable.version_plan import match_versions as match_versions
from raftfs.copying.portable.versions import DirectoryRecord, KeyHistory, StoredVersion, VersionRecord
from raftfs.errors import RaftfsError

_BATCH_RECORDS_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4  # a record takes up to three operations
_BATCH_BYTES_MAX: Final = 2 * limits.CHUNK_BYTES
_JSON_BYTES_MAX: Final = limits.CLIENT_BATCHES_AT_ONCE * limits.CLIENT_WRITE_BATCH_BYTES  # one is sent at a time
_OPERATION_JSON_BYTES: Final = 400  # without the path, the metadata and the data
_ROUNDS_MAX: Final = 8  # of looking a path up and changing it; more are needed only if others write to it

_SOURCE_ERRORS: Final = (errors.NotFound, errors.Pruned, errors.CorruptData, errors.ChunkUnavailable)
_VERSION_ERRORS: Final = (
    *_SOURCE_ERRORS,
    errors.InvalidRequest,
    errors.InvalidPath,
    errors.TooLarge,
    errors.Conflict,
    errors.AlreadyExists,
    errors.NotADirectory,
    errors.IsADirectory,
    errors.PreconditionFailed,
    errors.ObjectLocked,
    errors.ObjectLockNotEnabled,
)


class Content(NamedTuple):
    """The data of a version. ``record`` completes a partial record."""

    data: bytes | SeekableBody
    record: VersionRecord | None = None


ReadContent = Callable[[VersionRecord], Awaitable[Content]]
"""Called only for the versions that the cluster lacks, several at a time. NotFound, Pruned, CorruptData,
ChunkUnavailable and Forbidden, from it or from its body, fail only that version. Other errors stop the writer."""


class WriteFailure(NamedTuple):
    """Something that was not written. ``record`` is None if that applies to a whole path or to a directory."""

    path: str
    record: VersionRecord | None
    error: RaftfsError


@dataclass(slots=True)
class WriteTotals:
    written: int = 0
    """The versions and markers that were added."""
    updated: int = 0
    """Those that existed, but had other tags, attributes, times or a weaker lock."""
    same: int = 0
    directories: int = 0
    """Those that were written, or were already as requested."""
    deleted: int = 0
    lost_etags: int = 0
    """The versions that were written with another ETag; see ``VersionRecord.loses_etag``."""


@dataclass(slots=True)
class _Key:
    """A path in progress. The sets have indexes of ``records``; see also ``KeyPlanner``."""

    path: str
    records: Sequence[VersionRecord]
    read: ReadContent
    present: KeyHistory | None
    changed: set[int] = field(default_factory=set)
    failed: set[int | None] = field(default_factory=set)
    undeletable: set[int] = field(default_factory=set)
    collisions: int = 0
    """The rounds in which a position was taken. A usual lookup omits the entries that only the ordinary history has."""
    has_collided: bool = False
    """In this round."""


@dataclass(slots=True)
class _Change:
    """A step of a plan, and the data for it once that was read."""

    key: _Key
    step: Step
    revision_floor: int
    content: Content | None = None

    @property
    def record(self) -> VersionRecord | None:
        if self.content is not None and self.content.record is not None:
            return self.content.record
        return None if self.step.number is None else self.key.records[self.step.number]

    @property
    def needs_content(self) -> bool:
        return isinstance(self.step, WriteCurrent | Insert) and not self.key.records[self.step.number].is_marker

    @property
    def size(self) -> int:
        return self.record.size if self.needs_content and self.record else 0

    @property
    def json_bytes(self) -> int:
        inline_bytes = self.size if self.size <= limits.INLINE_BYTES_MAX else 0
        return _json_bytes(self.key.path, self.record.metadata if self.record else {}) + inline_bytes * 4 // 3


class VersionWriter:
    """Makes a cluster have the given histories. Use it in ``async with``, which flushes it at the end.

    It is idempotent: it looks up what each path has, adds the missing versions in their order, even beneath or between
    existing ones, and updates the others. Quotas and default retentions do not apply. It requires ``admin:/``.
    Versioning, history policies and object lock must be enabled first, or the versions do not last.

    - ``current``: "keep" never changes the current files, and adds versions only beneath them. "advance" writes or
      deletes the current file, unless the cluster has a newer entry that the history lacks; that path fails with
      Conflict. "add" fails like that only if the path has another current file. "replace" never does, and also replaces
      an outdated noncurrent entry with the ID null. Every change is conditional on what was looked up.
    - ``deletes_others``: permanently delete the versions and markers of a path that its history lacks, unless locked.
    - ``locks``: if False, ignore the records' locks. A lock in the cluster is never weakened.
    - ``on_failure``: receives what the cluster rejects or the source cannot read. Without it, the error is raised.
    - ``on_done``: called with each path and its records once they are processed, for progress reports.
    - ``commit``: commits a transaction in place of ``client._commit``, one at a time. A replicator adds its marker.
    - ``concurrency``: the number of batches in progress, and of reads of the source for each.
    """

    def __init__(
        self,
        client: AsyncClient,
        *,
        current: CurrentFiles = "advance",
        deletes_others: bool = False,
        locks: bool = True,
        on_failure: Callable[[WriteFailure], None] | None = None,
        on_done: Callable[[str, Sequence[VersionRecord]], None] | None = None,
        commit: Callable[[Transaction], Awaitable[object]] | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    ) -> None:
        if not 1 <= concurrency <= limits.CLIENT_TRANSFERS_AT_ONCE_MAX:
            raise errors.InvalidRequest(
                f"concurrency must be from 1 to {limits.CLIENT_TRANSFERS_AT_ONCE_MAX}, not {concurrency}"
            )
        self.totals = WriteTotals()
        self._client = client
        self._options = PlanOptions(current, deletes_others, locks, revision=0)
        self._on_failure = on_failure
        self._on_done = on_done
        self._commit = commit or client._commit
        self._commit_lock: AbstractAsyncContextManager[object] = nullcontext() if commit is None else asyncio.Lock()
        self._is_replicator = commit is not None
        self._concurrency = concurrency
        self._tasks = set[asyncio.Task[None]]()
        self._keys = list[_Key]()
        self._queued_records = 0
        self._queued_bytes = 0
        self._directories = list[DirectoryRecord]()
        self._directory_bytes = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        try:
            if error is None:
                await self.flush()
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            self._tasks.clear()

    async def add(
        self, path: str, records: Sequence[VersionRecord], read: ReadContent, *, present: KeyHistory | None = None
    ) -> None:
        """Queue the history of a path, oldest first. Waits while the writer is busy. Flush before adding a path again.

        If no record is current and the last is no marker, or if there are none, "replace" removes the current file
        without leaving a delete marker. ``present``: the path's history in the cluster, if the caller has read it.
        """
        if any(record.is_current for record in records[:-1]):
            raise ValueError(f"only the last record of {path} can be current")
        try:
            key = _Key(paths.normalize(path), records, read, present)
        except errors.InvalidPath as error:
            self._report(WriteFailure(path, None, error))
            return
        self._keys.append(key)
        self._queued_records += max(1, len(records))
        self._queued_bytes += sum(record.size for record in records)
        if self._queued_records >= _BATCH_RECORDS_MAX or self._queued_bytes >= _BATCH_BYTES_MAX:
            await self._start_keys()

    async def add_directory(self, record: DirectoryRecord) -> None:
        """Queue a directory. It is created, or gets exactly these attributes. Files create their parents anyway."""
        self._directories.append(record)
        self._directory_bytes += _json_bytes(record.path, record.metadata)
        if len(self._directories) >= _BATCH_RECORDS_MAX or self._directory_bytes >= _JSON_BYTES_MAX:
            await self._start_directories()

    async def flush(self) -> None:
        """Wait until everything that was queued is written."""
        await self._start_directories()
        await self._start_keys()
        await self._wait_for_tasks(0)

    # Batches

    async def _start_keys(self) -> None:
        keys = self._keys
        self._keys = []
        self._queued_records = 0
        self._queued_bytes = 0
        if keys:
            await self._start(lambda: self._write_keys(keys))

    async def _start_directories(self) -> None:
        records = self._directories
        self._directories = []
        self._directory_bytes = 0
        if records:
            await self._start(lambda: self._write_directories(records))

    async def _start(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        await self._wait_for_tasks(self._concurrency - 1)
        self._tasks.add(asyncio.create_task(work()))

    async def _wait_for_tasks(self, remaining: int) -> None:
        """Wait until at most this many batches are in progress. Raises the error of a batch that has failed."""
        while True:
            for task in [task for task in self._tasks if task.done()]:
                self._tasks.remove(task)
                task.result()
            if len(self._tasks) <= remaining:
                return
            await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)

    async def _write_directories(self, records: Sequence[DirectoryRecord]) -> None:
        try:
            tx = Transaction()
            for record in records:
                version_operations.add_directory(tx, record)
            await self._commit_transaction(tx)
        except _VERSION_ERRORS as error:
            if error.outcome == "unknown":
                raise
            if len(records) == 1:
                self._report(WriteFailure(records[0].path, None, error))
                return
            await self._write_directories(records[: len(records) // 2])
            await self._write_directories(records[len(records) // 2 :])
        else:
            self.totals.directories += len(records)

    async def _write_keys(self, keys: list[_Key]) -> None:
        for _ in range(_ROUNDS_MAX):
            plans = await self._plan(keys)
            changes = list[_Change]()
            deletions = list[tuple[_Key, Sequence[StoredVersion]]]()
            for key, plan in zip(keys, plans, strict=True):
                for number, error in plan.failures:
                    self._fail(key, number, error)
                changes += [_Change(key, step, plan.revision_floor) for step in plan.steps]
                deletions += [(key, part) for part in batched(plan.deletions, _BATCH_RECORDS_MAX, strict=False)]
            for group in self._iter_groups(changes):
                await for_each([one for one in group if one.needs_content], self._read_content, self._concurrency)
                await self._apply([one for one in group if one.content is not None or not one.needs_content])
            await for_each(deletions, lambda deletion: self._delete(*deletion), self._concurrency)
            for key, plan in zip(keys, plans, strict=True):
                if key.has_collided:
                    key.has_collided = False
                    key.collisions += 1
                    plan.is_final = False
                if plan.is_final:
                    self._finish(key)
            keys = [key for key, plan in zip(keys, plans, strict=True) if not plan.is_final]
            if not keys:
                return
        for key in keys:
            self._fail(key, None, errors.Conflict(f"{key.path} is being changed by another client"))
            self._finish(key)

    async def _plan(self, keys: list[_Key]) -> list[Plan]:
        unknown = [key for key in keys if key.present is None]
        # Without an ETag, only the chunks tell two files of the same time and size apart.
        chunks = any(one.chunks and not (one.etag or one.stored_etag) for key in unknown for one in key.records)
        positions = any(key.collisions for key in unknown)
        found = await read_histories(self._client, [key.path for key in unknown], chunks=chunks, positions=positions)
        if not self._options.revision and any(len(key.records) > 1 for key in keys):
            self._options = self._options._replace(revision=await self._client.revision())
        plans = []
        for key in keys:
            present = key.present or found[key.path]
            key.present = None
            plans.append(KeyPlanner(key.records, present, self._options, key.failed, key.undeletable).plan())
        return plans

    def _finish(self, key: _Key) -> None:
        if None not in key.failed:
            self.totals.same += len(key.records) - len(key.changed | key.failed)
        if self._on_done is not None:
            self._on_done(key.path, key.records)

    # Transactions

    def _iter_groups(self, changes: list[_Change]) -> Iterator[list[_Change]]:
        group = list[_Change]()
        json_bytes = 0
        size = 0
        for change in changes:
            json_bytes += change.json_bytes
            size += change.size
            is_full = json_bytes > _JSON_BYTES_MAX or size > _BATCH_BYTES_MAX
            if group and (is_full or len(group) == _BATCH_RECORDS_MAX):
                yield group
                group = []
                json_bytes = change.json_bytes
                size = change.size
            group.append(change)
        if group:
            yield group

    async def _read_content(self, change: _Change) -> None:
        assert change.record is not None
        try:
            content = await change.key.read(change.record)
        except (*_SOURCE_ERRORS, errors.Forbidden) as error:
            self._fail(change.key, change.step.number, error)
            return
        size = content.data.size if isinstance(content.data, SeekableBody) else len(content.data)
        if size == (content.record or change.record).size:
            change.content = content
        else:
            detail = f"a version of {change.key.path} has {size} bytes, but its record says {change.record.size}"
            self._fail(change.key, change.step.number, errors.CorruptData(detail))

    async def _apply(self, changes: Sequence[_Change]) -> None:
        """Commit the changes together. If that is rejected, halve them until the culprits are found."""
        changes = [one for one in changes if not one.key.has_collided]
        if not changes:
            return
        is_streamed = any(one.content is not None and isinstance(one.content.data, SeekableBody) for one in changes)
        try:
            await self._commit_transaction(self._build_transaction(changes))
        except RaftfsError as error:
            may_be_source = is_streamed and isinstance(error, errors.Forbidden) and await is_admin(self._client)
            if error.outcome == "unknown" or not (may_be_source or isinstance(error, _VERSION_ERRORS)):
                raise
            if len(changes) == 1:
                self._reject(changes[0], error)
                return
            await self._apply(changes[: len(changes) // 2])
            await self._apply(changes[len(changes) // 2 :])
            return
        for change in changes:
            self._count(change)
            change.content = None

    def _build_transaction(self, changes: Sequence[_Change]) -> Transaction:
        tx = Transaction()
        tx.revision_floor = StoreRevision(max(one.revision_floor for one in changes))
        for change in changes:
            data = None if change.content is None else change.content.data
            version_operations.add_step(tx, change.key.path, change.step, change.record, data, self._options.locks)
        return tx

    async def _commit_transaction(self, tx: Transaction) -> None:
        async with self._commit_lock:
            await self._commit(tx)

    def _count(self, change: _Change) -> None:
        number = change.step.number
        if number is None:
            self.totals.deleted += 1
        elif number not in change.key.changed:
            change.key.changed.add(number)
            if isinstance(change.step, Amend | UpdateCurrent):
                self.totals.updated += 1
            else:
                self.totals.written += 1
                if change.record is not None and change.record.loses_etag:
                    self.totals.lost_etags += 1

    async def _delete(self, key: _Key, versions: Sequence[StoredVersion]) -> None:
        ids = [one.record.version_id for one in versions if one.record.version_id is not None]
        revisions = [one.revision for one in versions if one.record.version_id is None]
        if_match = next((one.revision for one in versions if one.record.is_current), None)
        try:
            await self._client.history.delete(
                key.path, revisions, version_ids=ids, if_match=if_match, as_replicator=self._is_replicator
            )
        except _VERSION_ERRORS as error:
            if error.outcome == "unknown":
                raise
            if len(versions) > 1:
                await self._delete(key, versions[: len(versions) // 2])
                await self._delete(key, versions[len(versions) // 2 :])
                return
            key.undeletable.add(versions[0].revision)
            self._report(WriteFailure(key.path, versions[0].record, error))
        else:
            self.totals.deleted += len(versions)

    # Failures

    def _reject(self, change: _Change, error: RaftfsError) -> None:
        is_collision = isinstance(change.step, Insert | Amend) and isinstance(error, errors.PreconditionFailed)
        if is_collision and not change.key.collisions:
            change.key.has_collided = True
        else:
            self._fail(change.key, change.step.number, error)

    def _fail(self, key: _Key, number: int | None, error: RaftfsError) -> None:
        key.failed.add(number)
        self._report(WriteFailure(key.path, None if number is None else key.records[number], error))

    def _report(self, failure: WriteFailure) -> None:
        if self._on_failure is None:
            raise failure.error
        self._on_failure(failure)


def _json_bytes(path: str, metadata: dict[str, str]) -> int:
    return _OPERATION_JSON_BYTES + len(path) + sum(len(key) + len(value) for key, value in metadata.items())
