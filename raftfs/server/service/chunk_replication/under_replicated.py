"""Repair of chunks that reached their write quorum but not the replication factor, because a member was slow or failed.
The node that pushed such a chunk adds replicas on other members."""

import asyncio
import logging
from itertools import islice, takewhile
from typing import Final

from cachetools import FIFOCache

from raftfs import limits
from raftfs.errors import RaftfsError, StorageFull
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.chunk_replication.write_quorum import WriteQuorum
from raftfs.server.service.context import ServiceContext
from raftfs.server.state.commands import ChunkRef

_log = logging.getLogger(__name__)

SHORT_CHUNKS_MAX: Final = 256_000  # chunks that the leader tracks as under-replicated
SHORT_CHUNKS_WAIT_S: Final = 5.0  # a replica may still arrive for this long after its transfer was abandoned


class UnderReplicatedChunkRepairer:
    """Queues chunks that need more replicas, and adds them. A restart loses the queue; backfill then repairs them."""

    def __init__(self, context: ServiceContext, replicas: Replicas) -> None:
        self._me, self._consensus, self._reader = context.config.id, context.consensus, context.reader
        self._workers, self._replicas = context.workers, replicas
        # Digest → (length, time until which cancelled transfers may still complete).
        self._chunks = FIFOCache[bytes, tuple[int, float]](SHORT_CHUNKS_MAX)
        self.repair_delay_s = SHORT_CHUNKS_WAIT_S
        replicas.pusher.on_under_replicated = self._enqueue

    def __repr__(self) -> str:
        return f"<UnderReplicatedChunkRepairer, {len(self._chunks)}>"

    def __len__(self) -> int:
        return len(self._chunks)

    def _enqueue(self, digest: bytes, length: int) -> None:
        until_s = asyncio.get_running_loop().time() + self.repair_delay_s
        self._chunks.pop(digest, None)  # iteration must follow the order of these times
        self._chunks[digest] = (length, until_s)

    async def run_round(self) -> None:
        now_s = asyncio.get_running_loop().time()
        due = takewhile(lambda digest: self._chunks[digest][1] <= now_s, self._chunks)
        page = [*islice(due, limits.BACKFILL_FETCH_CHUNKS)]
        if not page:
            return
        sources, _ = await self._replicas.locate_replicas(page)
        here = await self._workers.run(self._replicas.local_presence_flags, page)
        for digest, is_here in zip(page, here, strict=True):
            length, _ = self._chunks.pop(digest)
            stored_on = [*sources[digest], self._me] if is_here else sources[digest]
            if stored_on and not await self._try_replicate_fully(ChunkRef(digest, length), stored_on):
                self._enqueue(digest, length)

    async def _try_replicate_fully(self, ref: ChunkRef, stored_on: list[str]) -> bool:
        """Push a chunk to more members. Return True if it now meets the replication factor."""
        digest = ref.digest
        quorum = WriteQuorum(self._reader.placement(), self._consensus.configuration, self._me, [digest])
        for member in stored_on:
            quorum.record_stored(member, [digest], 0.0)
        if not quorum.under_replicated_digests():
            return True
        for member in quorum.choose_targets(self._replicas.peers.skipped_by_writes()):
            try:
                data = await self._replicas.get(ref)
                await self._replicas.pusher.put_on_member(member, digest, data)
            except RaftfsError as error:
                if isinstance(error, StorageFull):
                    self._replicas.peers.record_full(member)
                _log.debug("a chunk is still under-replicated: %s", error.detail)
            else:
                quorum.record_stored(member, [digest], 0.0)
        return not quorum.under_replicated_digests()
