"""Adaptive timeouts, so that the clients of a busy server do not add to its load by repeating their requests."""

import math
from collections.abc import Callable
from typing import Final

from raftfs.limits import LATE_S_MIN, LATE_TIMES, LATE_WAITS_MAX

LATE_HALF_S: Final = 2.0  # after this time, a recorded delay counts half as much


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
