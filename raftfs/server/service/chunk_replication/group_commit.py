"""Group commit of new chunks: the chunks of a large body are written as they arrive, and fsynced in groups.

Making many file names durable takes about as long as making one durable, and overlaps with the arrival of more data.
A group collects chunks only while the previous one is being synced. With a placement table, the leader closes groups
explicitly (``chunk.end``), because their other chunks may go to other members.

The small chunks of concurrent writers are batched too, but only while the disk is busy, so a single writer never waits.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.contexts import fresh_context
from raftfs.common.disk.write_tracking import describe_error
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.store import Data, StagedChunk
from raftfs.server.service.workers import BackgroundTasks, WorkerPool

LARGE_WRITES_AT_ONCE_MAX: Final = 6  # the other threads remain for small chunks and fsyncs


class _FsyncGroup:
    def __init__(self) -> None:
        self.writes: list[asyncio.Task[list[StagedChunk]]] = []  # one per chunk
        self.closed = asyncio.Event()  # set when the group accepts no more chunks
        self.store_owns_files = False  # True once the store is responsible for removing the temporary files
        self.fsync_task: asyncio.Task[None]


class _QueuedChunk(NamedTuple):
    digest: bytes
    data: Data
    verified: bool
    stored: asyncio.Future[None]


class GroupCommit:
    """Groups chunks for fsync. A group closes when the previous one is synced, at GROUP_CHUNKS_MAX chunks, or on
    ``close_group``."""

    def __init__(self, store: ChunkStore, workers: WorkerPool, background: BackgroundTasks) -> None:
        self._store, self._workers, self._background = store, workers, background
        self._open_group: _FsyncGroup | None = None
        self._last_fsync: asyncio.Task[None] | None = None  # of the newest group
        self._queue: list[_QueuedChunk] = []  # small chunks that wait for the next batch
        self._running_batches = 0
        # Further chunks wait here, where they occupy no thread, and are dropped if their caller is cancelled.
        self._write_slots = WeightedSemaphore(LARGE_WRITES_AT_ONCE_MAX, waits=waits_at("chunk_write_slots"))
        self._fsync_waits = waits_at("fsync_group")

    async def store(self, chunks: Mapping[bytes, Data], *, verified: bool, grouped: bool = False) -> None:
        """Make chunks (digest → bytes) durable on this node. ``grouped``: more chunks will follow, so the fsync may
        wait for them. A batch is split among threads so that, if possible, only one thread fsyncs each directory.
        Raises DigestMismatch, StorageFull, or Unavailable for any other error of the file system."""
        try:
            await self._store_chunks(chunks, verified=verified, grouped=grouped)
        except RaftfsError:
            raise
        except OSError as error:
            raise Unavailable(f"cannot store chunks: {describe_error(error)}", retry_after_s=1.0) from error

    async def _store_chunks(self, chunks: Mapping[bytes, Data], *, verified: bool, grouped: bool) -> None:
        if len(chunks) == 1:
            ((digest, data),) = chunks.items()
            is_large = len(data) > limits.BATCHED_CHUNK_BYTES_MAX
            if grouped or (is_large and self._write_slots.is_full):  # behind a backlog, sharing costs no time
                await self.put_with_shared_fsync(digest, data, verified=verified)
                return
            self.close_group()  # this may be the last chunk of its body, so the group need not wait for more
            if is_large:
                await self.put(digest, data, verified=verified)
                return
            stored = asyncio.get_running_loop().create_future()
            self._queue.append(_QueuedChunk(digest, data, verified, stored))
            # A batch syncs its files one by one, so a longer queue gets more threads, to keep the disk's queue filled.
            if len(self._queue) >= 2 * self._running_batches:
                self._start_batch()
            await stored
            return
        self.close_group()
        digests = sorted(chunks)
        starts = range(0, len(digests), limits.CHUNKS_SYNCED_TOGETHER)
        parts = ({d: chunks[d] for d in digests[at : at + limits.CHUNKS_SYNCED_TOGETHER]} for at in starts)
        await asyncio.gather(*(self._workers.run(self._store.put_many, part, verified=verified) for part in parts))

    def _start_batch(self) -> None:
        batch, self._queue = [one for one in self._queue if not one.stored.cancelled()], []
        if batch:
            self._running_batches += 1
            self._background.spawn(self._run_batch(batch), "batch of chunks")

    async def _run_batch(self, batch: Sequence[_QueuedChunk]) -> None:
        try:
            for chunk, error in zip(batch, await self._workers.run(self._put_batch, batch), strict=True):
                if chunk.stored.cancelled():
                    continue
                if error is None:
                    chunk.stored.set_result(None)
                else:
                    chunk.stored.set_exception(error)
        except BaseException:  # the node is stopping
            for chunk in (*batch, *self._queue):
                chunk.stored.cancel()
            raise
        finally:
            self._running_batches -= 1
        self._start_batch()

    def _put_batch(self, batch: Sequence[_QueuedChunk]) -> list[Exception | None]:
        """Store the chunks, and return the error for each. If a batch fails, try its chunks separately, because one may
        be corrupt or only some may fit on the disk."""
        try:
            if len(batch) == 1:
                self._store.put(batch[0].digest, batch[0].data, verified=batch[0].verified)
            else:
                chunks = {chunk.digest: chunk.data for chunk in batch}
                self._store.put_many(chunks, verified=all(chunk.verified for chunk in batch))
        except Exception as error:
            return [error] if len(batch) == 1 else [self._put_batch([chunk])[0] for chunk in batch]
        return [None] * len(batch)

    async def put(self, digest: bytes, data: Data, *, verified: bool) -> None:
        """Store a chunk like ``ChunkStore.put``, with an fsync of its own."""
        async with self._write_slots.hold(1):
            await self._workers.run(self._store.put, digest, data, verified=verified)

    async def put_with_shared_fsync(self, digest: bytes, data: Data, *, verified: bool) -> None:
        """Store a chunk like ``ChunkStore.put``, but share the fsync with the other chunks of the open group."""
        await self._write_slots.acquire(1)
        group = self._open_group = self._open_group or self._start_group()
        group.writes.append(
            write := asyncio.create_task(
                self._workers.run(self._store.write, {digest: data}, verified=verified), context=fresh_context()
            )
        )
        write.add_done_callback(lambda _: self._write_slots.release(1))
        del data
        if len(group.writes) == limits.GROUP_CHUNKS_MAX:
            self.close_group()
        # Shielded, because other writers share the group. An empty result means that the chunk was durable already.
        if await asyncio.shield(write):
            with self._fsync_waits.measure():
                await asyncio.shield(group.fsync_task)

    def _start_group(self) -> _FsyncGroup:
        group = _FsyncGroup()
        group.fsync_task = self._background.spawn(self._fsync_when_closed(group), "sync of a group of chunks")
        group.fsync_task.add_done_callback(lambda _: self._discard_unsynced_files(group))
        # An idle disk must not wait for more chunks, or it would have to catch up after the last one.
        if self._last_fsync is None:
            group.closed.set()
        else:
            self._last_fsync.add_done_callback(lambda _: group.closed.set())
        self._last_fsync = group.fsync_task
        return group

    def close_group(self) -> None:
        if self._open_group is not None:
            self._open_group.closed.set()
            self._open_group = None

    async def _fsync_when_closed(self, group: _FsyncGroup) -> None:
        await group.closed.wait()
        if self._open_group is group:
            self._open_group = None
        # The group accepts no more writes, so none can be acknowledged by an fsync that did not cover it.
        await asyncio.wait(group.writes)
        group.store_owns_files = True
        await self._workers.run(
            self._store.sync, [one for write in group.writes for one in _staged_chunks_if_succeeded(write)]
        )

    def _discard_unsynced_files(self, group: _FsyncGroup) -> None:
        """Remove the temporary files if the node stopped before the fsync, since no caller waits for them."""
        if not group.store_owns_files:
            for write in group.writes:
                write.add_done_callback(lambda write: self._store.discard(_staged_chunks_if_succeeded(write)))


def _staged_chunks_if_succeeded(write: asyncio.Task[list[StagedChunk]]) -> list[StagedChunk]:
    """Return the chunks that a write stored. A failed write has none; its caller has already received the error."""
    return [] if write.cancelled() or write.exception() is not None else write.result()
