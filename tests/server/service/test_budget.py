"""``WeightedSemaphore`` and ``Throttle``: limits hold, waiters are served in order, and cancellation leaks nothing."""

import asyncio
import random

import pytest

from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.server.service.workers import Throttle
from tests.support.seeds import choose_seed


async def run_loop_iterations(number: int = 5) -> None:
    for _ in range(number):
        await asyncio.sleep(0)


async def test_semaphore_serves_waiters_in_fifo_order() -> None:
    budget, order = WeightedSemaphore(10), []

    async def take(name: str, amount: int) -> None:
        await budget.acquire(amount)
        order.append(name)

    await budget.acquire(8)
    tasks = [asyncio.create_task(take(name, amount)) for name, amount in (("big", 9), ("small", 1), ("huge", 99))]
    await run_loop_iterations()
    assert not budget.try_acquire(1)  # capacity is available, but others are queued
    assert order == []
    budget.release(8)
    await run_loop_iterations()
    assert order == ["big", "small"]
    budget.release(9)
    budget.release(1)
    await run_loop_iterations()
    assert (order, budget.used) == (["big", "small", "huge"], 10)
    budget.release(99)
    assert budget.used == 0
    await asyncio.gather(*tasks)


@pytest.mark.parametrize("when", ["waiting", "granted", "cancelled and then released"])
async def test_cancelled_acquire_leaks_no_capacity(when: str) -> None:
    budget = WeightedSemaphore(10)
    await budget.acquire(10)
    first = asyncio.create_task(budget.acquire(5))
    second = asyncio.create_task(budget.acquire(10))
    await run_loop_iterations()
    if when == "granted":
        budget.release(10)
        first.cancel()
    elif when == "waiting":
        first.cancel()
        await run_loop_iterations()
        budget.release(10)
    else:
        first.cancel()
        budget.release(10)
    with pytest.raises(asyncio.CancelledError):
        await first
    await second
    assert budget.used == 10
    budget.release(10)
    assert budget.used == 0


async def test_semaphore_never_exceeds_its_limit_under_random_schedules() -> None:
    rng = random.Random(choose_seed())
    budget = WeightedSemaphore(10)

    async def work(amount: int, steps: int) -> None:
        async with budget.hold(amount):
            assert budget.used <= 10
            await run_loop_iterations(steps)

    tasks = [asyncio.create_task(work(rng.randrange(1, 15), rng.randrange(4))) for _ in range(300)]
    for _ in range(len(tasks)):
        await run_loop_iterations(rng.randrange(3))
        if rng.random() < 0.3:
            rng.choice(tasks).cancel()
    for ended in await asyncio.gather(*tasks, return_exceptions=True):
        assert ended is None or isinstance(ended, asyncio.CancelledError)
    assert (budget.used, budget.try_acquire(10)) == (0, True)
    assert budget.peak_used <= 10


async def test_throttle_limits_the_average_rate_of_all_callers() -> None:
    loop, throttle = asyncio.get_running_loop(), Throttle(bytes_per_s=1000)
    started_s, order = loop.time(), []

    async def take(amount: int) -> None:
        await throttle.acquire(amount)
        order.append((amount, loop.time() - started_s))

    await asyncio.gather(*(take(amount) for amount in (30, 10, 20, 5)))
    assert [amount for amount, _ in order] == [30, 10, 20, 5]
    slack_s = 0.001  # resolution of the event loop's clock
    assert all(at_s >= due_s - slack_s for (_, at_s), due_s in zip(order, (0, 0.03, 0.04, 0.06), strict=True))
