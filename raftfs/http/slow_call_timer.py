"""Calls in a lane (``raftfs.http.fast_path``) that wait for the answer of another server."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from raftfs import limits

if TYPE_CHECKING:
    from raftfs.http.fast_path import Call
    from raftfs.net.overload import Lateness


class WaitingCalls:
    """Has the general way look after a call if the other server is silent for ``SLOW_S``, or longer on a busy machine:
    ``lateness`` says how busy it is."""

    def __init__(self, lateness: Lateness) -> None:
        self._lateness = lateness
        self._sent: dict[Call, float] = {}  # call → when it was sent, by the clock of the event loop; the oldest first
        self._timer: asyncio.TimerHandle | None = None  # runs out when the oldest call is late

    def __repr__(self) -> str:
        return f"<WaitingCalls, {len(self._sent)}>"

    def __len__(self) -> int:
        return len(self._sent)

    def add(self, call: Call, sent_s: float) -> None:
        """Note that a call was sent just now."""
        self._sent[call] = sent_s
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(limits.SLOW_S, self._leave_silent)

    def discard(self, call: Call) -> None:
        """Note that a call was answered, has failed or was given up."""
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
