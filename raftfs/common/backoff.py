"""Exponential backoff."""

import asyncio
from typing import Final

_EXPONENT_MAX: Final = 64  # avoids an overflow


class Backoff:
    """Delays that grow by ``factor`` from ``min_s`` to ``max_s``. With ``first_at_once``, a delay of 0 precedes them.
    ``delay_s`` is the next delay."""

    __slots__ = ("_factor", "_first_s", "_max_s", "_min_s", "_until_s", "delay_s")

    def __init__(self, min_s: float, max_s: float, *, factor: float = 2.0, first_at_once: bool = False) -> None:
        self._min_s = min_s
        self._max_s = max_s
        self._factor = factor
        self._first_s = 0.0 if first_at_once else min_s
        self.reset()

    def reset(self) -> None:
        self.delay_s = self._first_s
        self._until_s = 0.0

    def advance(self) -> float:
        """Return the next delay, and lengthen the one after it."""
        delay_s = self.delay_s
        self.delay_s = min(max(self._factor * delay_s, self._min_s), self._max_s)
        return delay_s

    def delay_at(self, step: int) -> float:
        """Return the delay after ``min_s`` has grown ``step`` times, for callers that count their failures anyway."""
        return min(self._min_s * self._factor ** min(step, _EXPONENT_MAX), self._max_s)

    async def sleep(self) -> None:
        await asyncio.sleep(self.advance())

    def start(self) -> None:
        """Begin the next delay without waiting for it. ``is_active`` is true until it ends."""
        self._until_s = asyncio.get_running_loop().time() + self.advance()

    @property
    def is_active(self) -> bool:
        return self._until_s > 0.0 and self._until_s > asyncio.get_running_loop().time()
