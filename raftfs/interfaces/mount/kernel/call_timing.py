"""Estimates how long ago the system call of a request may have used the kernel's cache.

The kernel needs only a moment between two steps of a call. But the call also waits for the mount, for as long as an
election or a slow network delays a response, or as the mount process gets no CPU time. Those waits are added.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextvars import ContextVar
from operator import attrgetter
from typing import Final, NamedTuple

from cachetools import FIFOCache

LOOKUP_TO_USE_S: Final = 1.0
"""The longest time from a path lookup to the request that uses it, and from ESTALE to the retry, apart from waits for
the mount."""
THREADS_MAX: Final = 1024
"""For how many threads the mount keeps records between their requests."""
_WAIT_S_MIN: Final = 0.02  # ``LOOKUP_TO_USE_S`` has room for shorter waits
_WAITS_MAX: Final = 16  # per thread; otherwise a series of calls to a slow store would count as one endless call

_call_start_s: Final = ContextVar[float]("call_start_s")


class _Wait(NamedTuple):
    start_s: float
    end_s: float


def earliest_call_start_s() -> float:
    """Return the earliest time at which the call of the request that is being handled may have started."""
    return _call_start_s.get(asyncio.get_running_loop().time() - LOOKUP_TO_USE_S)


class CallTimer:
    """Records the waits of callers. All times are event loop times."""

    def __init__(self) -> None:
        self._waits = FIFOCache[int, deque[_Wait]](THREADS_MAX)  # by thread
        self._stalls: deque[_Wait] = deque(maxlen=_WAITS_MAX)  # of the event loop; every caller may have waited
        self._wakeup_due_s = float("inf")
        self._last_wait_end_s = float("-inf")  # of any wait or stall

    def begin_request(self, thread: int, now_s: float) -> None:
        """Set ``earliest_call_start_s`` for a request that has just been read, and for the task that continues it."""
        start_s = now_s - LOOKUP_TO_USE_S
        is_overdue = now_s > self._wakeup_due_s  # this request may be the first thing to run after a stall
        if is_overdue or self._last_wait_end_s > start_s:
            waits = [*self._waits.get(thread, ()), *self._stalls]
            if is_overdue:
                waits.append(_Wait(self._wakeup_due_s, now_s))
            start_s = _subtract_running_time(now_s, waits)
        _call_start_s.set(start_s)

    def note_wait(self, thread: int, arrived_s: float, replied_s: float) -> None:
        """Record a request after which the thread's call may continue."""
        if replied_s - arrived_s < _WAIT_S_MIN:
            return
        waits = self._waits.pop(thread, None) or deque(maxlen=_WAITS_MAX)
        waits.append(_Wait(arrived_s, replied_s))
        self._waits[thread] = waits
        self._last_wait_end_s = replied_s

    async def sleep_and_detect_stall(self, duration_s: float) -> None:
        """Call this in a loop, with a fraction of ``LOOKUP_TO_USE_S``. A late wakeup shows that no request was read."""
        loop = asyncio.get_running_loop()
        self._wakeup_due_s = loop.time() + duration_s
        await asyncio.sleep(duration_s)
        now_s = loop.time()
        if now_s - self._wakeup_due_s >= _WAIT_S_MIN:
            self._stalls.append(_Wait(self._wakeup_due_s, now_s))
            self._last_wait_end_s = now_s


def _subtract_running_time(now_s: float, waits: Sequence[_Wait]) -> float:
    """Go back from ``now_s`` until ``LOOKUP_TO_USE_S`` has passed outside of the waits, which may overlap."""
    position_s = now_s
    left_s = LOOKUP_TO_USE_S
    for wait in sorted(waits, key=attrgetter("end_s"), reverse=True):
        running_s = max(0.0, position_s - wait.end_s)
        if running_s >= left_s:
            break
        left_s -= running_s
        position_s = min(position_s, wait.start_s)
    return position_s - left_s
