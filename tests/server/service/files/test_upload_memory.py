"""No schedule of uploads deadlocks the leader's memory and window, exceeds them, or leaks them. Time is virtual."""

import asyncio
import math
import random
from contextlib import suppress
from pathlib import Path

from raftfs import errors, limits
from raftfs.server.service.caller import ALL_PERMISSIONS, Caller
from raftfs.server.service.files.uploading.upload_memory import UPLOADS_PARKED_BYTES_MAX, ChunkReservation, UploadMemory
from tests.support.idle_time import run_in_idle_time
from tests.support.three_services import FakeCluster, fake_cluster

CHUNK = limits.CHUNK_BYTES
SCHEDULES = 12
REQUESTS = 400
DEADLOCK_S = 100_000  # more than all requests take one after the other


async def upload_chunk(memory: UploadMemory, rng: random.Random, store_s_max: float) -> None:
    """Take the steps of ``receive_chunk`` for a fast, a steady or a slow client, and store the chunk."""
    size = rng.choice([100_000, CHUNK // 2, CHUNK, CHUNK])
    chunk = ChunkReservation(memory, size, ack_all=rng.random() < 0.2, timeout_s=rng.choice([None, None, 5, 500]))
    try:
        await chunk.acquire()
        is_spilled = False
        if rng.random() < 0.8:
            await asyncio.sleep(limits.SLOW_CLIENT_S)
            is_spilled = not chunk.try_park()
            await asyncio.sleep(rng.uniform(0, 60))
            if is_spilled or rng.random() < 0.1:
                is_spilled = True
                chunk.release()
        await chunk.acquire(is_spilled=is_spilled)
        with memory.window.measure_push(size):
            await asyncio.sleep(rng.uniform(0, store_s_max))
    finally:
        chunk.release()


async def copy_chunks(memory: UploadMemory, rng: random.Random, store_s_max: float) -> None:
    """Hold memory without a reservation, as the largest server-side copy does."""
    async with memory.hold(4 * CHUNK):
        await asyncio.sleep(rng.uniform(0, store_s_max))


async def run_request(cluster: FakeCluster, rng: random.Random, callers: int, store_s_max: float) -> None:
    await asyncio.sleep(rng.uniform(0, 3))
    work = copy_chunks if rng.random() < 0.05 else upload_chunk
    patience_s = rng.uniform(0, 20) if rng.random() < 0.2 else None
    with (
        cluster.leader.access.acting_as(Caller(str(rng.randrange(callers)), ALL_PERMISSIONS)),
        suppress(TimeoutError, errors.Overloaded),
    ):
        async with asyncio.timeout(patience_s):
            await work(cluster.leader.chunk_sender.memory, rng, store_s_max)


def test_every_request_ends_and_returns_what_it_held(tmp_path: Path) -> None:
    async def main() -> None:
        async with fake_cluster(tmp_path, 1) as cluster:
            memory = cluster.leader.chunk_sender.memory
            for seed in range(SCHEDULES):
                # A deadlock needs enough callers to fill the window with chunks that wait for memory.
                callers = random.Random(seed).choice([1, 3, 50])
                store_s_max = 10 if seed % 2 else 0.1  # the window shrinks or grows
                generators = [random.Random(f"{seed}/{number}") for number in range(REQUESTS)]
                requests = [asyncio.create_task(run_request(cluster, rng, callers, store_s_max)) for rng in generators]
                _, stuck = await asyncio.wait(requests, timeout=DEADLOCK_S)
                assert not stuck, f"seed {seed} deadlocks"
                await asyncio.gather(*requests)
                assert memory.used == memory.window.used == memory.parked.used == 0, f"seed {seed} leaks"
            # The schedules reach both bounds, and exceed neither.
            assert 0 <= limits.UPLOADS_BYTES_MAX - memory.peak_used < CHUNK
            assert 0 <= UPLOADS_PARKED_BYTES_MAX - memory.parked.peak_used < CHUNK

    run_in_idle_time(main(), speed=math.inf)
