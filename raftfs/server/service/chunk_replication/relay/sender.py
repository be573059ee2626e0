"""The leader's part in relaying: it orders each member of a chain to store a chunk, and bypasses those that delay it.

A member is told to pull a chunk only once its source has it. All queues are therefore on the leader, which can still
cancel or reroute what waits in them.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftfs import limits
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.common.net.stall_timeout import stall_timeout
from raftfs.errors import RaftfsError, StorageFull, Unavailable
from raftfs.server.service.chunk_replication.peer_health import PeerHealth
from raftfs.server.service.chunk_replication.relay import messages
from raftfs.server.service.chunk_replication.relay.routes import RoutePlanner
from raftfs.server.service.context import Buffer, ServiceContext

_log = logging.getLogger(__name__)

_PULLS_PER_HOP_MAX: Final = 4  # bounds the responses that a source holds in memory for a slow member
_PULL_S_MAX: Final = 3600.0  # for a pull that keeps making progress
# Patience is counted in checks, so that a pause of the leader's own event loop is not blamed on a member.
_PATIENCE_CHECKS: Final = 4
_HOP_PATIENCE_CHECKS: Final = 8  # the first report of a pull takes two round trips


@dataclass(eq=False)
class Leg:
    """The transfer of one chunk to one member of a chain."""

    member: str
    chain: Sequence[str]
    previous: Leg | None
    digest: bytes
    size: int
    grouped: bool
    source: str | None = None  # the member that it pulls from; None if the leader sends the bytes
    is_ordered: bool = False
    has_arrived: bool = False  # in the member's memory, which is not a replica
    reported_s: float = -math.inf
    hop_slot: asyncio.Semaphore | None = None  # held from the order until the arrival
    # Set when the next member should stop waiting: to pull the chunk if it has arrived, or else to bypass this one.
    released: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def later_members(self) -> Sequence[str]:
        return self.chain[self.chain.index(self.member) + 1 :]

    def free_hop_slot(self) -> None:
        if self.hop_slot is not None:
            self.hop_slot.release()
            self.hop_slot = None


@dataclass
class _Hop:
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_PULLS_PER_HOP_MAX))
    bytes_per_s: float = math.inf  # as last reported


class RelaySender:
    """``windows`` limit the bytes in flight to each member, whichever way they take."""

    def __init__(self, context: ServiceContext, health: PeerHealth, windows: Mapping[str, WeightedSemaphore]) -> None:
        self._transport = context.transport
        self._background = context.background
        self._consensus = context.consensus
        self._clock = context.clock
        self._health = health
        self._windows = windows
        self._now = asyncio.get_running_loop().time
        self._routes = RoutePlanner()
        self._hops = defaultdict[tuple[str, str], _Hop](_Hop)  # by source and member
        self._numbers = itertools.count()
        self._orders: dict[int, Leg] = {}  # that await their response, by number
        self.direct_bytes_max = limits.BUFFERED_BODY_BYTES_MAX  # up to this size, a hop costs more than it saves
        self._transport.set_handler("chunk.progress", self._on_progress)

    def plan(
        self, chunks: Mapping[bytes, Buffer], peers: Sequence[str], *, grouped: bool, origin: str | None
    ) -> dict[str, Leg]:
        """Return the legs of those peers that take part in relaying. ``origin``: the host that uploads the chunks."""
        if len(chunks) != 1 or len(peers) < 2:
            return {}
        ((digest, data),) = chunks.items()
        if len(data) <= self.direct_bytes_max:
            return {}
        self._update_rates(peers)
        links = {peer: self._transport.link_state(peer) for peer in peers}
        # A very slow link takes little of the leader's bandwidth, and direct transfers keep measuring it.
        slow = self._health.links.comparatively_slow_members()
        members = [peer for peer in peers if links[peer].can_relay and peer not in slow]
        outdated = [member for member in members if links[member].bytes_per_s is None]
        if measured := self._routes.choose_member_to_measure(outdated):
            members.remove(measured)
        learners = set(members) - self._consensus.configuration.voters  # a quorum must not wait behind them
        unfit = learners | self._health.full_members()
        uploaders = [member for member in members if links[member].host == origin]
        legs = {}
        for chain in self._routes.plan(members, self._now(), unfit=unfit, uploaders=uploaders):
            previous = None
            for member in chain:
                legs[member] = Leg(member, chain, previous, digest, len(data), grouped)
                previous = legs[member]
        return legs

    def record_stored(self, peer: str, size: int) -> None:
        """Record that a peer has acknowledged this many bytes, whether or not they were relayed."""
        if size > self.direct_bytes_max:
            self._routes.silent.discard(peer)
            self._update_rates([peer])

    def _update_rates(self, peers: Sequence[str]) -> None:
        for peer in peers:
            if rate := self._transport.link_state(peer).bytes_per_s:
                self._routes.record_rate(peer, rate)

    async def store(self, leg: Leg, data: Buffer) -> float | None:
        """Wait until the leg's member has acknowledged its replica, and return the monotonic time of that request.
        Return None if it could not pull the chunk, which must then be sent directly. Raises like a direct transfer."""
        if leg.previous is not None:
            with self._health.links.track_relay_wait(leg.member, leg.chain[0]):
                await leg.previous.released.wait()
            if leg.previous.has_arrived:
                leg.source = leg.previous.member
                data = b""
        order = self._background.spawn(self._order(leg, data), f"relayed chunk to {leg.member}")
        try:
            if await self._watch(leg, order):
                return await asyncio.shield(order)
        except RaftfsError as error:
            if leg.source is None or isinstance(error, StorageFull):
                raise
            self._suspend_hop(leg.source, leg.member, error.detail)
        finally:
            leg.released.set()
            # A member cannot be told to stop pulling, so such an order keeps its place in the limits until it ends.
            if leg.source is None or not leg.is_ordered:
                order.cancel()
        return None

    async def _order(self, leg: Leg, data: Buffer) -> float:
        number = next(self._numbers)
        order = messages.StoreOrder(number, leg.digest, leg.source, leg.grouped, bool(leg.later_members))
        try:
            if leg.source is not None:
                slots = self._hops[leg.source, leg.member].slots
                await slots.acquire()
                leg.hop_slot = slots
            async with self._windows[leg.member].hold(leg.size):
                started = self._clock.monotonic()
                leg.is_ordered = True
                self._orders[number] = leg
                with self._health.track_request(leg.member):
                    await self._request(leg, [messages.encode_order(order), data])
            self._record_arrival(leg)  # the response can overtake the report
            return started
        finally:
            leg.free_hop_slot()
            self._orders.pop(number, None)
            if leg.has_arrived:
                self._routes.backlog[leg.member] -= 1

    async def _request(self, leg: Leg, parts: Sequence[Buffer]) -> None:
        if leg.source is None:
            await self._transport.request(leg.member, "chunk.relay", parts, timeout_s=limits.CHUNK_PUT_S_MAX)
            return
        try:
            async with stall_timeout(limits.CHUNK_PUT_S_MAX, lambda: leg.reported_s):
                await self._transport.request(leg.member, "chunk.relay", parts, timeout_s=_PULL_S_MAX)
        except TimeoutError:
            raise Unavailable(f"member {leg.member} did not respond within {limits.CHUNK_PUT_S_MAX:g} s") from None

    async def _on_progress(self, peer: str, payload: memoryview) -> bytes:
        progress = messages.decode(payload, messages.Progress)
        leg = self._orders.get(progress.number)
        if leg is None or leg.member != peer:
            return b""
        leg.reported_s = self._now()
        if leg.source is not None:
            self._hops[leg.source, peer].bytes_per_s = progress.bytes_per_s or math.inf
            self._health.links.record_relay_progress(peer, progress.bytes_per_s)
        if progress.has_arrived:
            self._record_arrival(leg)
        return b""

    def _record_arrival(self, leg: Leg) -> None:
        if not leg.has_arrived:
            leg.has_arrived = True
            self._routes.backlog[leg.member] += 1
            leg.free_hop_slot()
            leg.released.set()

    # --- bypassing members and hops ------------------------------------------------------------------------------

    async def _watch(self, leg: Leg, order: asyncio.Task[float]) -> bool:
        """Wait until the chunk has arrived or the order has ended. Return False to give up on the leg's hop.
        A long wait alone proves nothing, because all links may be slow."""
        checks = 0
        silent_checks = 0
        while leg.source is None or not self._routes.is_suspended(leg.source, leg.member, self._now()):
            before = self._progress_mark(leg)
            await asyncio.wait([order], timeout=messages.PROGRESS_PERIOD_S)
            if order.done() or leg.has_arrived:
                return True
            checks += 1
            silent_checks = silent_checks + 1 if self._progress_mark(leg) == before else 0
            if checks >= _PATIENCE_CHECKS:
                self._check_member(leg, silent_checks)
                self._check_hop(leg, checks, silent_checks)
        return False

    def _progress_mark(self, leg: Leg) -> tuple[bool, float]:
        """Return a value that changes whenever the chunk, or one ahead of it, moves towards the member."""
        if leg.source is not None and leg.is_ordered:
            return True, leg.reported_s
        return leg.is_ordered, self._health.links.last_activity_s([leg.member])

    def _check_member(self, leg: Leg, silent_checks: int) -> None:
        """Let the later members bypass this one if it delays them. Its own transfer continues."""
        is_silent = silent_checks >= (_PATIENCE_CHECKS if leg.source is None else _HOP_PATIENCE_CHECKS)
        if leg.released.is_set() or not leg.later_members:
            return
        if is_silent:
            self._routes.silent.add(leg.member)
        waits_for_disk = not leg.is_ordered and self._routes.is_lagging(leg.member, leg.later_members)
        if leg.member in self._routes.silent or waits_for_disk or self._is_outpaced(leg):
            _log.debug("a chunk bypasses %s, which was silent for %d checks", leg.member, silent_checks)
            self._routes.record_delay(leg.member)
            leg.released.set()

    def _is_outpaced(self, leg: Leg) -> bool:
        if leg.source is not None:
            return False
        self._update_rates(leg.chain)
        members = self._consensus.configuration.ids
        busy_links = sum(self._transport.link_state(member).queued_bytes > 0 for member in members)
        return self._routes.is_outpaced(leg.member, leg.later_members[0], busy_links)

    def _check_hop(self, leg: Leg, checks: int, silent_checks: int) -> None:
        if leg.source is None or not leg.is_ordered:
            return
        self._update_rates(leg.chain)
        rate_min = self._routes.hop_rate_min(leg.member, leg.chain)
        is_overdue = checks * messages.PROGRESS_PERIOD_S > leg.size / rate_min
        if silent_checks >= _HOP_PATIENCE_CHECKS:
            self._suspend_hop(leg.source, leg.member, "no bytes arrive")
        elif is_overdue and self._hops[leg.source, leg.member].bytes_per_s < rate_min:
            self._suspend_hop(leg.source, leg.member, "their link is slow")

    def _suspend_hop(self, source: str, member: str, reason: str) -> None:
        if not self._routes.is_suspended(source, member, self._now()):
            _log.info("chunks are not relayed between %s and %s for a while: %s", source, member, reason)
            self._routes.suspend(source, member, self._now())
