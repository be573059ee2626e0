"""Schedules the turns of a member: one at the end of each iteration of the event loop in which something happened, and
one whenever a deadline is reached. An idle node sleeps until its next deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

_WAIT_S_MIN: Final = 0.001  # so that a deadline which a tick does not clear costs little


class TickScheduler:
    """Schedules the turns of a member. ``turn`` is called on the running loop, once for all events of an iteration that
    ask for it. ``work`` is a small part of a turn, called instead if no event asked for more. ``clock``: seconds, as
    fast as the loop's clock. ``on_late`` gets the seconds by which the turn of a deadline comes too late."""

    def __init__(
        self, turn: Callable[[], None], clock: Callable[[], float], work: Callable[[], None] = lambda: None,
        on_late: Callable[[float], None] = lambda _late_s: None,
    ) -> None:  # fmt: skip
        self._turn, self._work, self._clock, self._on_late = turn, work, clock, on_late
        self.is_asked = False
        """whether a call of ``turn`` or ``work`` is scheduled for the end of this iteration"""
        self._needs_turn = False  # that call will be ``turn``
        self._stopped = False
        # Schedules the next call, at the time ``_timer_due_s`` of ``clock``; None without one.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = float("inf")

    def request_turn(self) -> None:
        """Ask for a turn at the end of this iteration."""
        self._needs_turn = True
        self.request_work()

    def request_work(self) -> None:
        """Ask for ``work`` at the end of this iteration, if no turn comes anyway."""
        if not self.is_asked:
            self.is_asked = True
            asyncio.get_running_loop().call_soon(self._run)

    def schedule(self, due_s: float) -> None:
        """Schedule a turn for the time ``due_s`` at the latest. Every turn calls this again, so only the earliest
        deadline has a timer."""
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
