"""Makes uploads queue for memory, without letting slow clients block the others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftfs.limits import UPLOAD_QUEUE_STALL_S
from raftfs.net.semaphore import WeightedSemaphore
from raftfs.net.stall_timeout import stall_timeout


class MemoryBudget:
    """A number of bytes for which requests wait in FIFO order, but only while the queue advances."""

    def __init__(self, bytes_max: int, stall_s: float = UPLOAD_QUEUE_STALL_S) -> None:
        self._semaphore, self._bytes_max, self._stall_s = WeightedSemaphore(bytes_max), bytes_max, stall_s
        self._granted_s = 0.0  # event loop time of the last reservation

    @property
    def free_bytes(self) -> int:
        return self._bytes_max - self._semaphore.used

    @asynccontextmanager
    async def try_reserve(self, size: int) -> AsyncIterator[bool]:
        """Reserve ``size`` bytes for the block and yield True, or yield False if nobody got any for ``stall_s``."""
        if not (self._semaphore.try_acquire(size) or await self._try_wait(size)):
            yield False
            return
        self._granted_s = asyncio.get_running_loop().time()
        try:
            yield True
        finally:
            self._semaphore.release(size)

    async def _try_wait(self, size: int) -> bool:
        if asyncio.get_running_loop().time() - self._granted_s > self._stall_s:
            return False
        try:
            async with stall_timeout(self._stall_s, lambda: self._granted_s):
                await self._semaphore.acquire(size)
        except TimeoutError:
            return False
        return True
