"""The leader as this member sees it, the time without one, and waiting for the next one."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

log = logging.getLogger(__name__)

LEADERLESS_S_MAX: Final = 3.0  # after so long without a leader, reads and open writes fail before their deadlines
_AGAIN_S: Final = 0.01  # pause before a leader that could not answer yet is asked again


class LeaderWatch:
    """Follows which member leads. ``seen`` is the leader that this member leads with or has heard lately, None if there
    is none. ``note`` updates it. ``clock``: monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._lost_s = clock()  # since when there is no leader, if there is none
        self._change = asyncio.Event()  # set, and replaced, when ``seen`` changes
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
        """Seconds since the last leader was lost; 0 while there is one."""
        return 0.0 if self.seen is not None else self._clock() - self._lost_s

    async def wait(self) -> None:
        """Wait until a request to the leader is worth another try: a moment if there is a leader, otherwise until there
        is one or ``LEADERLESS_S_MAX`` has passed without one."""
        if self.seen is not None:
            return await asyncio.sleep(_AGAIN_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(max(LEADERLESS_S_MAX - self.leaderless_s(), 0) + _AGAIN_S):
                await self._change.wait()
        return None

    async def successor(self, of: str, patience_s: float) -> None:
        """Wait until the leader ``of`` has been replaced, or has been gone for ``patience_s`` without a successor."""
        while True:
            await self._change.wait()
            if self.seen is None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(patience_s):
                        await self._change.wait()
            if self.seen != of:
                return
