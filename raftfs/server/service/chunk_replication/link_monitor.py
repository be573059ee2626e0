"""Adaptation of chunk transfers to the bandwidth of the network links between members.

A slow link is not a dead member: waits time out only when no bytes move. Uploads read their bodies no faster than the
members receive them, and writes do not wait for a member whose link is much slower than the others.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.server.service.context import ServiceContext

_SLOW_LINK_BYTES_PER_S: Final = limits.CHUNK_BYTES / limits.CHUNK_SILENCE_S_MAX
_OUTPACED_FACTOR: Final = 4  # a slow link is avoided if another is this many times faster
_ACTIVITY_WINDOW_S: Final = 1.5  # a link stays active this long after bytes moved, to bridge a group's fsync
_DELAY_THRESHOLD_S: Final = 0.1  # a request counts as delayed after waiting this long
_QUEUED_S_MAX: Final = 2.0  # uploads pause while a link needs longer than this to send its queued chunks
_QUEUE_POLL_S: Final = 0.05
_FETCH_QUEUE_S_MAX: Final = 4.0
_TRAILING_S_MAX: Final = 10.0  # transfer time allowed for replicas still in flight after their write succeeded


class LinkMonitor:
    def __init__(self, context: ServiceContext) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._now = asyncio.get_running_loop().time
        self._waits: dict[Callable[[], float], float] = {}  # last-progress callback of each wait → its start time
        # Keyed by ``ack_all``: a write that needs the slowest member must not block writes that do not need it.
        self._admission_locks = {False: asyncio.Lock(), True: asyncio.Lock()}
        self._relayed_s: dict[str, float] = {}  # member → when it last reported bytes from a relay
        self._relayed_rates: dict[str, float | None] = {}  # member → bytes per second in that report
        self._relay_waits = Counter[tuple[str, str]]()  # (member, first of its chain) → chunks that it waits for

    def __repr__(self) -> str:
        return f"<LinkMonitor, {len(self._waits)} waits>"

    def last_activity_s(self, members: Iterable[str]) -> float:
        """Return the event loop time at which bytes last moved between this node and any of the members, directly or
        through a relay."""
        latest_s = -math.inf
        for member in members:
            direct_s = self._transport.link_state(member).last_activity_s
            latest_s = max(latest_s, direct_s, self._relayed_s.get(member, -math.inf))
        return latest_s

    def record_relay_progress(self, member: str, bytes_per_s: float | None) -> None:
        self._relayed_s[member] = self._now()
        self._relayed_rates[member] = bytes_per_s

    @contextmanager
    def track_relay_wait(self, member: str, first: str) -> Iterator[None]:
        """Register the ``with`` block as a chunk for the member that takes the link to ``first``."""
        self._relay_waits[member, first] += 1
        try:
            yield
        finally:
            self._relay_waits[member, first] -= 1

    def _bytes_per_s(self, member: str) -> float:
        """Return the recent rate of transfers to the member; infinite if it is unknown."""
        rate = self._transport.link_state(member).bytes_per_s
        if rate is None and self._now() - self._relayed_s.get(member, -math.inf) < _TRAILING_S_MAX:
            rate = self._relayed_rates[member]
        return rate or math.inf

    @contextmanager
    def track_transfer_wait(self, members: Callable[[], Iterable[str]]) -> Iterator[Callable[[], float]]:
        """Register the ``with`` block as waiting for transfers with ``members()``, for ``is_awaiting_active_transfer``.
        Yield a function that returns when bytes last moved to or from those members."""

        def moved_s() -> float:
            return self.last_activity_s(members())

        with self.track_wait(moved_s):
            yield moved_s

    @contextmanager
    def track_wait(self, moved_s: Callable[[], float]) -> Iterator[None]:
        """Like ``track_transfer_wait``. ``moved_s``, a new object for each wait, returns the time of last progress."""
        self._waits[moved_s] = self._now()
        try:
            yield
        finally:
            del self._waits[moved_s]

    @property
    def is_awaiting_active_transfer(self) -> bool:
        """True if a request is delayed by a transfer that makes progress. Clients then wait instead of retrying."""
        now_s = self._now()
        return any(
            now_s - started_s >= _DELAY_THRESHOLD_S and now_s - moved_s() < _ACTIVITY_WINDOW_S
            for moved_s, started_s in self._waits.items()
        )

    def is_link_slow(self, member: str) -> bool:
        """Return True if sending a chunk to the member takes longer than the timeout for unresponsive members."""
        return self._bytes_per_s(member) < _SLOW_LINK_BYTES_PER_S

    def members_with_slow_link(self) -> list[str]:
        return [*filter(self.is_link_slow, self._peers())]

    def comparatively_slow_members(self) -> set[str]:
        """Return the members whose link is slow and much slower than another member's link."""
        rates = {
            peer: rate for peer in self._peers() if (rate := self._transport.link_state(peer).bytes_per_s) is not None
        }
        best = max(rates.values(), default=0.0)
        # Slow links often share one bottleneck, which they divide unevenly for a while.
        factor: float = _OUTPACED_FACTOR * (2 if best < _SLOW_LINK_BYTES_PER_S else 1)
        # A relay has this node's link to itself, whereas the other rates may date from a transfer to all members.
        factor *= max(1, len(rates) / 2)
        threshold = min(best / factor, _SLOW_LINK_BYTES_PER_S)
        return {peer for peer, rate in rates.items() if rate < threshold}

    def is_link_active(self, member: str) -> bool:
        return self._now() - self.last_activity_s([member]) < _ACTIVITY_WINDOW_S

    def may_have_trailing_transfers(self) -> bool:
        """Return True if chunks from the leader or a relay may still be under way, or waiting for this node's disk."""
        return self._now() - self.last_activity_s(self._peers()) < _TRAILING_S_MAX

    def is_link_slow_and_active(self, member: str) -> bool:
        return self.is_link_active(member) and self.is_link_slow(member)

    def max_concurrent_fetches(self) -> int:
        """Return how many chunks to fetch concurrently in the background. A read queues behind all of them."""
        rates = [rate for peer in self._peers() if (rate := self._transport.link_state(peer).bytes_per_s) is not None]
        if not rates:
            return limits.CHUNK_TRANSFERS_AT_ONCE_MAX
        return max(
            1, min(int(max(rates) * _FETCH_QUEUE_S_MAX / limits.CHUNK_BYTES), limits.CHUNK_TRANSFERS_AT_ONCE_MAX)
        )

    def background_transfer_bytes_max(self, member: str) -> float:
        """Return how many bytes may be in flight to a member for writes that have already succeeded."""
        bytes_per_s = self._bytes_per_s(member)
        return min(max(bytes_per_s * _TRAILING_S_MAX, 2 * limits.CHUNK_BYTES), limits.PEER_BYTES_TRAILING_MAX)

    async def wait_for_bandwidth(self, *, ack_all: bool) -> None:
        """Wait, in FIFO order, until the links that a write needs (all links if ``ack_all``) can take another chunk.
        This backpressure slows a client steadily, instead of delaying the response after its last byte."""
        if not self._admission_locks[ack_all].locked() and not self._is_congested(ack_all):
            return
        with self.track_transfer_wait(self._peers):
            async with self._admission_locks[ack_all]:
                while True:
                    await asyncio.sleep(_QUEUE_POLL_S)  # sleep first, so that the last admitted chunk is queued
                    if not self._is_congested(ack_all):
                        return

    def _is_congested(self, ack_all: bool) -> bool:
        voters = self._consensus.configuration.voters
        peers = [peer for peer in voters - {self._me} if self._transport.connected(peer)]
        backed_up = set(filter(self._is_backed_up, peers))
        if not any(map(self.is_link_active, backed_up)):
            return False  # if no bytes move, let the write time out
        # The link to a member behind a relay is idle, but its chunks wait in the relay's queue.
        backed_up |= {peer for peer in peers for first in backed_up if self._relay_waits[peer, first]}
        return ack_all or len(peers) - len(backed_up) < len(voters) // 2

    def _is_backed_up(self, peer: str) -> bool:
        link = self._transport.link_state(peer)
        return link.queued_bytes > limits.CHUNK_BYTES and link.queued_s > _QUEUED_S_MAX

    def _peers(self) -> list[str]:
        return [member.id for member in self._consensus.configuration.members if member.id != self._me]
