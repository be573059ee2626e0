"""The read cache: blocks of open files, with one memory limit for all of them."""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from typing import Any, ClassVar, Final

BLOCK_BYTES: Final = 4 * 1024 * 1024  # the length of a chunk
BLOCKS_MAX: Final = 64  # in the read cache, for all files together
_IDLE_S: Final = 2.0  # a block that was used more recently is not evicted for another file


class Block:
    """A block that is cached or being fetched. ``readers``: the reads that wait for it."""

    __slots__ = ("readers", "task", "used_s")

    def __init__(self, task: asyncio.Task[bytes]) -> None:
        self.task, self.readers, self.used_s = task, 0, 0.0
        task.add_done_callback(has_failed)

    async def data(self) -> bytes:
        self.readers += 1
        try:
            return await asyncio.shield(self.task)
        finally:
            self.readers -= 1


class Blocks:
    """The cached blocks of one version of a file. Block N has the bytes from N * BLOCK_BYTES on."""

    _all: ClassVar[OrderedDict[Block, tuple[Blocks, int]]] = OrderedDict()
    """The blocks of all files, least recently used first, each with its file and number."""

    def __init__(self) -> None:
        self._own: OrderedDict[int, Block] = OrderedDict()  # least recently used first

    def __len__(self) -> int:
        return len(self._own)

    def __contains__(self, number: int) -> bool:
        return number in self._own

    def get(self, number: int, fetch: Callable[[int], Coroutine[Any, Any, bytes]], own_max: int) -> Block | None:
        """Return a block, and start to fetch it if it is not cached. ``own_max``: the limit for this file.

        Returns None if the cache is full of blocks that are in use. Evicting these would make all readers fetch the
        same blocks again and again."""
        if (block := self._own.get(number)) is not None and has_failed(block.task):
            self._evict(number)
            block = None
        if block is None:
            if not self._make_room(own_max):
                return None
            block = self._own[number] = Block(asyncio.create_task(fetch(number)))
            self._all[block] = self, number
        block.used_s = time.monotonic()
        self._own.move_to_end(number)
        self._all.move_to_end(block)
        return block

    def _make_room(self, own_max: int) -> bool:
        if len(self._own) >= own_max:
            number, block = next(iter(self._own.items()))
            if block.readers:
                return False
            self._evict(number)
        if len(self._all) >= BLOCKS_MAX:
            block, (owner, number) = next(iter(self._all.items()))
            if block.readers or time.monotonic() < block.used_s + _IDLE_S:
                return False
            owner._evict(number)
        return True

    def _evict(self, number: int) -> None:
        """Remove a block from the cache, and stop fetching it unless a read waits for it."""
        block = self._own.pop(number)
        del self._all[block]
        if not block.readers:
            block.task.cancel()

    def clear(self) -> None:
        for number in list(self._own):
            self._evict(number)


def has_failed(fetching: asyncio.Task[bytes]) -> bool:
    """Return True if a task ended without its data. As a callback, it also marks the error as retrieved, which asyncio
    would log otherwise."""
    return fetching.done() and (fetching.cancelled() or fetching.exception() is not None)
