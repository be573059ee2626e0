"""How a server notices that it is overloaded, so that it does nothing twice, and nothing that would be too late."""

from __future__ import annotations

import math
from collections.abc import Callable

from raftfs.limits import BACKLOG_S_MIN, LATE_HALF_S, LATE_S_MIN, LATE_TIMES, LATE_WAITS_MAX


class Lateness:
    """The longest delay that was noted lately. It counts half as much after each ``LATE_HALF_S``, and delays below
    ``LATE_S_MIN`` do not count, so a calm machine waits as long as it is configured to. ``clock``: monotonic
    seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._longest_s, self._noted_s = 0.0, 0.0  # the delay, and when it was noted

    def __repr__(self) -> str:
        return f"<Lateness of {self.lately_s():.3f} s>"

    def note(self, late_s: float) -> None:
        """Note by how much something came later than it should."""
        if late_s >= LATE_S_MIN and late_s > self.lately_s():
            self._longest_s, self._noted_s = late_s, self._clock()

    def lately_s(self) -> float:
        if self._longest_s:
            left_s = self._longest_s * math.pow(0.5, ((self._clock() - self._noted_s) / LATE_HALF_S))
            if left_s >= LATE_S_MIN:
                return left_s
            self._longest_s = 0.0
        return 0.0

    def allow(self, wait_s: float) -> float:
        """Return how long to wait now for what is given ``wait_s`` on a calm machine: at most ``LATE_WAITS_MAX`` times
        as long."""
        return min(wait_s + LATE_TIMES * self.lately_s(), LATE_WAITS_MAX * wait_s) if self._longest_s else wait_s


class Backlog:
    """Tells by the last wait in a queue if a new request would have to wait for too long. All times are in seconds, by
    one monotonic clock."""

    def __init__(self) -> None:
        self._waited_s, self._noted_s = 0.0, 0.0

    def __repr__(self) -> str:
        return f"<Backlog of {self._waited_s:.3f} s>"

    def note(self, since_s: float, now_s: float) -> None:
        """Note that the wait of a request that came at ``since_s`` is over."""
        self._waited_s, self._noted_s = now_s - since_s, now_s

    def is_too_long(self, timeout_s: float, now_s: float) -> bool:
        """Return True if the wait would take more than half of ``timeout_s``: the queue may have grown meanwhile. A
        queue that has not moved lately says nothing about the next wait."""
        longest_s = max(timeout_s / 2, BACKLOG_S_MIN)
        return self._waited_s > longest_s and now_s - self._noted_s < BACKLOG_S_MIN
