"""Schedules a member's ticks: after each loop iteration with events, and at deadlines. An idle node sleeps."""

import asyncio
from collections.abc import Callable
from typing import Final

from raftfs.common.contexts import fresh_context

_WAIT_S_MIN: Final = 0.001  # prevents a busy loop if a tick does not clear its deadline


class TickScheduler:
    """Calls ``tick`` on the running loop, once for all events of an iteration. If the events requested only ``work``, a
    cheap subset of a tick, that is called instead. ``clock`` returns seconds and runs at the rate of the loop's clock.
    ``on_late`` receives the seconds by which a timer fired late."""

    def __init__(
        self,
        tick: Callable[[], None],
        clock: Callable[[], float],
        work: Callable[[], None] = lambda: None,
        on_late: Callable[[float], None] = lambda _late_s: None,
    ) -> None:
        self._tick, self._work, self._clock, self._on_late = tick, work, clock, on_late
        self.is_scheduled = False
        """whether ``tick`` or ``work`` will be called at the end of this iteration"""
        self._needs_tick = False  # that call will be ``tick``
        self._stopped = False
        # Fires at ``_timer_due_s`` on ``clock``.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = float("inf")

    def request_tick(self) -> None:
        self._needs_tick = True
        self.request_partial_tick()

    def request_partial_tick(self) -> None:
        """Schedule ``work``, the cheap subset of a tick, for the end of this loop iteration, unless a tick will run."""
        if not self.is_scheduled:
            self.is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run, context=fresh_context())

    def schedule(self, due_s: float) -> None:
        """Schedule a tick for ``due_s`` at the latest. Every tick calls this, so one timer is enough."""
        now_s = self._clock()
        due_s = max(due_s, now_s + _WAIT_S_MIN)
        if self._timer is not None:
            if due_s >= self._timer_due_s:
                return
            self._timer.cancel()
        if not self._stopped:
            self._timer_due_s = due_s
            self._timer = asyncio.get_running_loop().call_later(
                due_s - now_s, self._timer_fired, context=fresh_context()
            )

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def _timer_fired(self) -> None:
        self._timer, self._needs_tick = None, True
        self._on_late(self._clock() - self._timer_due_s)
        self._run()

    def _run(self) -> None:
        needs_tick, self.is_scheduled, self._needs_tick = self._needs_tick, False, False
        if not self._stopped:
            (self._tick if needs_tick else self._work)()
