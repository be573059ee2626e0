"""Adaptation of chunk transfers to the bandwidth of the network links between members.

A slow link is not a dead member: waits time out only when no bytes move. Uploads read their bodies no faster than the
members receive them, and writes do not wait for a member whose link is much slower than the others.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.server.service.context import Context

_SLOW_BYTES_PER_S: Final = limits.CHUNK_BYTES / limits.CHUNK_SILENCE_S_MAX
_OUTPACED_TIMES: Final = 4  # a slow link is avoided if another is this many times faster
_MOVING_S: Final = 1.5  # a link stays active this long after bytes moved, to bridge a group's fsync
_DELAYED_S: Final = 0.1  # a request counts as delayed after waiting this long
_QUEUED_S_MAX: Final = 2.0  # uploads pause while a link needs longer than this to send its queued chunks
_QUEUE_POLL_S: Final = 0.05
_FETCHES_S_MAX: Final = 4.0
_TRAILING_S_MAX: Final = 10.0  # transfer time allowed for replicas still in flight after their write succeeded


class LinkWatch:
    def __init__(self, context: Context) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._now = asyncio.get_running_loop().time
        self._waits: dict[Callable[[], float], float] = {}  # last-progress callback of each wait → its start time
        # Keyed by ``everywhere``: a write that needs the slowest member must not block writes that do not need it.
        self._admission = {False: asyncio.Lock(), True: asyncio.Lock()}

    def __repr__(self) -> str:
        return f"<LinkWatch, {len(self._waits)} waits>"

    def moved_s(self, members: Iterable[str]) -> float:
        """Return the event loop time at which bytes last moved between this node and any of the members."""
        return max((self._transport.link(member).moved_s for member in members), default=-math.inf)

    @contextmanager
    def waiting_for(self, members: Callable[[], Iterable[str]]) -> Iterator[Callable[[], float]]:
        """Track a wait for transfers with ``members()``. Yield a function that returns their last activity time."""

        def moved_s() -> float:
            return self.moved_s(members())

        self._waits[moved_s] = self._now()
        try:
            yield moved_s
        finally:
            del self._waits[moved_s]

    @property
    def is_transferring(self) -> bool:
        """True if a request is delayed by a transfer that makes progress. Clients then wait instead of retrying."""
        now_s = self._now()
        return any(
            now_s - begun_s >= _DELAYED_S and now_s - moved_s() < _MOVING_S for moved_s, begun_s in self._waits.items()
        )

    def is_slow(self, member: str) -> bool:
        """Return True if sending one chunk to the member takes longer than the silence timeout."""
        return (self._transport.link(member).bytes_per_s or math.inf) < _SLOW_BYTES_PER_S

    def slow(self) -> list[str]:
        return [*filter(self.is_slow, self._peers())]

    def outpaced(self) -> set[str]:
        """Return the members whose link is slow and much slower than another member's link."""
        rates = {peer: rate for peer in self._peers() if (rate := self._transport.link(peer).bytes_per_s) is not None}
        best = max(rates.values(), default=0.0)
        # Slow links often share one bottleneck, which they divide unevenly for a while.
        least = min(best / _OUTPACED_TIMES / (2 if best < _SLOW_BYTES_PER_S else 1), _SLOW_BYTES_PER_S)
        return {peer for peer, rate in rates.items() if rate < least}

    def is_moving(self, member: str) -> bool:
        return self._now() - self.moved_s([member]) < _MOVING_S

    def is_busy(self, member: str) -> bool:
        return self.is_moving(member) and self.is_slow(member)

    def fetches_at_once(self) -> int:
        """Return how many chunks to fetch concurrently in the background. A read queues behind all of them."""
        rates = [rate for peer in self._peers() if (rate := self._transport.link(peer).bytes_per_s) is not None]
        if not rates:
            return limits.CHUNK_TRANSFERS_AT_ONCE_MAX
        return max(1, min(int(max(rates) * _FETCHES_S_MAX / limits.CHUNK_BYTES), limits.CHUNK_TRANSFERS_AT_ONCE_MAX))

    def trailing_bytes_max(self, member: str) -> float:
        """Return how many bytes may be in flight to a member for writes that have already succeeded."""
        bytes_per_s = self._transport.link(member).bytes_per_s or math.inf
        return min(max(bytes_per_s * _TRAILING_S_MAX, 2 * limits.CHUNK_BYTES), limits.PEER_BYTES_TRAILING_MAX)

    async def admit(self, *, everywhere: bool) -> None:
        """Wait, in FIFO order, until the links that a write needs (all links if ``everywhere``) can take another chunk.
        This backpressure slows a client steadily, instead of delaying the response after its last byte."""
        if not self._admission[everywhere].locked() and not self._is_congested(everywhere):
            return
        with self.waiting_for(self._peers):
            async with self._admission[everywhere]:
                while True:
                    await asyncio.sleep(_QUEUE_POLL_S)  # sleep first, so that the last admitted chunk is queued
                    if not self._is_congested(everywhere):
                        return

    def _is_congested(self, everywhere: bool) -> bool:
        voters = self._consensus.configuration.voters
        links = [self._transport.link(peer) for peer in voters - {self._me} if self._transport.connected(peer)]
        backed_up = [link for link in links if link.queued_bytes > limits.CHUNK_BYTES and link.queued_s > _QUEUED_S_MAX]
        if not any(self._now() - link.moved_s < _MOVING_S for link in backed_up):
            return False  # if no bytes move, let the write time out
        return everywhere or len(links) - len(backed_up) < len(voters) // 2

    def _peers(self) -> list[str]:
        return [member.id for member in self._consensus.configuration.members if member.id != self._me]
