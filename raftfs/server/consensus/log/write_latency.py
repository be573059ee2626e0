"""Tracks how long this member's disk takes to make entries durable. Sans-IO."""

from collections import deque
from statistics import median
from typing import Final

_SAMPLES: Final = 5
_SAMPLE_INTERVAL_S: Final = 1.0  # or a burst of fast writes would outweigh seconds of slow ones
_FAST_WRITE_S: Final = 0.004  # less than any hard disk needs
_SLOW_WRITES_MAX: Final = 8  # in a row; on a busy node, the thread's wait for the GIL makes single writes look slow
_CONGESTED_WRITE_S: Final = 0.025
_ROTATION_S: Final = 0.008  # of a hard disk; solid-state disks and cloud volumes sync in less
_ROTATING_WRITES_MIN: Final = 16  # in a row, so that a checkpoint or a busy CPU is not mistaken for a hard disk


class WriteLatency:
    def __init__(self) -> None:
        self.write_count = 0
        self.latest_s = 0.0
        self._slow_writes = _SLOW_WRITES_MAX  # since the last fast one
        self._rotating_writes = _ROTATING_WRITES_MIN  # since the last one that took less than a rotation
        self._samples_s = deque[float](maxlen=_SAMPLES)
        self._next_sample_s = float("-inf")

    def record(self, started_s: float, ended_s: float) -> None:
        elapsed_s = ended_s - started_s
        self.write_count += 1
        self.latest_s = elapsed_s
        if elapsed_s <= _FAST_WRITE_S:
            self._slow_writes = 0
        elif elapsed_s <= _CONGESTED_WRITE_S:
            self._slow_writes += 1
        else:
            self._slow_writes = _SLOW_WRITES_MAX
        if elapsed_s < _ROTATION_S:
            self._rotating_writes = 0
        else:
            self._rotating_writes += 1
        if ended_s >= self._next_sample_s:
            self._next_sample_s = ended_s + _SAMPLE_INTERVAL_S
            self._samples_s.append(elapsed_s)

    @property
    def is_fast(self) -> bool:
        """Whether the latest writes show a solid-state disk without a long queue."""
        return self._slow_writes < _SLOW_WRITES_MAX

    @property
    def is_like_hard_disk(self) -> bool:
        """Whether none of the latest writes was faster than a hard disk can be."""
        return self._rotating_writes >= _ROTATING_WRITES_MIN

    @property
    def median_s(self) -> float | None:
        """The median over the last few seconds in which the log was written; None if there were too few."""
        return median(self._samples_s) if len(self._samples_s) == _SAMPLES else None
