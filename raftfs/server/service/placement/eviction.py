"""Eviction of local replicas that the placement table assigns to other members, under ``eviction_rule``."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Sequence
from functools import partial

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.peer_requests import read_digests
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Context
from raftfs.server.service.placement.eviction_rule import CONDITIONS, Case, may_give_up, may_vouch
from raftfs.server.service.workers import Throttle
from raftfs.server.state import Placement, Reader

_log = logging.getLogger(__name__)


class Trimmer:
    """Evicts surplus replicas, and handles the peer request ``chunk.confirm``. Runs at the scrub rate, because each
    replica owner reads its own replica before it confirms."""

    def __init__(self, context: Context, replicas: Replicas, backfill: Backfill) -> None:
        self._me, self._reader, self._clock = context.config.id, context.reader, context.clock
        self._consensus, self._transport = context.consensus, context.transport
        self._workers, self._thread = context.workers, context.housekeeping
        self._replicas, self._store, self._backfill = replicas, replicas.store, backfill
        self._throttle = Throttle(context.config.scrub_mb_per_s * 1e6)
        # A second concurrent round would reset the store's record of the chunks that were put since the first began.
        self._one_round = asyncio.Lock()
        self._urgent_period_s, self._next_urgent_s = context.config.backfill_period_s, 0.0
        self.conditions = CONDITIONS
        self.may_vouch = may_vouch
        self._transport.handle("chunk.confirm", self._on_confirm)

    def __repr__(self) -> str:
        return f"<Trimmer of {self._me}>"

    # --- evicting surplus replicas -------------------------------------------------------------------------------

    async def round(self) -> None:
        """Evict the surplus replicas that the rule allows. Backfill has priority unless the disk is low on space, in
        which case the missing chunks may fit only after the eviction."""
        async with self._one_round:
            table = self._reader.placement()
            others = [slot for slot in range(FOLDERS) if not table.is_due(self._me, slot)]
            is_urgent = self._store.trimmed.lacks_room
            for slot in await self._workers.run(self._store.find_used, others) if others else ():
                if not (is_urgent or self._backfill.complete_index) or self._consensus.rejoining is not None:
                    return
                table = self._reader.placement()
                if not table.is_due(self._me, slot):
                    await self._trim(table, slot)

    async def _trim(self, table: Placement, slot: int) -> None:
        if not all(map(self._transport.connected, table.slots[slot])):
            return
        names = await self._workers.run(self._store.names, slot)
        held = await self._thread.call(lambda reader: reader.chunks_under(slot))
        lengths = {digest: held[digest][1] for digest in sorted(names & held.keys())}
        for digests in _pages(lengths):
            await self._throttle.take(limits.TRIM_LOOK_BYTES * len(digests))
            peers, _ = await self._replicas.who_has(digests)
            everywhere = [digest for digest in digests if set(table.slots[slot]) <= set(peers[digest])]
            if everywhere:
                await self._throttle.take(sum(lengths[digest] for digest in everywhere))
                await self._give_up(table, slot, everywhere)
                await self._delete_evicted()

    async def _give_up(self, table: Placement, slot: int, digests: Sequence[bytes]) -> None:
        """Request confirmations from the replica owners, and evict the chunks that all of them confirm."""
        began_s = self._clock.boottime()
        await self._workers.run(self._store.ask_for, digests)
        holders = table.slots[slot]
        answers = await asyncio.gather(*(self._ask(peer, digests) for peer in holders))
        agreed = {
            digest: frozenset(peer for peer, answer in zip(holders, answers, strict=True) if answer[at] == 1)
            for at, digest in enumerate(digests)
        }

        def may_go(reader: Reader, digest: bytes) -> bool:
            newest, now_s = reader.placement(), self._clock.boottime()
            return may_give_up(
                Case(self._me, slot, table, began_s, agreed[digest], newest, now_s), self.conditions
            )  # fmt: skip

        gone = await self._thread.call(lambda reader: self._store.give_up(digests, partial(may_go, reader)))
        _log.debug("slot %d: evicted %d of %d replicas", slot, len(gone), len(digests))

    async def _ask(self, peer: str, digests: Sequence[bytes]) -> bytes:
        """Return 1 or 0 for each chunk: whether the peer confirms its replica. A failed request confirms nothing."""
        try:
            answer = await self._transport.request(
                peer, "chunk.confirm", b"".join(digests), timeout_s=limits.CHUNK_PUT_S_MAX
            )
        except RaftfsError:
            answer = b""
        return answer if len(answer) == len(digests) else bytes(len(digests))

    async def make_room(self) -> None:
        """If the disk is low on space, delete evicted replicas, and evict more once per backfill period."""
        await self._delete_evicted()
        is_due = self._clock.monotonic() >= self._next_urgent_s and not self._one_round.locked()
        if is_due and self._store.trimmed.lacks_room:
            await self.round()
            self._next_urgent_s = self._clock.monotonic() + self._urgent_period_s

    async def _delete_evicted(self) -> None:
        if self._store.trimmed.lacks_room:
            await self._workers.run(self._store.trimmed.expire)

    # --- peer requests -------------------------------------------------------------------------------------------

    async def _on_confirm(self, _peer: str, payload: memoryview) -> bytes:
        """Respond with one byte for each digest: 1 if this node confirms its replica, otherwise 0."""
        digests = read_digests(payload, limits.TRIM_PAGE_CHUNKS)
        if self._consensus.rejoining is not None:
            return bytes(len(digests))
        return await self._workers.run(self._vouch, digests, self._reader.placement())

    def _vouch(self, digests: Sequence[bytes], newest: Placement) -> bytes:
        return bytes(self.may_vouch(self._me, digest[0], newest) and self._confirm(digest) for digest in digests)

    def _confirm(self, digest: bytes) -> bool:
        try:
            return self._store.confirm(digest)
        except (OSError, MemoryError) as error:
            _log.warning("cannot verify a chunk at the moment: %s", error)
            return False


def _pages(lengths: dict[bytes, int]) -> Iterator[list[bytes]]:
    """Split chunks (digest → length) into pages that are limited in both count and total size."""
    page: list[bytes] = []
    size = 0
    for digest, length in lengths.items():
        page.append(digest)
        size += length
        if len(page) == limits.TRIM_PAGE_CHUNKS or size >= limits.TRIM_PAGE_BYTES:
            yield page
            page, size = [], 0
    if page:
        yield page
