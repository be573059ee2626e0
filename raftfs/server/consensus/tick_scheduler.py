"""Schedules a member's ticks: after each loop iteration with events, and at deadlines. An idle node sleeps."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

_WAIT_S_MIN: Final = 0.001  # prevents a busy loop if a tick does not clear its deadline


class TickScheduler:
    """Calls ``tick`` on the running loop, once for all events of an iteration. If the events requested only ``work``, a
    cheap subset of a tick, that is called instead. ``clock`` returns seconds and runs at the rate of the loop's clock.
    ``on_late`` receives the seconds by which a timer fired late."""

    def __init__(
        self, turn: Callable[[], None], clock: Callable[[], float], work: Callable[[], None] = lambda: None,
        on_late: Callable[[float], None] = lambda _late_s: None,
    ) -> None:  # fmt: skip
        self._turn, self._work, self._clock, self._on_late = turn, work, clock, on_late
        self.is_asked = False
        """whether ``tick`` or ``work`` will be called at the end of this iteration"""
        self._needs_turn = False  # that call will be ``tick``
        self._stopped = False
        # Fires at ``_timer_due_s`` on ``clock``.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = float("inf")

    def request_turn(self) -> None:
        """Request a tick at the end of this iteration."""
        self._needs_turn = True
        self.request_work()

    def request_work(self) -> None:
        """Request ``work`` at the end of this iteration, unless a tick runs anyway."""
        if not self.is_asked:
            self.is_asked = True
            asyncio.get_running_loop().call_soon(self._run)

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
            self._timer = asyncio.get_running_loop().call_later(due_s - now_s, self._timer_fired)

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def _timer_fired(self) -> None:
        self._timer, self._needs_turn = None, True
        self._on_late(self._clock() - self._timer_due_s)
        self._run()

    def _run(self) -> None:
        whole, self.is_asked, self._needs_turn = self._needs_turn, False, False
        if not self._stopped:
            (self._turn if whole else self._work)()
