"""Tracks how long this member's disk takes to make entries durable. Sans-IO."""

from __future__ import annotations

from collections import deque
from statistics import median
from typing import Final

_SAMPLES: Final = 5
_SAMPLE_INTERVAL_S: Final = 1.0  # or a burst of fast writes would outweigh seconds of slow ones
_FAST_WRITE_S: Final = 0.004  # less than any hard disk needs
_SLOW_WRITES_MAX: Final = 8  # in a row; on a busy node, the thread's wait for the GIL makes single writes look slow
_CONGESTED_WRITE_S: Final = 0.025


class WriteLatency:
    def __init__(self) -> None:
        self.write_count = 0
        self._slow_writes = _SLOW_WRITES_MAX  # since the last fast one
        self._samples_s = deque[float](maxlen=_SAMPLES)
        self._next_sample_s = float("-inf")

    def record(self, started_s: float, ended_s: float) -> None:
        elapsed_s = ended_s - started_s
        self.write_count += 1
        if elapsed_s <= _FAST_WRITE_S:
            self._slow_writes = 0
        elif elapsed_s <= _CONGESTED_WRITE_S:
            self._slow_writes += 1
        else:
            self._slow_writes = _SLOW_WRITES_MAX
        if ended_s >= self._next_sample_s:
            self._next_sample_s = ended_s + _SAMPLE_INTERVAL_S
            self._samples_s.append(elapsed_s)

    @property
    def is_fast(self) -> bool:
        """Whether the latest writes show a solid-state disk without a long queue."""
        return self._slow_writes < _SLOW_WRITES_MAX

    @property
    def median_s(self) -> float | None:
        """The median over the last few seconds in which the log was written; None if there were too few."""
        return median(self._samples_s) if len(self._samples_s) == _SAMPLES else None
