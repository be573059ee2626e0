"""Garbage collection on a member whose disk is too full to apply the log.

Its own state never shows that files were deleted, so it queries the leader for the referenced chunks
(``chunk.referenced``). The leader responds after a read barrier, so the rules of ``GarbageCollector`` still hold.
"""

from __future__ import annotations

from raftfs import limits
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.server.chunks import FOLDERS, ChunkStore
from raftfs.server.chunks.store import DIGEST_BYTES
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import undecided_chunks


class FullDiskGarbageCollector:
    def __init__(self, context: ServiceContext, store: ChunkStore, cluster: ClusterView) -> None:
        self._consensus, self._transport, self._space = context.consensus, context.transport, context.space
        self._thread, self._store, self._cluster = context.housekeeping, store, cluster
        self._workers, self._timeout_s = context.workers, context.config.request_deadline_s
        self._leader_index = 0  # the leader's applied index in the previous round
        self._transport.set_handler("chunk.referenced", self._on_referenced_chunks_request)

    async def run_round(self) -> None:
        """Delete unreferenced chunks if the disk is full and the local state lags the leader by a whole round."""
        leader = self._consensus.leader_id
        if not self._space.full or leader is None or self._consensus.is_leader:
            return
        started_s, statuses = self._store.clock(), await self._cluster.query_statuses()
        if (status := statuses.get(leader)) is None:
            return
        previous_index, self._leader_index = self._leader_index, status.applied_index
        if self._consensus.applied_index >= previous_index:
            return
        unneeded = await self._find_unreferenced_chunks(leader) - undecided_chunks(statuses)
        due_s = started_s - max(one.chunk_grace_s for one in statuses.values() if one is not None)
        await self._thread.call(  # in the thread of the regular collections, which must not overlap with this one
            lambda _: self._store.collect(
                lambda first: self._store.digests_in_slot(first) - unneeded,
                lambda digest: digest not in unneeded,
                due_s,
            )
        )

    async def _find_unreferenced_chunks(self, leader: str) -> set[bytes]:
        unneeded = set[bytes]()
        for first in await self._workers.run(self._store.occupied_slots, range(FOLDERS)):
            here = await self._workers.run(self._store.digests_in_slot, first)
            raw = await self._transport.request(leader, "chunk.referenced", bytes([first]), timeout_s=self._timeout_s)
            here.difference_update(raw[at : at + DIGEST_BYTES] for at in range(0, len(raw), DIGEST_BYTES))
            unneeded.update(sorted(here)[: limits.UNNEEDED_CHUNKS_MAX // FOLDERS])
        return unneeded

    async def _on_referenced_chunks_request(self, _peer: str, payload: memoryview) -> bytes:
        """Respond with the digests of the referenced chunks whose first digest byte is the request's payload."""
        if len(payload) != 1:
            raise InvalidRequest(
                "cannot list referenced chunks: the request must contain the first byte of the digests"
            )
        first = payload[0]
        await self._consensus.barrier(timeout_s=self._timeout_s)
        digests = await self._thread.call(lambda reader: b"".join(reader.chunks_in_slot(first)))
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(f"the state database of this member cannot be trusted: {self._consensus.rejoin_reason}")
        return digests
