"""Garbage collection on a member whose disk is too full to apply the log.

Its own state never shows that files were deleted, so it queries the leader for the referenced chunks
(``chunk.referenced``). The leader responds after a read barrier, so the rules of ``GarbageCollector`` still hold. No
queue tells it where the garbage is, so each round compares a bounded number of slots with the leader's state.
"""

import math
from collections.abc import Set

from raftfs import limits
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.server.chunks import FOLDERS, ChunkStore
from raftfs.server.chunks.store import DIGEST_BYTES
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.collector import undecided_chunks
from raftfs.server.state.reads.chunks import chunks_in_slot


class FullDiskGarbageCollector:
    def __init__(self, context: ServiceContext, store: ChunkStore, cluster: ClusterView) -> None:
        self._consensus, self._transport, self._space = context.consensus, context.transport, context.space
        self._thread, self._store, self._cluster = context.housekeeping, store, cluster
        self._workers, self._timeout_s = context.workers, context.config.request_deadline_s
        self._leader_index = 0  # the leader's applied index in the previous round
        self._next_slot = 0  # where the next round continues
        self._transport.set_handler("chunk.referenced", self._on_referenced_chunks_request)

    async def run_round(self) -> None:
        """Delete unreferenced chunks if the disk is full and the local state lags the leader by a whole round."""
        leader = self._consensus.leader_id
        if not self._space.full or leader is None or self._consensus.is_leader:
            return
        # The order of ``GarbageCollector.run_round``: the time, then the undecided chunks, and last the references,
        # after the leader's barrier. An earlier proposal is thus in one of the lists, or lost.
        started_s, statuses = self._store.clock(), await self._cluster.query_statuses()
        if (status := statuses.get(leader)) is None:
            return
        previous_index, self._leader_index = self._leader_index, status.applied_index
        if self._consensus.applied_index >= previous_index:
            return
        slots, unreferenced = await self._compare_next_slots(leader)
        unneeded = unreferenced - undecided_chunks(statuses)
        due_s = started_s - max(one.chunk_grace_s for one in statuses.values() if one is not None)
        # Use the thread of the regular collections, which must not overlap with this one.
        await self._thread.call(lambda _: self._collect(slots, unneeded, due_s))

    async def _compare_next_slots(self, leader: str) -> tuple[set[int], set[bytes]]:
        """Return the slots that this round has compared, and their chunks that the leader does not reference."""
        slots = set[int]()
        unreferenced = set[bytes]()
        budget = limits.COMPARED_CHUNKS_PER_URGENT_ROUND
        in_turn = [*range(self._next_slot, FOLDERS), *range(self._next_slot)]
        for slot in await self._workers.run(self._store.occupied_slots, in_turn):
            if budget <= 0 or len(unreferenced) >= limits.UNNEEDED_CHUNKS_MAX:
                self._next_slot = slot
                break
            here = await self._workers.run(self._store.digests_in_slot, slot)
            raw = await self._transport.request(leader, "chunk.referenced", bytes([slot]), timeout_s=self._timeout_s)
            budget -= max(len(here), len(raw) // DIGEST_BYTES)
            unreferenced |= here.difference(raw[at : at + DIGEST_BYTES] for at in range(0, len(raw), DIGEST_BYTES))
            slots.add(slot)
        return slots, unreferenced

    def _collect(self, slots: Set[int], unneeded: Set[bytes], due_s: float) -> None:
        """Delete those of the ``unneeded`` chunks that are due. About other slots, this round knows nothing."""
        garbage = self._store.garbage
        for digest in garbage.waiting_since(math.inf):
            if digest[0] in slots and digest not in unneeded:
                garbage.add_suspect(digest)  # it is referenced again, so its next release starts a new grace period
        self._store.report_unreferenced(unneeded)
        # The local state is outdated, so everything is spared unless the leader has just called it unreferenced.
        self._store.collect(lambda digest: digest not in unneeded, due_s, lambda digest: digest not in unneeded)

    async def _on_referenced_chunks_request(self, _peer: str, payload: memoryview) -> bytes:
        """Respond with the digests of the referenced chunks whose first digest byte is the request's payload."""
        if len(payload) != 1:
            raise InvalidRequest(
                "cannot list referenced chunks: the request must contain the first byte of the digests"
            )
        first = payload[0]
        await self._consensus.barrier(timeout_s=self._timeout_s)
        digests = await self._thread.call(lambda reader: b"".join(reader.run_query(chunks_in_slot, first)))
        # After the query, during which the state may have been found invalid. The peer deletes what is not listed.
        if self._consensus.rejoin_reason is not None:
            raise Unavailable(f"the state database of this member cannot be trusted: {self._consensus.rejoin_reason}")
        return digests
