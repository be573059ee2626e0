"""The worker threads of an event loop."""

import asyncio
import threading

import pytest

from raftfs.common.limit_waits import LimitWaits
from raftfs.common.thread_pool import ThreadPool, ThreadPools, to_thread


async def test_full_pool_runs_its_backlog_in_order_and_skips_cancelled_jobs() -> None:
    pools = ThreadPools("test", 1)
    release = threading.Event()
    done: list[int] = []
    pools.start(release.wait)
    jobs = [pools.start(done.append, number) for number in range(3)]
    jobs[1].cancel()
    release.set()
    await jobs[2]
    assert done == [0, 2]


@pytest.mark.parametrize("is_closed_early", [False, True])
async def test_only_the_backlog_counts_as_waiting(is_closed_early: bool) -> None:
    now_s = 0.0
    waits = LimitWaits(lambda: now_s)
    pool = ThreadPool("test", 1, waits=waits)
    release = threading.Event()
    jobs = [pool.start(release.wait) for _ in range(3)]
    now_s += 1
    asyncio.get_running_loop().call_soon(release.set)
    if not is_closed_early:
        await asyncio.gather(*jobs)
    await pool.close()
    now_s += 60
    assert waits.total_s() == 2


async def test_stop_iteration_does_not_hang_the_caller() -> None:
    with pytest.raises(RuntimeError, match="StopIteration"):
        await to_thread(next, iter([]))


def test_loop_shutdown_waits_for_running_jobs_and_ends_the_threads() -> None:
    release = threading.Event()
    finished: list[threading.Thread] = []
    pools = ThreadPools("test", 1)

    def work() -> None:
        release.wait(60)
        finished.append(threading.current_thread())

    async def abandon_job() -> None:
        pools.start(work)
        asyncio.get_running_loop().call_later(0.05, release.set)

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(abandon_job())
    assert [thread.is_alive() for thread in finished] == [False]
