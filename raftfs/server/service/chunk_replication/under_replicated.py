"""Repair of chunks that reached their write quorum but not the replication factor, because a member was slow or failed.
The node that pushed such a chunk adds replicas on other members."""

from __future__ import annotations

import asyncio
import logging
from itertools import islice, takewhile

from raftfs import limits
from raftfs.errors import RaftfsError, StorageFull
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.chunk_replication.write_quorum import Spread
from raftfs.server.service.context import Context
from raftfs.server.service.lru import remember
from raftfs.server.state.commands import ChunkRef

_log = logging.getLogger(__name__)


class ShortChunks:
    """An in-memory queue of chunks that need more replicas. After a restart, backfill on their owners takes over."""

    def __init__(self, context: Context, replicas: Replicas) -> None:
        self._me, self._consensus, self._reader = context.config.id, context.consensus, context.reader
        self._workers, self._replicas, self._fitness = context.workers, replicas, replicas.putter.fitness
        # Digest → (length, time until which cancelled transfers may still complete).
        self._chunks: dict[bytes, tuple[int, float]] = {}
        self.wait_s = limits.SHORT_CHUNKS_WAIT_S
        replicas.putter.on_short = self._note

    def __repr__(self) -> str:
        return f"<ShortChunks, {len(self._chunks)}>"

    def __len__(self) -> int:
        return len(self._chunks)

    def _note(self, digest: bytes, length: int) -> None:
        until_s = asyncio.get_running_loop().time() + self.wait_s
        remember(self._chunks, digest, (length, until_s), limits.SHORT_CHUNKS_MAX)

    async def round(self) -> None:
        """Check one page of the queue, and add replicas of the chunks that are still under-replicated."""
        now_s = asyncio.get_running_loop().time()
        due = takewhile(lambda digest: self._chunks[digest][1] <= now_s, self._chunks)
        page = [*islice(due, limits.BACKFILL_FETCH_CHUNKS)]
        if not page:
            return
        holders, _ = await self._replicas.who_has(page)
        here = await self._workers.run(self._replicas.have, page)
        for digest, is_here in zip(page, here, strict=True):
            length, _ = self._chunks.pop(digest)
            held = [*holders[digest], self._me] if is_here else holders[digest]
            if held and not await self._complete(ChunkRef(digest, length), held):
                self._note(digest, length)

    async def _complete(self, ref: ChunkRef, held: list[str]) -> bool:
        """Push a chunk to more members. Return True if it now meets the replication factor."""
        digest = ref.digest
        spread = Spread(self._reader.placement(), self._consensus.configuration, self._me, [digest])
        for member in held:
            spread.note(member, [digest], 0.0)
        if not spread.short():
            return True
        for member in spread.next(self._fitness.unfit()):
            try:
                data = await self._replicas.get(ref)
                await self._replicas.putter.put_one(member, digest, data)
            except RaftfsError as error:
                if isinstance(error, StorageFull):
                    self._fitness.note_full(member)
                _log.debug("a chunk is still under-replicated: %s", error.detail)
            else:
                spread.note(member, [digest], 0.0)
        return not spread.short()
