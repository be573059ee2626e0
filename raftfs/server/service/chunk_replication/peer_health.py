"""Tracking of members that are disconnected, silent or full, so that reads and new chunks go to others for a while.

A member is skipped once it has sent no response, and no bytes have moved on its link, for a second longer than the
other members recently needed. If no member responds, the likely cause is load on all machines, so the timeout is
extended. A member whose link is much slower than another member's is skipped too. Full members still serve reads.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from raftfs import limits
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.chunk_replication.link_monitor import LinkMonitor
from raftfs.server.service.context import ServiceContext


class PeerHealth:
    """Tracks which members to skip. All times are event loop times."""

    def __init__(self, context: ServiceContext, store: ChunkStore) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._store, self.links = store, LinkMonitor(context)
        self.silence_timeout_s = limits.CHUNK_SILENCE_S_MAX
        self._recent_latency = AdaptiveTimeout(asyncio.get_running_loop().time)  # of each chunk's fastest member
        # Member → time until which it is skipped for being silent or full.
        self._unresponsive_until_s: dict[str, float] = {}
        self._full_until_s: dict[str, float] = {}
        self._pending_requests = Counter[str]()
        self._silent_since_s: dict[str, float] = {}
        self._last_response_s = 0.0  # from any member

    def __repr__(self) -> str:
        return f"<PeerHealth, late: {sorted(self._unresponsive_until_s)}, full: {sorted(self._full_until_s)}>"

    def unhealthy_members(self) -> set[str]:
        """Return the members that should get no new chunks now: the unresponsive and the full ones."""
        return self.full_members() | self.unresponsive_members()

    def full_members(self) -> set[str]:
        now_s = asyncio.get_running_loop().time()
        full = {member for member, until_s in self._full_until_s.items() if until_s > now_s}
        if self._store.full:
            full.add(self._me)
        return full

    def unresponsive_members(self) -> set[str]:
        """Return the members that are disconnected, were recently silent, or have a much slower link than others."""
        now_s = asyncio.get_running_loop().time()
        for member in self._silent_since_s:
            since_s = self._last_progress_s(member)
            timeout_s = self.silence_timeout_s * (1 if self._last_response_s > since_s else limits.LATE_WAITS_MAX)
            timeout_s += limits.GROUP_S_MAX  # the member may have waited this long for its fsync group to fill
            if now_s - since_s >= timeout_s + limits.LATE_TIMES * self._recent_latency.recent_delay_s():
                self.mark_unresponsive(member)
        skipped = {
            member for member, until_s in self._unresponsive_until_s.items() if until_s > now_s
        } | self.links.comparatively_slow_members()
        others = (one.id for one in self._consensus.configuration.members if one.id != self._me)
        return skipped.union(member for member in others if not self._transport.connected(member))

    def is_silent(self, member: str) -> bool:
        """Return True if a member has a pending request and has made no progress for ``silence_timeout_s``."""
        now_s = asyncio.get_running_loop().time()
        return member in self._silent_since_s and now_s - self._last_progress_s(member) >= self.silence_timeout_s

    def _last_progress_s(self, member: str) -> float:
        return max(self._silent_since_s[member], self.links.last_activity_s([member]))

    def adapt_silence_timeout(self, took_s: float) -> None:
        """Adapt ``silence_timeout_s`` to the latency of the first member to store a chunk that was sent to several."""
        self._recent_latency.record_delay(took_s)

    def record_slow_replica(self, member: str) -> None:
        """Record that a write waited ``silence_timeout_s`` for a member's replica. Mark the member unresponsive, unless
        all members are slow or its link is slow (links are compared separately)."""
        if (
            limits.LATE_TIMES * self._recent_latency.recent_delay_s() < self.silence_timeout_s
            and not self.links.is_link_slow(member)
        ):
            self.mark_unresponsive(member)

    def mark_unresponsive(self, member: str) -> None:
        self._unresponsive_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    def mark_full(self, member: str) -> None:
        self._full_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    @contextmanager
    def track_request(self, member: str) -> Iterator[None]:
        """Count the ``with`` block as a pending request to the member, and a normal exit as its response."""
        loop = asyncio.get_running_loop()
        self._pending_requests[member] += 1
        self._silent_since_s.setdefault(member, loop.time())
        try:
            yield
            self._silent_since_s[member] = self._last_response_s = loop.time()
        finally:
            self._pending_requests[member] -= 1
            if not self._pending_requests[member]:
                del self._silent_since_s[member]
