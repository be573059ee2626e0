"""Lets concurrent writes of one small chunk each share a push.

A push costs a quorum, timeouts, a request to each peer and a thread call on each member, whatever its size. The write
that opens a batch also pushes it, so a single writer never waits, and a cancelled write leaves no work behind.
"""

import asyncio
import copy
from contextlib import suppress
from typing import Final

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.service.chunk_replication.push import ChunksByDigest, PushResult
from raftfs.server.service.files.uploading.chunk_writer import ChunkSender
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer

PUSH_BATCH_BYTES_MAX: Final = limits.CHUNK_BYTES  # of such chunks in one push
PUSH_BATCH_WAIT_S: Final = 0.01  # a batch waits this long to fill, for each chunk that is being pushed
PUSH_BATCH_WAIT_S_MAX: Final = 0.1


class _Batch:
    """Once ``ended`` is set, the batch has a ``result``, an ``error`` that applies to each of its writes, or neither.
    Each write must then push its own chunk."""

    def __init__(self) -> None:
        self.chunks: dict[bytes, bytes | memoryview] = {}
        self.size = 0
        self.closed = asyncio.Event()  # it accepts no more chunks
        self.ended = asyncio.Event()
        self.result: PushResult | None = None
        self.error: errors.Unavailable | None = None


class PushBatcher:
    """Pushes single chunks, in batches while other pushes are running. A batch starts when one of those ends, when it
    has twice their chunks, or after a wait that grows with their chunks. A few writers therefore hardly wait."""

    def __init__(self, sender: ChunkSender, proposer: Proposer) -> None:
        self._sender = sender
        self._proposer = proposer
        self._open_batches: dict[float, _Batch] = {}  # by the rounded timeout of their writes
        self._pushing_chunks = 0
        self._waits = waits_at("push_batch")  # one per batch, not per write

    async def push(self, digest: bytes, data: bytes | memoryview, write: WriteOptions) -> PushResult:
        """Like ``ChunkSender.send``, and wait briefly for the replicas beyond the quorum. The result may cover other
        chunks too. The caller pins the chunk."""
        if len(data) > limits.BATCHED_CHUNK_BYTES_MAX or write.ack == "all":
            return await self._send({digest: data}, write)
        timeout_s = round(self._proposer.timeout_s(write.timeout_s), 1)
        batch = self._open_batches.get(timeout_s)
        if batch is not None and batch.size + len(data) > PUSH_BATCH_BYTES_MAX:
            self._close(timeout_s)
            batch = None
        if batch is None:
            batch = self._open_batches[timeout_s] = _Batch()
            self._add(timeout_s, digest, data)
            await self._run_batch(timeout_s, batch, write)
        else:
            self._add(timeout_s, digest, data)
            await batch.ended.wait()
        if batch.error is not None:
            raise copy.copy(batch.error)
        return batch.result or await self._send({digest: data}, write)

    def _add(self, timeout_s: float, digest: bytes, data: bytes | memoryview) -> None:
        batch = self._open_batches[timeout_s]
        batch.chunks[digest] = data
        batch.size += len(data)
        chunks_max = min(2 * self._pushing_chunks, limits.CHUNKS_SYNCED_TOGETHER)
        # On a slow link, a short frame overtakes the chunks of large uploads, and a batch would not.
        if len(batch.chunks) >= chunks_max or (len(batch.chunks) == 1 and self._sender.peers.slow_members()):
            self._close(timeout_s)

    def _close(self, timeout_s: float) -> None:
        batch = self._open_batches.pop(timeout_s)
        batch.closed.set()
        self._pushing_chunks += len(batch.chunks)

    async def _wait_until_closed(self, timeout_s: float, batch: _Batch) -> None:
        wait_s = min(PUSH_BATCH_WAIT_S * self._pushing_chunks, PUSH_BATCH_WAIT_S_MAX)
        try:
            with self._waits.measure(), suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await batch.closed.wait()
        finally:
            if not batch.closed.is_set():
                self._close(timeout_s)

    async def _run_batch(self, timeout_s: float, batch: _Batch, write: WriteOptions) -> None:
        try:
            if not batch.closed.is_set():
                await self._wait_until_closed(timeout_s, batch)
            batch.result = await self._send(batch.chunks, write)
        except errors.StorageFull:
            if len(batch.chunks) == 1:  # otherwise some of the chunks may fit
                raise
        except errors.Unavailable as error:
            batch.error = error
        finally:
            batch.ended.set()
            self._pushing_chunks -= len(batch.chunks)
            for waiting in list(self._open_batches):
                self._close(waiting)

    async def _send(self, chunks: ChunksByDigest, write: WriteOptions) -> PushResult:
        result = await self._sender.send(chunks, write)
        await self._sender.wait_for_transfers(result.in_flight)
        return result
