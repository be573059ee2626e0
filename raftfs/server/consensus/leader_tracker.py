"""Tracks the current leader and the time spent without one, and lets tasks wait for a new leader."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

log = logging.getLogger(__name__)

LEADERLESS_S_MAX: Final = 3.0  # after this long without a leader, reads and pending writes fail early
_AGAIN_S: Final = 0.01  # before a request is repeated to a leader that was not ready


class LeaderWatch:
    """Tracks ``leader``: this member if it leads, else the leader that it has recently heard from, else None."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._lost_s = clock()
        self._change = asyncio.Event()  # set and replaced on each change
        self.seen: str | None = None

    def note(self, leader: str | None, term: int) -> None:
        if leader == self.seen:
            return
        self.seen = leader
        if leader is None:
            self._lost_s = self._clock()
        change, self._change = self._change, asyncio.Event()
        change.set()
        log.info("term %d: %s", term, f"{leader} is the leader" if leader else "no leader")

    def leaderless_s(self) -> float:
        """Return the seconds since the last leader was lost; 0 while there is a leader."""
        return 0.0 if self.seen is not None else self._clock() - self._lost_s

    async def wait(self) -> None:
        """Wait briefly if there is a leader; otherwise until one is elected or ``LEADERLESS_S_MAX`` has passed."""
        if self.seen is not None:
            return await asyncio.sleep(_AGAIN_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(max(LEADERLESS_S_MAX - self.leaderless_s(), 0) + _AGAIN_S):
                await self._change.wait()
        return None

    async def successor(self, of: str, patience_s: float) -> None:
        """Wait until ``leader`` has been replaced, or has been gone for ``grace_s`` without a successor."""
        while True:
            await self._change.wait()
            if self.seen is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(patience_s):
                        await self._change.wait()
            if self.seen != of:
                return
