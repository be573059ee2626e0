"""Fetches consecutive blocks of the read cache in one request, which takes much less CPU time than one request each."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import TypeAlias

from raftfs.interfaces.mount.content.block_cache import has_fetch_failed

ReadBlocks: TypeAlias = Callable[[int, int], AsyncGenerator[memoryview]]
"""Requests blocks, given the number of the first one and their count."""


async def fetch_single_block(read_blocks: ReadBlocks, number: int) -> memoryview:
    (block,) = [block async for block in read_blocks(number, 1)]
    return block


class BlockSpan:
    """One request for ``count`` blocks, starting at block ``first``."""

    def __init__(self, read_blocks: ReadBlocks, first: int, count: int) -> None:
        self._read_blocks = read_blocks
        self._unclaimed = {number: asyncio.Future[memoryview]() for number in range(first, first + count)}
        self._task = asyncio.create_task(self._receive(first, list(self._unclaimed.values())))
        self._task.add_done_callback(has_fetch_failed)

    async def _receive(self, first: int, futures: list[asyncio.Future[memoryview]]) -> None:
        async with aclosing(self._read_blocks(first, len(futures))) as blocks:
            async for block in blocks:
                futures.pop(0).set_result(block)

    async def fetch(self, number: int) -> memoryview:
        """Return a block as soon as it has arrived. If the span is cancelled before that, request it separately."""
        future = self._unclaimed.pop(number)
        await asyncio.wait((future, self._task), return_when=asyncio.FIRST_COMPLETED)
        if future.done():
            return future.result()
        if not self._task.cancelled():
            self._task.result()  # raises the request's error
        return await fetch_single_block(self._read_blocks, number)

    def cancel(self) -> None:
        """Call this if a block is evicted early, or the span would hold memory outside the cache's limit."""
        self._task.cancel()
