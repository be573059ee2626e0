"""Requests queue for memory only while the queue advances."""

from __future__ import annotations

import asyncio

from raftfs.net.memory_budget import MemoryBudget


async def test_requests_take_turns() -> None:
    budget = MemoryBudget(10, stall_s=60.0)

    async def free_bytes_while_reserved() -> int | None:
        async with budget.try_reserve(6) as is_reserved:
            await asyncio.sleep(0)
            return budget.free_bytes if is_reserved else None

    assert await asyncio.gather(*(free_bytes_while_reserved() for _ in range(3))) == [4, 4, 4]
    assert budget.free_bytes == 10


async def test_slow_holder_does_not_block_others() -> None:
    budget = MemoryBudget(10, stall_s=0.01)
    async with budget.try_reserve(6), budget.try_reserve(6) as second, budget.try_reserve(4) as third:
        assert (second, third, budget.free_bytes) == (False, True, 0)
