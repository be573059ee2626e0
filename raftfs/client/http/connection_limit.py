"""Limits a client's concurrent connections, and serves waiting calls in FIFO order.

Calls do not wait in aiohttp's pool, where new calls can overtake them and the wait would count as server inactivity.
"""

import asyncio
import math
from collections import deque
from contextlib import nullcontext

from raftfs.client.http.retry import CallDeadline
from raftfs.errors import DeadlineExceeded
lazy from raftfs.common.limit_waits import LimitWaits


class NoFreeConnection(DeadlineExceeded):
    """The deadline passed while the call was waiting for a connection, so this attempt sent nothing."""


class ConnectionLimiter:
    """A FIFO semaphore for connections, bound to one event loop. With ``waits``, the time in the queue is measured."""

    def __init__(self, permits: int, waits: LimitWaits | None = None) -> None:
        self._permits = self._free = permits
        self._measure_wait = nullcontext if waits is None else waits.measure
        self._waiters: deque[asyncio.Future[None]] = deque()
        self.last_activity_s = -math.inf

    @property
    def is_exhausted(self) -> bool:
        return not self._free

    async def acquire(self, deadline: CallDeadline) -> None:
        """Wait for a permit and hold it until ``release``. Raises NoFreeConnection."""
        if self._free:
            self._free -= 1
            return
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        waiter: asyncio.Future[None] = loop.create_future()
        self._waiters.append(waiter)
        try:
            while (
                left_s := deadline.connection_wait_deadline_s(self.last_activity_s) - loop.time()
            ) > 0 and not waiter.done():
                with self._measure_wait():
                    await asyncio.wait([waiter], timeout=left_s)
            if left_s <= 0:
                raise NoFreeConnection(
                    f"timed out waiting for a free connection: all {self._permits} connections of this client were "
                    "in use by other calls"
                )
        except BaseException:
            if waiter.done():
                self.release()
            else:
                self._waiters.remove(waiter)
            raise
        deadline.exclude_time(loop.time() - started_s)

    def release(self) -> None:
        if self._waiters:
            self._waiters.popleft().set_result(None)
        else:
            self._free += 1
