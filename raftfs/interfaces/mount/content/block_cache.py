"""The read cache: blocks of open files, under one memory limit for all files."""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from typing import Any, ClassVar, Final, TypeAlias

from raftfs import limits

BLOCK_BYTES: Final = 4 * 1024 * 1024  # the chunk size
_EVICTION_IDLE_S: Final = 2.0  # a block that was used more recently is not evicted for another file

FetchBlock: TypeAlias = Callable[[int], Coroutine[Any, Any, memoryview]]


class CachedBlock:
    """A block that is cached or being fetched. ``readers`` counts the reads that wait for it."""

    __slots__ = ("readers", "task", "used_s")

    def __init__(self, task: asyncio.Task[memoryview]) -> None:
        self.task, self.readers, self.used_s = task, 0, 0.0
        task.add_done_callback(has_fetch_failed)

    async def wait_for_data(self) -> memoryview:
        self.readers += 1
        try:
            return await asyncio.shield(self.task)
        finally:
            self.readers -= 1


class BlockCache:
    """The cached blocks of one file version. Block N starts at offset N * BLOCK_BYTES.

    The caches of cachetools always evict. This one declines a new block instead if the oldest is still in use.
    """

    blocks_max: ClassVar[int] = limits.MOUNT_BUFFER_BYTES_DEFAULT // BLOCK_BYTES
    """For all files of the process together."""

    _all_blocks: ClassVar[OrderedDict[CachedBlock, tuple[BlockCache, int]]] = OrderedDict()
    """The blocks of all files, least recently used first, each with its cache and block number."""

    def __init__(self) -> None:
        self._own_blocks: OrderedDict[int, CachedBlock] = OrderedDict()  # least recently used first

    def __len__(self) -> int:
        return len(self._own_blocks)

    def __contains__(self, number: int) -> bool:
        return number in self._own_blocks

    @classmethod
    def free_slots(cls) -> int:
        return cls.blocks_max - len(cls._all_blocks)

    def data(self, number: int) -> memoryview | None:
        """Return a block's data if it has arrived."""
        block = self._own_blocks.get(number)
        return None if block is None or not block.task.done() or has_fetch_failed(block.task) else block.task.result()

    def get(self, number: int, fetch: FetchBlock, own_max: int) -> CachedBlock | None:
        """Return a block, and start fetching it if it is not cached. ``own_max``: the block limit for this file.

        Return None if the cache is full of blocks in use: evicting them would make all readers thrash.
        """
        if (block := self._own_blocks.get(number)) is not None and has_fetch_failed(block.task):
            self._evict(number)
            block = None
        if block is None:
            if not self._try_free_slot(own_max):
                return None
            block = self._own_blocks[number] = CachedBlock(asyncio.create_task(fetch(number)))
            self._all_blocks[block] = self, number
        block.used_s = time.monotonic()
        self._own_blocks.move_to_end(number)
        self._all_blocks.move_to_end(block)
        return block

    def _try_free_slot(self, own_max: int) -> bool:
        while len(self._own_blocks) >= own_max:
            number, block = next(iter(self._own_blocks.items()))
            if block.readers:
                return False
            self._evict(number)
        if len(self._all_blocks) >= self.blocks_max:
            block, (owner, number) = next(iter(self._all_blocks.items()))
            if block.readers or time.monotonic() < block.used_s + _EVICTION_IDLE_S:
                return False
            owner._evict(number)
        return True

    def _evict(self, number: int) -> None:
        """Remove a block from the cache, and cancel its fetch unless a read is waiting for it."""
        block = self._own_blocks.pop(number)
        del self._all_blocks[block]
        if not block.readers:
            block.task.cancel()

    def clear(self) -> None:
        for number in list(self._own_blocks):
            self._evict(number)


def has_fetch_failed(task: asyncio.Task[Any]) -> bool:
    """Return True if a fetch failed or was cancelled. As a done callback, this keeps asyncio from logging the error."""
    return task.done() and (task.cancelled() or task.exception() is not None)
