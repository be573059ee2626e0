"""How long work has waited at each limit of this process, for the metric ``raftfs_limit_wait_seconds_total``.

``docs/operations/troubleshooting.md`` lists the limits under the same names.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final


class LimitWaits:
    """The sum of all waits at one limit. Thread-safe.

    A wait counts while it lasts, so a limit that admits nobody still shows. The total therefore grows each second by
    the number of waiters.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._waiters = 0
        self._total_s = 0.0
        self._updated_s = 0.0

    @contextmanager
    def measure(self) -> Iterator[None]:
        """Count the ``with`` block as one wait. To keep the usual case cheap, enter it only if there is a wait."""
        self.add_waiters(1)
        try:
            yield
        finally:
            self.add_waiters(-1)

    def add_waiters(self, count: int) -> None:
        """Report a change of a queue's length, where no ``with`` block spans the wait."""
        with self._lock:
            self._advance()
            self._waiters += count

    def total_s(self) -> float:
        with self._lock:
            self._advance()
            return self._total_s

    def _advance(self) -> None:
        now_s = self._clock()
        self._total_s += self._waiters * (now_s - self._updated_s)
        self._updated_s = now_s


_by_limit: Final[dict[str, LimitWaits]] = {}


def waits_at(limit: str) -> LimitWaits:
    """Return the waits at the limit with this name. From then on, the metric has a series for it."""
    return _by_limit.setdefault(limit, LimitWaits())


def wait_totals_s() -> dict[str, float]:
    return {limit: waits.total_s() for limit, waits in _by_limit.copy().items()}
