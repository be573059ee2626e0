"""The way of new chunks to this node's disk. Those of long bodies are written as they arrive, and synced in groups.

To make names durable takes a disk about as long for many as for one, and it does so while more bytes arrive.

With a placement table, the leader ends a group explicitly (``chunk.end``). Otherwise the group would wait for chunks
that went to other members.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from raftfs import limits
from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.store import Data, Written
from raftfs.server.service.workers import Background, Workers


class _Group:
    """Chunks that are synced together."""

    def __init__(self) -> None:
        self.writes: list[asyncio.Task[list[Written]]] = []  # one for each chunk
        self.closed = asyncio.Event()  # set when no more chunks come to this group
        self.handed_over = False  # the store has taken over the temporary files, and removes them if the sync fails
        self.synced: asyncio.Task[None]  # makes the chunks durable


class GroupCommit:
    """Puts chunks into groups. A group ends with its GROUP_CHUNKS_MAX-th chunk, after GROUP_S_MAX, or by ``end``."""

    def __init__(self, store: ChunkStore, workers: Workers, background: Background) -> None:
        self._store, self._workers, self._background = store, workers, background
        self._open: _Group | None = None  # the group that still takes chunks

    async def store(self, chunks: Mapping[bytes, Data], *, verified: bool, grouped: bool = False) -> None:
        """Make chunks (digest → bytes) durable on this node. ``grouped``: others will follow this one, and it may wait
        for them. Many chunks are divided among the threads, so that each folder is synced by one thread if
        possible."""
        if len(chunks) == 1:
            ((digest, data),) = chunks.items()
            if grouped:
                await self.put(digest, data, verified=verified)
                return
            self.end()  # this may be the last chunk of its body, so the group need not wait for more
            await self._workers.run(self._store.put, digest, data, verified=verified)
            return
        digests = sorted(chunks)
        starts = range(0, len(digests), limits.CHUNKS_SYNCED_TOGETHER)
        parts = ({d: chunks[d] for d in digests[at : at + limits.CHUNKS_SYNCED_TOGETHER]} for at in starts)
        await asyncio.gather(*(self._workers.run(self._store.put_many, part, verified=verified) for part in parts))

    async def put(self, digest: bytes, data: Data, *, verified: bool) -> None:
        """Store a chunk as ``ChunkStore.put`` does, but wait for other chunks, to become durable together with them."""
        group = self._open = self._open or self._begin()
        group.writes.append(
            write := asyncio.create_task(self._workers.run(self._store.write, {digest: data}, verified=verified))
        )
        del data
        if len(group.writes) == limits.GROUP_CHUNKS_MAX:
            self.end()
        if await asyncio.shield(write):
            await asyncio.shield(group.synced)

    def _begin(self) -> _Group:
        group = _Group()
        group.synced = self._background.spawn(self._sync(group), "sync of a group of chunks")
        group.synced.add_done_callback(lambda _: self._clean_up(group))
        return group

    def end(self) -> None:
        """Close the present group: no more chunks come to this node for now, and these should be durable soon."""
        if self._open is not None:
            self._open.closed.set()
            self._open = None

    async def _sync(self, group: _Group) -> None:
        try:
            async with asyncio.timeout(limits.GROUP_S_MAX):
                await group.closed.wait()
        except TimeoutError:
            if self._open is group:
                self._open = None
        await asyncio.wait(group.writes)
        group.handed_over = True
        await self._workers.run(self._store.sync, [one for write in group.writes for one in _written(write)])

    def _clean_up(self, group: _Group) -> None:
        """Remove the temporary files if the node stopped before the sync: nothing waits for these chunks any more."""
        if not group.handed_over:
            for write in group.writes:
                write.add_done_callback(lambda write: self._store.drop(_written(write)))


def _written(write: asyncio.Task[list[Written]]) -> list[Written]:
    """Return the written chunks; none if the write failed, as its caller has got the error."""
    return [] if write.cancelled() or write.exception() is not None else write.result()
