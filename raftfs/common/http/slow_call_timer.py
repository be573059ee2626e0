"""One shared timer for all fast-path calls that are waiting for another server."""

import asyncio

from raftfs import limits
from raftfs.common.contexts import fresh_context
lazy from raftfs.common.http.fast_path import FastPathCall
lazy from raftfs.common.net.overload import AdaptiveTimeout


class SlowCallTimer:
    """Moves a fast-path call to the slow path if its upstream server is silent for ``SLOW_S`` (longer under load)."""

    def __init__(self, timeout: AdaptiveTimeout) -> None:
        self._timeout = timeout
        self._sent_s: dict[FastPathCall, float] = {}  # in event loop time, oldest first
        self._timer: asyncio.TimerHandle | None = None  # fires when the oldest call is overdue

    def __repr__(self) -> str:
        return f"<SlowCallTimer, {len(self._sent_s)}>"

    def __len__(self) -> int:
        return len(self._sent_s)

    def add(self, call: FastPathCall, sent_s: float) -> None:
        self._sent_s[call] = sent_s
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(
                limits.SLOW_S, self._fall_back_overdue_calls, context=fresh_context()
            )

    def discard(self, call: FastPathCall) -> None:
        self._sent_s.pop(call, None)

    def _fall_back_overdue_calls(self) -> None:
        loop, self._timer = asyncio.get_running_loop(), None
        slow_s = self._timeout.load_adjusted_timeout_s(limits.SLOW_S)
        for call, sent_s in list(self._sent_s.items()):
            if sent_s + slow_s > loop.time():
                self._timer = loop.call_at(sent_s + slow_s, self._fall_back_overdue_calls, context=fresh_context())
                break
            del self._sent_s[call]
            call.fall_back_to_slow_path()
