"""Slows processes down by stopping them for most of the time."""

import multiprocessing
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from multiprocessing.synchronize import Event
from typing import Final

from bench.run import verify

_PERIOD_S: Final = 0.05  # far below the timeouts of elections


@contextmanager
def throttled(pids: Sequence[int], share: float) -> Iterator[None]:
    """Let the processes run for only ``share`` of the time. A process of its own keeps the rhythm under any load."""
    context = multiprocessing.get_context("spawn")
    should_stop = context.Event()
    process = context.Process(target=_alternate, args=(pids, share, should_stop), daemon=True)
    process.start()
    try:
        yield
    finally:
        should_stop.set()
        process.join()
    verify(process.exitcode == 0, f"the throttling process ended with status {process.exitcode}")


def _alternate(pids: Sequence[int], share: float, should_stop: Event) -> None:
    while not should_stop.is_set():
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            time.sleep(_PERIOD_S * (1 - share))
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        time.sleep(_PERIOD_S * share)
