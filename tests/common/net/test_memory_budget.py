"""Requests queue for memory only while the queue advances."""

import asyncio

from raftfs.common.net.memory_budget import MemoryBudget, Reservation


async def test_requests_take_turns() -> None:
    budget = MemoryBudget(10, stall_s=60.0)

    async def free_bytes_while_reserved() -> int | None:
        with Reservation(budget) as memory:
            is_reserved = await memory.try_acquire(6)
            await asyncio.sleep(0)
            return budget.free_bytes if is_reserved else None

    assert await asyncio.gather(*(free_bytes_while_reserved() for _ in range(3))) == [4, 4, 4]
    assert budget.free_bytes == 10


async def test_slow_holder_does_not_block_others() -> None:
    budget = MemoryBudget(10, stall_s=0.01)
    assert [await budget.try_acquire(size) for size in (6, 6, 4)] == [True, False, True]
    assert budget.free_bytes == 0


async def test_fast_client_waits_behind_only_one_spilled_body() -> None:
    budget, served = MemoryBudget(10, stall_s=60.0), []

    async def store(name: str) -> None:
        with Reservation(budget) as memory:
            assert await memory.try_acquire(10, is_yielding=name == "slow")
            served.append(name)
            await asyncio.sleep(0)

    await asyncio.gather(*map(store, ["slow"] * 5 + ["fast"]))
    assert served.index("fast") == 2  # one was being stored, and one was queued
