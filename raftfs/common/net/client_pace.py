"""Tells slow clients from fast ones. Only fast ones may keep a server waiting while they hold a shared resource."""

import asyncio
import math
from collections.abc import Callable
from typing import Final, Self

from raftfs.limits import FAST_CLIENT_BYTES, SLOW_CLIENT_S

STEADY_CLIENT_S: Final = 0.75  # a client's data is spilled only if FAST_CLIENT_BYTES take longer than this on average
STEADY_CLIENT_PAUSE_S_MAX: Final = 1.0  # or pauses for longer than this


class ClientPace:
    """The speed of one transfer. Enter it around every wait for the client, and ``record`` the bytes that moved.

    The client becomes slow once it has kept the server waiting for SLOW_CLIENT_S without moving FAST_CLIENT_BYTES, and
    fast whenever it moves them sooner. At first it is neither. Time that the server itself needs does not count.
    ``on_slow`` is called during the wait, so a client that has stopped altogether is noticed too.
    """

    def __init__(self, on_slow: Callable[[], None] | None = None) -> None:
        self.on_slow = on_slow
        self.is_slow = self.is_fast = False
        self.is_waiting = False
        self.transferred_bytes = 0
        self._loop = asyncio.get_running_loop()
        self._moved_bytes = 0  # in the current step
        self._waited_s = 0.0  # likewise
        self._expected_bytes = 0  # in the next wait
        self._since_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def __repr__(self) -> str:
        if self.is_slow:
            return "<ClientPace, slow>"
        return "<ClientPace, fast>" if self.is_fast else "<ClientPace, unknown>"

    def expecting(self, size: int) -> Self:
        """Allow the next wait enough time for ``size`` bytes, which may be several steps."""
        self._expected_bytes = size
        return self

    def __enter__(self) -> None:
        self.is_waiting = True
        self._since_s = self._loop.time()
        if not self.is_slow:
            self._timer = self._loop.call_later(max(self._left_s(), 0.0), self._become_slow)

    def __exit__(self, *_: object) -> None:
        self.is_waiting = False
        self._waited_s += self._loop.time() - self._since_s
        self._expected_bytes = 0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def record(self, size: int) -> None:
        self.transferred_bytes += size
        self._moved_bytes += size
        if self._moved_bytes < FAST_CLIENT_BYTES:
            return
        if self._waited_s < self._allowed_s(self._moved_bytes):
            self.is_slow = False
            self.is_fast = True
        self._moved_bytes = 0
        self._waited_s = 0.0

    def _left_s(self) -> float:
        return self._allowed_s(self._moved_bytes + self._expected_bytes) - self._waited_s

    def _allowed_s(self, size: int) -> float:
        return SLOW_CLIENT_S * max(1.0, size / FAST_CLIENT_BYTES)

    def _become_slow(self) -> None:
        self.is_slow = True
        self.is_fast = False
        if self.on_slow is not None:
            self.on_slow()


class AveragePace(ClientPace):
    """A more patient judgement, for decisions that are expensive to get wrong. Streams that share a link move in
    bursts, so this is a token bucket: every FAST_CLIENT_BYTES earn STEADY_CLIENT_S of waiting, and the client is slow
    once it has used that up. The whole transfer is a single step."""

    def __init__(self, on_slow: Callable[[], None]) -> None:
        super().__init__(on_slow)
        self._waited_s_max = STEADY_CLIENT_S

    def record(self, size: int) -> None:
        self.transferred_bytes += size
        left_s = max(self._left_s(), -STEADY_CLIENT_S) + _earned_s(size)
        # A client that has sent little gets no more time than from ``ClientPace``, because thousands may do so.
        left_s = min(left_s, SLOW_CLIENT_S + _earned_s(self.transferred_bytes), STEADY_CLIENT_PAUSE_S_MAX)
        self._waited_s_max = self._waited_s + left_s
        if left_s >= STEADY_CLIENT_PAUSE_S_MAX:
            self.is_slow = False
            self.is_fast = True

    @property
    def bytes_per_s(self) -> float:
        """The client's average rate while the server waited for it."""
        return self.transferred_bytes / self._waited_s if self._waited_s else math.inf

    def _left_s(self) -> float:
        return self._waited_s_max - self._waited_s


def _earned_s(size: int) -> float:
    return STEADY_CLIENT_S * size / FAST_CLIENT_BYTES
