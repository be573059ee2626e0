"""Eviction of local replicas that the placement table assigns to other members, under ``eviction_rule``."""

import asyncio
import logging
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.peer_requests import parse_digests
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.placement.eviction_rule import CONDITIONS, EvictionInputs, may_confirm_replicas, may_evict
from raftfs.server.service.workers import Throttle
from raftfs.server.state import Reader
from raftfs.server.state.commands import Placement
from raftfs.server.state.reads.chunks import find_chunks

_log = logging.getLogger(__name__)

TRIM_PAGE_CHUNKS: Final = 256  # chunks about which the other members are queried at once
TRIM_SAMPLE_CHUNKS: Final = 16  # queried per round in a slot whose replica owners lacked more chunks than this
TRIM_LOOK_BYTES: Final = 4096  # charged to the scrub's rate limit for each check whether a chunk exists


class _StalledSlot(NamedTuple):
    """A slot with many surplus replicas that must stay until its owners have fetched the chunks."""

    table_number: int
    sample: list[bytes]  # some of those chunks
    rounds_left: int  # until the next pass, whatever the sample shows


class ReplicaEvictor:
    """Evicts surplus replicas, and handles the peer request ``chunk.confirm``. Runs at the scrub rate, because each
    replica owner reads its own replica before it confirms."""

    def __init__(self, context: ServiceContext, replicas: Replicas, backfill: Backfill) -> None:
        self._me, self._reader, self._clock = context.config.id, context.reader, context.clock
        self._consensus, self._transport = context.consensus, context.transport
        self._workers, self._thread = context.workers, context.housekeeping
        self._replicas, self._store, self._backfill = replicas, replicas.store, backfill
        self._throttle = Throttle(context.config.scrub_mb_per_s * 1e6)
        # A second concurrent round would reset the store's record of the chunks that were put since the first began.
        self._round_lock = asyncio.Lock()
        self._urgent_period_s, self._next_urgent_round_s = context.config.backfill_period_s, 0.0
        self._stalled_slots: dict[int, _StalledSlot] = {}
        self.conditions = CONDITIONS
        self.may_confirm = may_confirm_replicas
        self._transport.set_handler("chunk.confirm", self._on_confirm_replicas_request)

    def __repr__(self) -> str:
        return f"<ReplicaEvictor of {self._me}>"

    # --- evicting surplus replicas -------------------------------------------------------------------------------

    async def run_round(self) -> None:
        """Evict the surplus replicas that ``eviction_rule`` allows. Backfill has priority unless the disk is low on
        space, in which case the missing chunks may fit only after the eviction."""
        async with self._round_lock:
            table = self._reader.placement()
            others = [slot for slot in range(FOLDERS) if not table.owns_slot(self._me, slot)]
            is_urgent = self._store.evicted.is_low_on_space
            for slot in await self._workers.run(self._store.occupied_slots, others) if others else ():
                if not (is_urgent or self._backfill.backfilled_index) or self._consensus.rejoin_reason is not None:
                    return
                table = self._reader.placement()
                if not table.owns_slot(self._me, slot):
                    await self._evict_replicas_in_slot(table, slot, is_urgent=is_urgent)

    async def _evict_replicas_in_slot(self, table: Placement, slot: int, *, is_urgent: bool) -> None:
        if not all(map(self._transport.connected, table.slots[slot])):
            return
        if await self._is_still_stalled(table, slot, is_urgent=is_urgent):
            return
        names = sorted(await self._workers.run(self._store.digests_in_slot, slot))
        awaited: list[bytes] = []  # chunks that an owner lacks
        for start in range(0, len(names), TRIM_PAGE_CHUNKS):
            lengths = await self._thread.call(partial(_read_lengths, names[start : start + TRIM_PAGE_CHUNKS]))
            for digests in _split_into_pages(lengths):
                replicated = await self._select_on_all_owners(table, slot, digests)
                awaited += sorted(set(digests).difference(replicated))
                if replicated:
                    await self._throttle.acquire(sum(lengths[digest] for digest in replicated))
                    await self._confirm_and_evict(table, slot, replicated)
                    await self._purge_evicted_if_space_low()
        if len(awaited) > TRIM_SAMPLE_CHUNKS:
            rounds = len(awaited) // TRIM_SAMPLE_CHUNKS
            self._stalled_slots[slot] = _StalledSlot(table.number, awaited[:TRIM_SAMPLE_CHUNKS], rounds)

    async def _select_on_all_owners(self, table: Placement, slot: int, digests: Sequence[bytes]) -> list[bytes]:
        await self._throttle.acquire(TRIM_LOOK_BYTES * len(digests))
        peers, _ = await self._replicas.locate_replicas(digests)
        return [digest for digest in digests if set(table.slots[slot]) <= set(peers[digest])]

    async def _is_still_stalled(self, table: Placement, slot: int, *, is_urgent: bool) -> bool:
        """Return True if another pass over a slot is not worthwhile yet, judging by a sample of the chunks that its
        owners lacked. A full or slow owner would otherwise cause a pass over all surplus replicas in every round."""
        stalled = self._stalled_slots.pop(slot, None)
        if stalled is None or stalled.table_number != table.number or not stalled.rounds_left:
            return False
        sample = list(await self._thread.call(partial(_read_lengths, stalled.sample)))
        arrived = await self._select_on_all_owners(table, slot, sample)
        if len(arrived) == len(sample) or (is_urgent and arrived):
            return False
        self._stalled_slots[slot] = stalled._replace(rounds_left=stalled.rounds_left - 1)
        return True

    async def _confirm_and_evict(self, table: Placement, slot: int, digests: Sequence[bytes]) -> None:
        """Request confirmations from the replica owners, and evict the chunks that all of them confirm."""
        started_s = self._clock.boottime()
        # Before the requests: if this node confirms a chunk to another member from now on, it keeps its replica.
        # Otherwise two members could each evict on the other's confirmation.
        await self._workers.run(self._store.set_eviction_candidates, digests)
        owners = table.slots[slot]
        responses = await asyncio.gather(*(self._request_confirmations(peer, digests) for peer in owners))
        agreed = {
            digest: frozenset(peer for peer, response in zip(owners, responses, strict=True) if response[at] == 1)
            for at, digest in enumerate(digests)
        }

        def is_evictable(reader: Reader, digest: bytes) -> bool:
            # Read for each chunk, with its directory locked: the table may have changed while the owners responded.
            newest, now_s = reader.placement(), self._clock.boottime()
            return may_evict(
                EvictionInputs(self._me, slot, table, started_s, agreed[digest], newest, now_s), self.conditions
            )

        evicted = await self._thread.call(lambda reader: self._store.evict(digests, partial(is_evictable, reader)))
        _log.debug("slot %d: evicted %d of %d replicas", slot, len(evicted), len(digests))

    async def _request_confirmations(self, peer: str, digests: Sequence[bytes]) -> bytes:
        """Ask a peer to verify its replicas. Return a byte per chunk: 1 if confirmed, 0 if not or on failure."""
        try:
            response = await self._transport.request(
                peer, "chunk.confirm", b"".join(digests), timeout_s=limits.CHUNK_PUT_S_MAX
            )
        except RaftfsError:
            response = b""
        return response if len(response) == len(digests) else bytes(len(digests))

    async def free_space_if_low(self) -> None:
        """If the disk is low on space, delete evicted replicas, and evict more once per backfill period."""
        await self._purge_evicted_if_space_low()
        is_due = self._clock.monotonic() >= self._next_urgent_round_s and not self._round_lock.locked()
        if is_due and self._store.evicted.is_low_on_space:
            await self.run_round()
            self._next_urgent_round_s = self._clock.monotonic() + self._urgent_period_s

    async def _purge_evicted_if_space_low(self) -> None:
        if self._store.evicted.must_purge:
            await self._workers.run(self._store.evicted.delete_expired_or_excess)

    # --- peer requests -------------------------------------------------------------------------------------------

    async def _on_confirm_replicas_request(self, _peer: str, payload: memoryview) -> bytes:
        """Respond with one byte for each digest: 1 if this node owns the chunk and has verified it, otherwise 0."""
        digests = parse_digests(payload, TRIM_PAGE_CHUNKS)
        # A rejoining member's table may be wrong, and its peer would evict on the strength of it.
        if self._consensus.rejoin_reason is not None:
            return bytes(len(digests))
        return await self._workers.run(self._confirm_replicas, digests, self._reader.placement())

    def _confirm_replicas(self, digests: Sequence[bytes], newest: Placement) -> bytes:
        return bytes(
            self.may_confirm(self._me, digest[0], newest) and self._verify_and_confirm_replica(digest)
            for digest in digests
        )

    def _verify_and_confirm_replica(self, digest: bytes) -> bool:
        try:
            return self._store.confirm(digest)
        except (OSError, MemoryError) as error:
            _log.warning("cannot verify a chunk at the moment: %s", error)
            return False


def _read_lengths(digests: Sequence[bytes], reader: Reader) -> dict[bytes, int]:
    """Return the lengths of those of these chunks that are referenced. The others are left to garbage collection."""
    return {ref.digest: ref.length for _, ref in reader.run_query(find_chunks, digests)}


def _split_into_pages(lengths: dict[bytes, int]) -> Iterator[list[bytes]]:
    """Split chunks (digest → length) into pages that are limited in both count and total size."""
    page: list[bytes] = []
    size = 0
    for digest, length in lengths.items():
        page.append(digest)
        size += length
        if len(page) == TRIM_PAGE_CHUNKS or size >= limits.TRIM_PAGE_BYTES:
            yield page
            page, size = [], 0
    if page:
        yield page
