"""A node reads and writes chunks in two thread pools of fixed size."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftfs import limits
from raftfs.common.limit_waits import wait_totals_s
from raftfs.server.service.workers import WorkerPool
from tests.support.polling import until
from tests.support.three_services import FakeCluster


@asynccontextmanager
async def occupied(pool: WorkerPool, threads: int) -> AsyncIterator[None]:
    """Block this many threads, as a hung disk would."""
    resume = threading.Event()
    calls = [asyncio.create_task(pool.run(resume.wait)) for _ in range(threads)]
    await asyncio.sleep(0)
    try:
        yield
    finally:
        resume.set()
        await asyncio.gather(*calls)


async def test_writes_queue_for_their_own_threads_and_delay_no_read(three: FakeCluster) -> None:
    body = os.urandom(2 * limits.CHUNK_BYTES)
    await three.put("/old", body)
    waited_s = wait_totals_s()["chunk_write_threads"]
    async with occupied(three.leader.context.writers, limits.CHUNK_WRITE_THREADS):
        assert await asyncio.wait_for(three.read("n1", "/old"), 20) == body
        assert wait_totals_s()["chunk_write_threads"] == waited_s
        put = asyncio.create_task(three.put("/new", os.urandom(100_000)))
        await until(lambda: wait_totals_s()["chunk_write_threads"] > waited_s)
        assert not put.done()
    await put


async def test_reads_queue_instead_of_starting_more_threads(three: FakeCluster) -> None:
    body = os.urandom(2 * limits.CHUNK_BYTES)
    await three.put("/f", body)
    waited_s = wait_totals_s()["chunk_read_threads"]
    async with occupied(three.leader.context.workers, limits.CHUNK_THREADS):
        read = asyncio.create_task(three.read("n1", "/f"))
        await until(lambda: wait_totals_s()["chunk_read_threads"] > waited_s)
        assert not read.done()
    assert await read == body
