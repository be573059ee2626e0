"""The leader's part in relaying: it orders each member of a chain to store a chunk, and watches the transfer.

A member is told to pull a chunk only once its source has it. All queues are therefore on the leader, which can still
cancel or reroute what waits in them.
"""

import asyncio
import itertools
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftfs import limits
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.common.net.stall_timeout import stall_timeout
from raftfs.errors import RaftfsError, StorageFull, Unavailable
from raftfs.server.service.chunk_replication.peers import PeerTable, PullReport, WatchedChunk
from raftfs.server.service.chunk_replication.relay import messages
from raftfs.server.service.context import Buffer, ServiceContext

# Bounds the responses that a source holds in memory for a slow member. Pulls cannot be cancelled, so it also leaves
# most of the member's window to direct transfers after a hop has failed.
_PULLS_PER_HOP_MAX: Final = 4
_PULL_S_MAX: Final = 3600.0  # for a pull that keeps making progress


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
    ordered_s: float | None = None
    has_arrived: bool = False  # in the member's memory, which is not a replica
    reported_s: float = -math.inf
    hop_slot: WeightedSemaphore | None = None  # held from the order until the arrival
    # Set when the next member should stop waiting: to pull the chunk if it has arrived, or else to bypass this one.
    released: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def is_ordered(self) -> bool:
        return self.ordered_s is not None

    @property
    def later_members(self) -> Sequence[str]:
        return self.chain[self.chain.index(self.member) + 1 :]

    def free_hop_slot(self) -> None:
        if self.hop_slot is not None:
            self.hop_slot.release(1)
            self.hop_slot = None


class RelaySender:
    """``windows`` limit the bytes in flight to each member, whichever way they take."""

    def __init__(self, context: ServiceContext, peers: PeerTable, windows: Mapping[str, WeightedSemaphore]) -> None:
        self._transport = context.transport
        self._background = context.background
        self._clock = context.clock
        self._peers = peers
        self._windows = windows
        self._now = asyncio.get_running_loop().time
        hop_waits = waits_at("relay_pulls")
        self._hop_slots = defaultdict[tuple[str, str], WeightedSemaphore](  # by source and member
            lambda: WeightedSemaphore(_PULLS_PER_HOP_MAX, waits=hop_waits)
        )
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
        legs = {}
        for chain in self._peers.plan_chains(peers, origin):
            previous = None
            for member in chain:
                legs[member] = Leg(member, chain, previous, digest, len(data), grouped)
                previous = legs[member]
        return legs

    def record_stored(self, peer: str, size: int) -> None:
        """Record that a peer has acknowledged this many bytes, whether or not they were relayed."""
        if size > self.direct_bytes_max:
            self._peers.record_large_chunk_stored(peer)

    async def store(self, leg: Leg, data: Buffer) -> float | None:
        """Wait until the leg's member has acknowledged its replica, and return the monotonic time of that request.
        Return None if it could not pull the chunk, which must then be sent directly. Raises like a direct transfer."""
        if leg.previous is not None:
            with self._peers.track_relay_wait(leg.member, leg.chain[0]):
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
            self._peers.record_hop_failure(leg.source, leg.member, error.detail)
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
                slots = self._hop_slots[leg.source, leg.member]
                await slots.acquire(1)
                leg.hop_slot = slots
            async with self._windows[leg.member].hold(leg.size):
                started = self._clock.monotonic()
                leg.ordered_s = self._now()
                self._orders[number] = leg
                with self._peers.track_request(leg.member):
                    await self._request(leg, [messages.encode_order(order), data])
            self._record_arrival(leg)  # the response can overtake the report
            return started
        finally:
            leg.free_hop_slot()
            self._orders.pop(number, None)
            if leg.has_arrived:
                self._peers.record_backlog(leg.member, -1)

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
        if leg is None or leg.member != peer or leg.ordered_s is None:
            return b""
        leg.reported_s = self._now()
        if leg.source is not None:
            self._peers.record_relay_progress(peer, progress.bytes_per_s)
            if progress.bytes_per_s is not None:
                elapsed_s = leg.reported_s - leg.ordered_s
                self._peers.judge_pull(PullReport(peer, leg.source, leg.size, elapsed_s, progress.bytes_per_s))
        if progress.has_arrived:
            self._record_arrival(leg)
        return b""

    def _record_arrival(self, leg: Leg) -> None:
        if not leg.has_arrived:
            leg.has_arrived = True
            self._peers.record_backlog(leg.member, 1)
            leg.free_hop_slot()
            leg.released.set()

    # --- bypassing members and hops ------------------------------------------------------------------------------

    async def _watch(self, leg: Leg, order: asyncio.Task[float]) -> bool:
        """Wait until the chunk has arrived or the order has ended. Return False to give up on the leg's hop.
        A long wait alone proves nothing, because all links may be slow."""
        # Time is counted in checks, so that a pause of the leader's own event loop is not blamed on a member.
        watched_s = 0.0
        idle_s = 0.0
        while leg.source is None or not self._peers.is_hop_suspended(leg.source, leg.member):
            before = self._progress_mark(leg)
            await asyncio.wait([order], timeout=messages.PROGRESS_PERIOD_S)
            if order.done() or leg.has_arrived:
                return True
            watched_s += messages.PROGRESS_PERIOD_S
            idle_s = idle_s + messages.PROGRESS_PERIOD_S if self._progress_mark(leg) == before else 0.0
            chunk = WatchedChunk(leg.member, leg.chain, leg.source, leg.size, leg.is_ordered, watched_s, idle_s)
            if not leg.released.is_set() and self._peers.judge_relay(chunk):
                leg.released.set()  # its own transfer continues
            self._peers.judge_hop(chunk)
        return False

    def _progress_mark(self, leg: Leg) -> tuple[bool, float]:
        """Return a value that changes whenever the chunk, or one ahead of it, moves towards the member."""
        if leg.source is not None and leg.is_ordered:
            return True, leg.reported_s
        return leg.is_ordered, self._peers.last_activity_s([leg.member])
