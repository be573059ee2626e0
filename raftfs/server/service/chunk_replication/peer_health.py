"""Which members are fit to take new chunks and to answer reads: not away, not silent, and, for new chunks, not full.
Others take their place for a while.

A member is silent if it has answered nothing, and no bytes have moved on its link, for a second longer than the others
need. These need longer, too, while all machines are busy. When no member answers, that is probably the reason, so this
node is more patient then. A member whose link is much slower than another's is passed over, too.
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
    """Knows which members are passed over, by the loop's clock."""

    def __init__(self, context: Context, store: ChunkStore) -> None:
        self._me, self._consensus, self._transport = context.config.id, context.consensus, context.transport
        self._store, self.links = store, LinkWatch(context)
        self.silence_s = limits.CHUNK_SILENCE_S_MAX
        self._usual = Lateness(asyncio.get_running_loop().time)  # how long the first of the members took lately
        # member → until when others take its place, because it was silent or because it was full
        self._late_until_s: dict[str, float] = {}
        self._full_until_s: dict[str, float] = {}
        self._under_way = Counter[str]()  # member → requests that it has not answered
        self._silent_since_s: dict[str, float] = {}
        self._answer_s = 0.0  # when any of the members answered last

    def __repr__(self) -> str:
        return f"<Fitness, late: {sorted(self._late_until_s)}, full: {sorted(self._full_until_s)}>"

    def unfit(self) -> set[str]:
        """Return the members that should get no new chunks now."""
        now_s = asyncio.get_running_loop().time()
        full = {member for member, until_s in self._full_until_s.items() if until_s > now_s}
        if self._store.full:
            full.add(self._me)
        return full | self.late()

    def late(self) -> set[str]:
        """Return the members from which no answer is to be expected soon."""
        now_s = asyncio.get_running_loop().time()
        for member in self._silent_since_s:
            since_s = self._heard_s(member)
            patience_s = self.silence_s * (1 if self._answer_s > since_s else limits.LATE_WAITS_MAX)
            patience_s += limits.GROUP_S_MAX  # for which it may have waited for more chunks
            if now_s - since_s >= patience_s + limits.LATE_TIMES * self._usual.lately_s():
                self.note_late(member)
        late = {member for member, until_s in self._late_until_s.items() if until_s > now_s} | self.links.outpaced()
        others = (one.id for one in self._consensus.configuration.members if one.id != self._me)
        return late.union(member for member in others if not self._transport.connected(member))

    def is_silent(self, member: str) -> bool:
        """Return True if a member was asked for something, and has shown no progress for a second."""
        now_s = asyncio.get_running_loop().time()
        return member in self._silent_since_s and now_s - self._heard_s(member) >= self.silence_s

    def _heard_s(self, member: str) -> float:
        return max(self._silent_since_s[member], self.links.moved_s([member]))

    def note_first(self, took_s: float) -> None:
        """Note how long the first of the members took that were sent the same chunk."""
        self._usual.note(took_s)

    def note_awaited(self, member: str) -> None:
        """Note that a file waited for a copy on a member for ``silence_s``. That counts unless all are slow, or its
        link is: links are compared with each other."""
        if limits.LATE_TIMES * self._usual.lately_s() < self.silence_s and not self.links.is_slow(member):
            self.note_late(member)

    def note_late(self, member: str) -> None:
        """Note that others waited for a member."""
        self._late_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    def note_full(self, member: str) -> None:
        """Note that a member had no room."""
        self._full_until_s[member] = asyncio.get_running_loop().time() + limits.CHUNK_PASSED_OVER_S

    @contextmanager
    def asked(self, member: str) -> Iterator[None]:
        """For ``with`` blocks that wait for a member's answer."""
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
