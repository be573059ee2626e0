"""Estimates how long the requests of a class will wait, and whether that wait is rising."""

import math
from bisect import bisect_right
from collections import deque
from operator import attrgetter
from typing import Final, NamedTuple

from raftfs.limits import ADMISSION_CHECK_S

_RATE_SPAN_S: Final = 10.0  # long enough that a brief stall does not look like a slow cluster
_TREND_SPAN_S: Final = 2.0
_LONG_TREND_SPAN_S: Final = 8.0
_BURST_ARRIVAL_S: Final = 1.0  # the start of a queue is no part of the long trend
_NOISE_SHARE: Final = 0.05  # of the backlog
_FALLING_SHARE: Final = 0.75
_DRAIN_SPAN_S_MIN: Final = 0.25
_DRAIN_SPAN_COMPLETIONS: Final = 1.5  # rare requests need a longer span


class Sample(NamedTuple):
    """``backlog``: the requests that wait or are in progress. ``completed`` and ``dropped`` are running totals; the
    latter counts the requests that were rejected or abandoned while they waited."""

    at_s: float
    backlog: int
    completed: int
    dropped: int


class WaitEstimator:
    """Knows only the samples of the last seconds, and none of its earlier results."""

    def __init__(self, first: Sample) -> None:
        self._samples = deque([first], maxlen=round(_RATE_SPAN_S / ADMISSION_CHECK_S))
        self._completed_per_s = 0.0
        self.is_rising = False  # more requests arrive than complete
        self.has_risen = False  # the same, now or over a longer span, which bridges the gaps between rare requests
        self.is_surging = False  # more than twice as many arrive
        self.is_falling = False  # clearly fewer arrive than complete
        self.is_draining = False  # fewer than half as many, in the last moment

    def __repr__(self) -> str:
        return f"<WaitEstimator, {self._completed_per_s:.1f} completions per second>"

    @property
    def observed_s(self) -> float:
        return self._samples[-1].at_s - self._samples[0].at_s

    def expected_wait_s(self, count: int) -> float:
        """Return the time in which ``count`` requests will complete."""
        return count / self._completed_per_s if self._completed_per_s else math.inf

    def add(self, sample: Sample) -> None:
        self._samples.append(sample)
        if self.observed_s < _TREND_SPAN_S:
            return
        self._completed_per_s = (sample.completed - self._samples[0].completed) / self.observed_s

        arrived, completed = self._counts_in_last(_TREND_SPAN_S)
        self.is_rising = arrived - completed > sample.backlog * _NOISE_SHARE
        self.is_falling = arrived <= completed * _FALLING_SHARE
        is_twice_the_rate = self.expected_wait_s(arrived) > 2 * _TREND_SPAN_S

        arrived, completed = self._counts_in_last(min(_LONG_TREND_SPAN_S, self.observed_s - _BURST_ARRIVAL_S))
        self.has_risen = self.is_rising or arrived - completed > sample.backlog * _NOISE_SHARE
        self.is_surging = self.has_risen and is_twice_the_rate

        span_s = max(_DRAIN_SPAN_S_MIN, _DRAIN_SPAN_COMPLETIONS * self.expected_wait_s(1))
        arrived, completed = self._counts_in_last(span_s)
        # Neither a stall nor a batch that completes together means that the arrivals have ended.
        self.is_draining = arrived < completed / 2 and self.expected_wait_s(arrived) < span_s / 2

    def _counts_in_last(self, span_s: float) -> tuple[int, int]:
        """Return how many requests arrived, and how many completed."""
        end = self._samples[-1]
        position = bisect_right(self._samples, end.at_s - span_s, key=attrgetter("at_s"))
        start = self._samples[max(0, position - 1)]
        completed = end.completed - start.completed
        arrived = end.backlog - start.backlog + completed + end.dropped - start.dropped
        return arrived, completed
