"""Limits a client's concurrent connections, and serves waiting calls in FIFO order.

Calls do not wait in aiohttp's pool, where new calls can overtake them and the wait would count as server inactivity.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque

from raftfs.client.http.retry import Budget
from raftfs.errors import DeadlineExceeded


class NoFreeConnection(DeadlineExceeded):
    """The deadline passed while the call was waiting for a connection, so this attempt sent nothing."""


class ConnectionSlots:
    """A FIFO semaphore for connections, bound to one event loop."""

    def __init__(self, places: int) -> None:
        self._places = self._free = places
        self._waiting: deque[asyncio.Future[None]] = deque()
        self.moved_s = -math.inf

    @property
    def all_taken(self) -> bool:
        return not self._free

    async def acquire(self, budget: Budget) -> None:
        """Wait for a permit and hold it until ``release``. Raises NoFreeConnection."""
        if self._free:
            self._free -= 1
            return
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        turn: asyncio.Future[None] = loop.create_future()
        self._waiting.append(turn)
        try:
            while (left_s := budget.waits_until_s(self.moved_s) - loop.time()) > 0 and not turn.done():
                await asyncio.wait([turn], timeout=left_s)
            if left_s <= 0:
                raise NoFreeConnection(
                    f"timed out waiting for a free connection: all {self._places} connections of this client were "
                    "in use by other calls"
                )
        except BaseException:
            if turn.done():
                self.release()
            else:
                self._waiting.remove(turn)
            raise
        budget.waited(loop.time() - began_s)

    def release(self) -> None:
        """Return a permit, handing it to the call that has waited longest."""
        if self._waiting:
            self._waiting.popleft().set_result(None)
        else:
            self._free += 1
