"""Lets other threads pause while the state machine works, because every request waits for that thread."""

import math
import threading
from collections.abc import Callable
from typing import Final

_PAUSE_S_MAX: Final = 1.5
_RUN_TIME_PER_PAUSE: Final = 0.5  # so a thread gets a third of the time even if the writer is never idle


class WriterActivity:
    """The writer enters this for each step of its work."""

    def __init__(self) -> None:
        self.idle = threading.Event()
        self.idle.set()

    def __enter__(self) -> None:
        self.idle.clear()

    def __exit__(self, *_: object) -> None:
        self.idle.set()


class LowPriorityWork:
    """The work of one thread that competes with the writer for the disk and the GIL."""

    def __init__(self, writer: WriterActivity, clock: Callable[[], float]) -> None:
        self._writer = writer
        self._clock = clock
        self._next_pause_s = -math.inf

    def yield_to_writer(self) -> None:
        started_s = self._clock()
        if self._writer.idle.is_set() or started_s < self._next_pause_s:
            return
        self._writer.idle.wait(_PAUSE_S_MAX)
        ended_s = self._clock()
        self._next_pause_s = ended_s + _RUN_TIME_PER_PAUSE * (ended_s - started_s)
