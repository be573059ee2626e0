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
from raftfs.net.overload import Lateness
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.chunk_replication.link_monitor import LinkWatch
from raftfs.server.service.context import Context


class Fitness:
    """Tracks which members to skip. All times are event loop times."""

    def __init__(self, context: Context, store: ChunkStore) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._store, self.links = store, LinkWatch(context)
        self.silence_s = limits.CHUNK_SILENCE_S_MAX
        self._usual = Lateness(asyncio.get_running_loop().time)  # of each chunk's fastest member
        # Member → time until which it is skipped for being silent or full.
        self._late_until_s: dict[str, float] = {}
        self._full_until_s: dict[str, float] = {}
        self._under_way = Counter[str]()
        self._silent_since_s: dict[str, float] = {}
        self._answer_s = 0.0  # from any member

    def __repr__(self) -> str:
        return f"<Fitness, late: {sorted(self._late_until_s)}, full: {sorted(self._full_until_s)}>"

    def unfit(self) -> set[str]:
        """Return the members that should get no new chunks now: the unresponsive and the full ones."""
        now_s = asyncio.get_running_loop().time()
        full = {member for member, until_s in self._full_until_s.items() if until_s > now_s}
        if self._store.full:
            full.add(self._me)
        return full | self.late()

    def late(self) -> set[str]:
        """Return the members that are disconnected, were recently silent, or have a much slower link than others."""
        now_s = asyncio.get_running_loop().time()
        for member in self._silent_since_s:
            since_s = self._heard_s(member)
            patience_s = self.silence_s * (1 if self._answer_s > since_s else limits.LATE_WAITS_MAX)
            patience_s += limits.GROUP_S_MAX  # the member may have waited this long for its fsync group to fill
            if now_s - since_s >= patience_s + limits.LATE_TIMES * self._usual.lately_s():
                self.note_late(member)
        late = {member for member, until_s in self._late_until_s.items() if until_s > now_s} | self.links.outpaced()
        others = (one.id for one in self._consensus.configuration.members if one.id != self._me)
        return late.union(member for member in others if not self._transport.connected(member))

    def is_silent(self, member: str) -> bool:
        """Return True if a member has a pending request and has made no progress for ``silence_timeout_s``."""
        now_s = asyncio.get_running_loop().time()
        return member in self._silent_since_s and now_s - self._heard_s(member) >= self.silence_s

    def _heard_s(self, member: str) -> float:
        return max(self._silent_since_s[member], self.links.moved_s([member]))

    def note_first(self, took_s: float) -> None:
        """Record the latency of the first member to store a chunk that was sent to several."""
        self._usual.note(took_s)

    def note_awaited(self, member: str) -> None:
        """Record that a write waited ``silence_timeout_s`` for a member's replica. Mark the member unresponsive, unless
        all members are slow or its link is slow (links are compared separately)."""
        if limits.LATE_TIMES * self._usual.lately_s() < self.silence_s and not self.links.is_slow(member):
            self.note_late(member)

    def note_late(self, member: str) -> None:
        self._late_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    def note_full(self, member: str) -> None:
        self._full_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    @contextmanager
    def asked(self, member: str) -> Iterator[None]:
        """Count the ``with`` block as a pending request to the member, and a normal exit as its response."""
        loop = asyncio.get_running_loop()
        self._under_way[member] += 1
        self._silent_since_s.setdefault(member, loop.time())
        try:
            yield
            self._silent_since_s[member] = self._answer_s = loop.time()
        finally:
            self._under_way[member] -= 1
            if not self._under_way[member]:
                del self._silent_since_s[member]
