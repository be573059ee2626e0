"""Tells sustained overload from a burst."""

from __future__ import annotations

from typing import Final

from raftfs.limits import (
    OVERLOAD_PERIOD_S,
    OVERLOAD_PERIODS,
    OVERLOAD_REQUESTS_MIN,
    OVERLOAD_STANDING_REQUESTS_MIN,
)

_GROWTH_FACTOR: Final = 1.05  # smaller changes are noise
_STANDING_FACTOR: Final = 0.98


class OverloadDetector:
    """Watches the *backlog* of one class: the requests that are queued or in progress.

    The backlog of a burst shrinks, and that of clients who wait for their responses stays the same. Under overload it
    grows period after period, or stays huge because the clients have run out of connections. The overload ends with
    the first period in which nothing is rejected.
    """

    def __init__(self) -> None:
        self.is_overloaded = False
        self._period_ends_s = 0.0
        self._backlog = 0  # at the start of the period
        self._rejections = 0  # in this period
        self._suspect_periods = 0  # consecutive ones

    def __repr__(self) -> str:
        return f"<OverloadDetector, {self._suspect_periods} suspect periods>"

    def start_period(self, backlog: int, now_s: float) -> None:
        self._period_ends_s = now_s + OVERLOAD_PERIOD_S
        self._backlog = backlog
        self._rejections = 0

    def record_rejection(self) -> None:
        self._rejections += 1

    def is_period_over(self, now_s: float) -> bool:
        return now_s >= self._period_ends_s

    def judge_period(self, backlog: int, now_s: float) -> None:
        """End a period, and start the next one."""
        has_grown = backlog > self._backlog * _GROWTH_FACTOR
        is_standing = backlog >= max(OVERLOAD_STANDING_REQUESTS_MIN, self._backlog * _STANDING_FACTOR)
        if self._rejections or has_grown or is_standing:
            self._suspect_periods += 1
        else:
            self._suspect_periods = 0
        is_sustained = self._suspect_periods >= OVERLOAD_PERIODS
        self.is_overloaded = is_sustained and (self.is_overloaded or backlog >= OVERLOAD_REQUESTS_MIN)
        self.start_period(backlog, now_s)

    def reset(self) -> None:
        self.is_overloaded = False
        self._suspect_periods = 0
