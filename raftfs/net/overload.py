"""Adaptive timeouts and load shedding, so that an overloaded server avoids duplicate work and work that is too late."""

from __future__ import annotations

import math
from collections.abc import Callable

from raftfs.limits import BACKLOG_S_MIN, LATE_HALF_S, LATE_S_MIN, LATE_TIMES, LATE_WAITS_MAX


class AdaptiveTimeout:
    """Lengthens timeouts in proportion to the longest recently recorded delay, which halves every ``LATE_HALF_S``.
    Delays below ``LATE_S_MIN`` are ignored, so idle machines keep their timeouts. ``clock`` is monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._peak_s, self._recorded_s = 0.0, 0.0  # the longest delay, and when it was recorded

    def __repr__(self) -> str:
        return f"<AdaptiveTimeout of {self.recent_delay_s():.3f} s>"

    def record_delay(self, delay_s: float) -> None:
        if delay_s >= LATE_S_MIN and delay_s > self.recent_delay_s():
            self._peak_s, self._recorded_s = delay_s, self._clock()

    def recent_delay_s(self) -> float:
        if self._peak_s:
            decayed_s = self._peak_s * math.pow(0.5, ((self._clock() - self._recorded_s) / LATE_HALF_S))
            if decayed_s >= LATE_S_MIN:
                return decayed_s
            self._peak_s = 0.0
        return 0.0

    def load_adjusted_timeout_s(self, wait_s: float) -> float:
        """Return the timeout ``wait_s``, lengthened for the current load by a factor of at most ``LATE_WAITS_MAX``."""
        return min(wait_s + LATE_TIMES * self.recent_delay_s(), LATE_WAITS_MAX * wait_s) if self._peak_s else wait_s


class LoadShedder:
    """Predicts from a queue's last wait whether a new request would wait too long. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._waited_s, self._recorded_s = 0.0, 0.0

    def __repr__(self) -> str:
        return f"<LoadShedder of {self._waited_s:.3f} s>"

    def record_queue_wait(self, since_s: float, now_s: float) -> None:
        """Record that a request that was queued at ``since_s`` has left the queue."""
        self._waited_s, self._recorded_s = now_s - since_s, now_s

    def should_shed(self, timeout_s: float, now_s: float) -> bool:
        """Return True if a new request should be rejected because the last one was queued for over half of
        ``timeout_s``. The other half is a margin for a growing queue. An outdated measurement is ignored."""
        longest_s = max(timeout_s / 2, BACKLOG_S_MIN)
        return self._waited_s > longest_s and now_s - self._recorded_s < BACKLOG_S_MIN
