"""Adaptive timeouts and load shedding, so that an overloaded server avoids duplicate work and work that is too late."""

from __future__ import annotations

import math
from collections.abc import Callable

from raftfs.limits import BACKLOG_S_MIN, LATE_HALF_S, LATE_S_MIN, LATE_TIMES, LATE_WAITS_MAX


class Lateness:
    """Lengthens timeouts by the longest recent delay, which halves every ``LATE_HALF_S``. Delays below ``LATE_S_MIN``
    are ignored, so an idle machine uses its configured timeouts. ``clock`` returns monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._longest_s, self._noted_s = 0.0, 0.0  # the longest delay, and when it was recorded

    def __repr__(self) -> str:
        return f"<Lateness of {self.lately_s():.3f} s>"

    def note(self, late_s: float) -> None:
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
        """Return the timeout ``wait_s``, lengthened for the current load by a factor of at most ``LATE_WAITS_MAX``."""
        return min(wait_s + LATE_TIMES * self.lately_s(), LATE_WAITS_MAX * wait_s) if self._longest_s else wait_s


class Backlog:
    """Predicts from a queue's last wait whether a new request would wait too long. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._waited_s, self._noted_s = 0.0, 0.0

    def __repr__(self) -> str:
        return f"<Backlog of {self._waited_s:.3f} s>"

    def note(self, since_s: float, now_s: float) -> None:
        """Record that a request that was queued at ``since_s`` has left the queue."""
        self._waited_s, self._noted_s = now_s - since_s, now_s

    def is_too_long(self, timeout_s: float, now_s: float) -> bool:
        """Return True if the last wait exceeded half of ``timeout_s``; the margin allows for a growing queue. An old
        measurement is ignored, because it says nothing about the next wait."""
        longest_s = max(timeout_s / 2, BACKLOG_S_MIN)
        return self._waited_s > longest_s and now_s - self._noted_s < BACKLOG_S_MIN
