"""Chooses the route of a large chunk from what the leader has seen of its members. No I/O, no clock.

A route is a chain, so that no member sends the chunk more than once. The fastest member comes first, and one that has
delayed others comes last, where nobody waits for it. A *hop* is the link between two neighbors in a chain.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

_RATE_MAX: Final = 125e6  # above 1 Gbit/s, the rate of one chunk reflects CPU scheduling rather than the link
_DELAYER_WEIGHT: Final = 0.5
_UPLOADER_WEIGHT: Final = 0.6
_BACKLOG_CHUNKS_MAX: Final = 4  # more than another member has
_CHUNKS_PER_MEASUREMENT: Final = 64
_OUTPACED_FACTOR: Final = 3
_HOP_MARGIN: Final = 0.7  # rates vary, and a hop that is about as fast as a direct transfer still relieves the leader
_SUSPENSION_S_MIN: Final = 30.0
_SUSPENSION_S_MAX: Final = 3600.0
_SUSPENSION_GROWTH: Final = 4


class _Suspension(NamedTuple):
    until_s: float = -math.inf
    duration_s: float = 0.0


class RoutePlanner:
    def __init__(self) -> None:
        self.backlog = Counter[str]()  # member → chunks that have arrived there, and wait for its disk
        self.silent: set[str] = set()  # members that stopped receiving, and have stored no large chunk since
        self._rates: dict[str, float] = {}  # member → bytes per second of the last transfer from the leader
        self._delayers: list[str] = []  # members that have delayed others, the latest first
        self._suspensions: dict[frozenset[str], _Suspension] = {}  # by hop
        self._chunks_since_measurement = 0

    def plan(
        self, members: Sequence[str], now_s: float, *, unfit: Collection[str] = (), uploaders: Collection[str] = ()
    ) -> list[list[str]]:
        """Return chains of at least two ``members``. The others get the chunk directly, which measures their links.
        ``unfit`` members pass nothing on. The links of ``uploaders`` already carry the upload to the leader."""
        waiting = [member for member in members if member in self._rates and member not in self.silent]
        lagging = [member for member in waiting if self.is_lagging(member, waiting)]
        for member in lagging:
            self.record_delay(member)
        last = {*unfit, *lagging}
        # Time does not clear a delayer, or it would delay writes again and again. Only a later delayer does.
        delayers = self._delayers[: len(self._rates) // 2]

        def rank(member: str) -> tuple[bool, float]:
            rate = self._rates[member]
            if member in delayers:
                rate *= _DELAYER_WEIGHT
            if member in uploaders:
                rate *= _UPLOADER_WEIGHT
            return member in last, -rate

        waiting.sort(key=rank)
        chains = []
        while waiting:
            chain = [waiting.pop(0)]
            while chain[-1] not in last:
                reachable = [member for member in waiting if not self.is_suspended(chain[-1], member, now_s)]
                if not reachable:
                    break
                waiting.remove(reachable[0])
                chain.append(reachable[0])
            if len(chain) > 1:
                chains.append(chain)
        return chains

    def choose_member_to_measure(self, outdated: Collection[str]) -> str | None:
        """Count a chunk. Now and then, return the member with the oldest of the ``outdated`` rates, to get the chunk
        directly. At the end of a chain, a link that has recovered would never be noticed."""
        self._chunks_since_measurement += 1
        if self._chunks_since_measurement >= _CHUNKS_PER_MEASUREMENT:
            for member in self._rates:
                if member in outdated:
                    self._chunks_since_measurement = 0
                    return member
        return None

    def record_rate(self, member: str, bytes_per_s: float) -> None:
        self._rates.pop(member, None)  # keeps them ordered by age
        self._rates[member] = min(bytes_per_s, _RATE_MAX)

    def record_delay(self, member: str) -> None:
        self._delayers = [member, *(other for other in self._delayers if other != member)]

    def is_lagging(self, member: str, others: Collection[str]) -> bool:
        """Return True if the member's disk is far behind that of one of the others."""
        return any(self.backlog[member] > self.backlog[other] + _BACKLOG_CHUNKS_MAX for other in others)

    def is_outpaced(self, member: str, other: str, busy_links: int) -> bool:
        """Return True if the leader reaches ``other`` much faster, even allowing for the transfers that share its
        own link."""
        return self._rates[member] * max(busy_links, 1) * _OUTPACED_FACTOR < self._rates[other]

    def hop_rate_min(self, member: str, chain: Collection[str]) -> float:
        """Return the rate below which a hop to the member is slower than sending to the whole chain directly."""
        share = max(self._rates[other] for other in chain) / len(chain)
        return _HOP_MARGIN * min(self._rates[member], share)

    def is_suspended(self, source: str, member: str, now_s: float) -> bool:
        return now_s < self._suspensions.get(frozenset((source, member)), _Suspension()).until_s

    def suspend(self, source: str, member: str, now_s: float) -> None:
        """Avoid a hop for a while, and for longer each time that it fails again."""
        hop = frozenset((source, member))
        previous = self._suspensions.get(hop, _Suspension())
        if now_s < previous.until_s:
            return
        duration_s = _SUSPENSION_S_MIN
        if now_s < previous.until_s + _SUSPENSION_S_MAX:
            duration_s = min(previous.duration_s * _SUSPENSION_GROWTH, _SUSPENSION_S_MAX)
        self._suspensions[hop] = _Suspension(now_s + duration_s, duration_s)
