"""Tracks the current leader and the time spent without one, and lets tasks wait for a new leader."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

log = logging.getLogger(__name__)

LEADERLESS_S_MAX: Final = 3.0  # after this long without a leader, reads and pending writes fail early
_RETRY_DELAY_S: Final = 0.01  # before a request is repeated to a leader that was not ready


class LeaderTracker:
    """Tracks ``leader``: this member if it leads, else the leader that it has recently heard from, else None."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._leaderless_since_s = clock()
        self._leader_changed = asyncio.Event()  # set and replaced on each change
        self.leader: str | None = None

    def update(self, leader: str | None, term: int) -> None:
        if leader == self.leader:
            return
        self.leader = leader
        if leader is None:
            self._leaderless_since_s = self._clock()
        change, self._leader_changed = self._leader_changed, asyncio.Event()
        change.set()
        log.info("term %d: %s", term, f"{leader} is the leader" if leader else "no leader")

    def leaderless_s(self) -> float:
        """Return the seconds since the last leader was lost; 0 while there is a leader."""
        return 0.0 if self.leader is not None else self._clock() - self._leaderless_since_s

    async def wait_before_retry(self) -> None:
        """Wait briefly if there is a leader; otherwise until one is elected or ``LEADERLESS_S_MAX`` has passed."""
        if self.leader is not None:
            return await asyncio.sleep(_RETRY_DELAY_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(max(LEADERLESS_S_MAX - self.leaderless_s(), 0) + _RETRY_DELAY_S):
                await self._leader_changed.wait()
        return None

    async def wait_for_leader_change(self, leader: str, grace_s: float) -> None:
        """Wait until ``leader`` has been replaced, or has been gone for ``grace_s`` without a successor."""
        while True:
            await self._leader_changed.wait()
            if self.leader is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(grace_s):
                        await self._leader_changed.wait()
            if self.leader != leader:
                return
