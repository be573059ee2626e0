"""One shared timer for all fast-path calls that are waiting for another server."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from raftfs import limits

if TYPE_CHECKING:
    from raftfs.http.fast_path import Call
    from raftfs.net.overload import Lateness


class WaitingCalls:
    """Moves a call to the slow path if the other server is silent for ``SLOW_S``, or for longer under load."""

    def __init__(self, lateness: Lateness) -> None:
        self._lateness = lateness
        self._sent: dict[Call, float] = {}  # in event loop time, oldest first
        self._timer: asyncio.TimerHandle | None = None  # fires when the oldest call is overdue

    def __repr__(self) -> str:
        return f"<WaitingCalls, {len(self._sent)}>"

    def __len__(self) -> int:
        return len(self._sent)

    def add(self, call: Call, sent_s: float) -> None:
        """Start timing a call that has just been sent."""
        self._sent[call] = sent_s
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(limits.SLOW_S, self._leave_silent)

    def discard(self, call: Call) -> None:
        """Stop timing a call that has completed, failed or been abandoned."""
        self._sent.pop(call, None)

    def _leave_silent(self) -> None:
        loop, self._timer = asyncio.get_running_loop(), None
        slow_s = self._lateness.allow(limits.SLOW_S)
        for call, sent_s in list(self._sent.items()):
            if sent_s + slow_s > loop.time():
                self._timer = loop.call_at(sent_s + slow_s, self._leave_silent)
                break
            del self._sent[call]
            call.leave()
