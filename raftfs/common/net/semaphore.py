"""A weighted semaphore, which bounds the bytes or requests that a server has in flight."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress

from raftfs.common.limit_waits import LimitWaits
from raftfs.common.workers import Budget, Gauge


class WeightedSemaphore:
    """A FIFO semaphore for bytes or any other countable resource: at most ``limit`` units are in use at once. A request
    for more than the limit gets the whole limit, so that it does not wait forever.

    With ``gauge``, the limit is a ``Budget`` for all workers of the server. A worker that holds nothing always gets one
    request, because only its own releases wake its waiters. With ``waits``, the time in the queue is measured.
    """

    def __init__(self, limit: int, gauge: Gauge | None = None, *, waits: LimitWaits | None = None) -> None:
        self._limit = limit
        self._measure_wait = nullcontext if waits is None else waits.measure
        self._budget = None if gauge is None else Budget(gauge, limit)
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()
        self.used = 0
        self.peak_used = 0

    @property
    def is_full(self) -> bool:
        return self.used == self._limit

    @property
    def is_unused(self) -> bool:
        return not self.used and (self._budget is None or not self._budget.is_used_by_other_workers)

    @property
    def free(self) -> int:
        limit = self._limit if self._budget is None else self._budget.limit
        return max(0, limit - self.used)

    def set_limit(self, limit: int) -> None:
        """Change the limit of a semaphore without a gauge. No single request may exceed the old or the new limit."""
        self._limit = limit
        self._wake_waiters()

    @asynccontextmanager
    async def hold(self, amount: int) -> AsyncIterator[None]:
        await self.acquire(amount)
        try:
            yield
        finally:
            self.release(amount)

    async def acquire(self, amount: int) -> None:
        if self.try_acquire(amount):
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((amount, waiter))
        try:
            with self._measure_wait():
                await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self.release(amount)  # it was granted just as the caller was cancelled
            else:
                with suppress(ValueError):  # a release after the cancellation already removed it
                    self._waiting.remove((amount, waiter))
                self._wake_waiters()
            raise

    def try_acquire(self, amount: int) -> bool:
        """Acquire the amount without waiting, if it is available and nobody is queued. Return True on success."""
        amount = min(amount, self._limit)
        if self._waiting or not self._fits(amount):
            return False
        self._record_acquired(amount)
        return True

    def release(self, amount: int) -> None:
        self._set_used(self.used - min(amount, self._limit))
        self._wake_waiters()

    def _fits(self, amount: int) -> bool:
        return not self.used or amount <= self.free

    def _set_used(self, used: int) -> None:
        self.used = used
        if self._budget is not None:
            self._budget.report(used)

    def _record_acquired(self, amount: int) -> None:
        self._set_used(self.used + amount)
        self.peak_used = max(self.peak_used, self.used)

    def _wake_waiters(self) -> None:
        while self._waiting:
            amount, waiter = self._waiting[0]
            amount = min(amount, self._limit)
            if not self._fits(amount):
                return
            self._waiting.popleft()
            if not waiter.done():
                self._record_acquired(amount)
                waiter.set_result(None)
