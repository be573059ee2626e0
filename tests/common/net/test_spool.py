"""A spool returns the bytes that it was given, from memory or from the disk, and never wrong ones."""

import asyncio
import os
import random
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftfs.common.disk.spill import SPILL_POOL, SPILL_THREADS
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.spool import ALL_SPOOLS, Spool
from raftfs.common.workers.group import Gauge, Worker, WorkerGroup, running_as
from raftfs.errors import Unavailable
from raftfs.limits import (
    FAST_CLIENT_BYTES,
    SLOW_CLIENT_BLOCK_BYTES,
    SPILL_FILE_BYTES_MAX,
    SPILL_FREE_BYTES_MIN,
    SPOOL_MEMORY_BYTES_MAX,
    WRITE_SLICE_BYTES,
)
from tests.support.three_services import until

DATA = random.Random(1).randbytes(6_000_000)
WORKERS = 256


@pytest.fixture(autouse=True)
def _finish_earlier_spills() -> None:
    """A closed spool may leave a write queued, which would take blocks of the file in this test's TMPDIR."""
    barrier = threading.Barrier(SPILL_THREADS, timeout=30)
    for waiting in [SPILL_POOL.submit(barrier.wait) for _ in range(SPILL_THREADS)]:
        waiting.result()


async def spill(spool: Spool) -> None:
    spilled = asyncio.Event()
    spool.on_spilled = spilled.set
    spool.spill()
    await spilled.wait()


@pytest.mark.parametrize("seed", range(6))
async def test_any_range_is_read_back_while_bytes_are_spilled_and_discarded(seed: int) -> None:
    rng = random.Random(seed)
    with closing(Spool(is_long=seed % 2 == 0)) as spool:
        discarded = 0
        while spool.end < len(DATA):
            spool.append(DATA[spool.end : spool.end + rng.choice([1, 1000, 70_000, 300_000])])
            match rng.randrange(12):
                case 0:
                    spool.spill()
                case 1:
                    spool.stop_spilling()
                case 2:
                    discarded = rng.randint(discarded, spool.end)
                    spool.discard_before(discarded)
            start = rng.randint(discarded, spool.end)
            stop = start + rng.randrange(200_000)
            assert await spool.read(start, stop) == DATA[start : min(stop, spool.end)]
        assert await spool.read(discarded, len(DATA)) == DATA[discarded:]


async def test_corrupt_temporary_file_is_detected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with closing(Spool()) as spool:
        spool.append(DATA[: 3 * SLOW_CLIENT_BLOCK_BYTES])
        await spill(spool)
        (file,) = (link for link in Path("/proc/self/fd").iterdir() if link.resolve().parent == tmp_path)
        os.pwrite(int(file.name), bytes([DATA[SLOW_CLIENT_BLOCK_BYTES] ^ 1]), SLOW_CLIENT_BLOCK_BYTES)
        assert await spool.read(0, 10) == DATA[:10]
        with pytest.raises(Unavailable, match="checksum"):
            await spool.read_all()


async def test_finished_transfer_leaves_no_data_in_a_file_that_is_still_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    kept, secret = DATA[:SLOW_CLIENT_BLOCK_BYTES], DATA[-SLOW_CLIENT_BLOCK_BYTES:]
    with closing(Spool()) as lasting, closing(Spool()) as finished:
        for spool, data in ((lasting, kept), (finished, secret)):
            spool.append(data)
            await spill(spool)
        (file,) = (link for link in Path("/proc/self/fd").iterdir() if link.resolve().parent == tmp_path)
        assert file.read_bytes() == kept + secret
        finished.close()
        await until(lambda: file.read_bytes() == kept + bytes(len(secret)))
        assert await lasting.read_all() == kept


@pytest.fixture
def _small_budgets() -> Iterator[None]:
    """Run as one of many workers, of which another has used up the shared memory and disk space."""
    group = WorkerGroup(WORKERS, [])
    Worker(group, 1).publish(Gauge.SPOOL_BYTES, SPOOL_MEMORY_BYTES_MAX)
    Worker(group, 1).publish(Gauge.SPILL_FILE_BYTES, SPILL_FILE_BYTES_MAX)
    with running_as(Worker(group, 0)):
        yield


async def spilled_file_bytes(directory: Path, data: bytes) -> int:
    """Return the size of the temporary file after spilling ``data``, of which no byte may be lost."""
    with closing(Spool()) as spool:
        spool.append(data[:SLOW_CLIENT_BLOCK_BYTES])
        await spill(spool)
        spool.append(data[SLOW_CLIENT_BLOCK_BYTES:])
        await until(lambda: spool.is_stuck or ALL_SPOOLS.memory_bytes < SLOW_CLIENT_BLOCK_BYTES)
        assert await spool.read_all() == data
        (file,) = (link for link in Path("/proc/self/fd").iterdir() if link.resolve().parent == directory)
        return file.stat().st_size


@pytest.mark.usefixtures("_small_budgets")
async def test_file_stops_growing_at_its_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    assert await spilled_file_bytes(tmp_path, 3 * DATA) == SPILL_FILE_BYTES_MAX // (2 * WORKERS)


async def test_file_stops_growing_on_a_nearly_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fstatvfs(fd: int) -> SimpleNamespace:
        return SimpleNamespace(f_frsize=1, f_bavail=SPILL_FREE_BYTES_MIN - os.fstat(fd).st_size)

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(os, "fstatvfs", fstatvfs)
    assert await spilled_file_bytes(tmp_path, DATA) == SLOW_CLIENT_BLOCK_BYTES


@pytest.mark.usefixtures("_small_budgets")
async def test_fast_client_is_spilled_once_the_spools_use_too_much_memory() -> None:
    bytes_max = SPOOL_MEMORY_BYTES_MAX // (2 * WORKERS)
    data = DATA[: bytes_max * 2 // 3]
    with closing(Spool()) as first, closing(Spool()) as second:
        first.append(data)
        second.append(data)
        assert (first.is_spilling, second.is_spilling) == (False, True)
        await until(lambda: ALL_SPOOLS.memory_bytes < bytes_max)
        assert await second.read_all() == data


async def test_client_waits_for_a_disk_that_is_slower() -> None:
    async def read() -> bytes:
        return DATA[:WRITE_SLICE_BYTES]

    async def receive_all() -> None:
        for _ in range(20):
            await spool.receive(read)

    before_s = wait_totals_s()["spill_disk"]
    disk_is_ready = threading.Event()
    for _ in range(SPILL_THREADS):
        SPILL_POOL.submit(disk_is_ready.wait, 30)
    with closing(Spool()) as spool:
        spool.spill()
        receiving = asyncio.create_task(receive_all())
        await asyncio.sleep(0.01)
        received_bytes = spool.end
        disk_is_ready.set()
        await receiving
    assert received_bytes <= 2 * WRITE_SLICE_BYTES
    assert wait_totals_s()["spill_disk"] > before_s


async def test_client_is_slow_while_it_stalls_and_fast_once_it_has_caught_up() -> None:
    slow = asyncio.Event()
    pace = ClientPace(slow.set)
    with pace:
        await slow.wait()
        await asyncio.sleep(0.01)
    pace.record(FAST_CLIENT_BYTES)
    assert (pace.is_slow, pace.is_fast) == (True, False)
    pace.record(FAST_CLIENT_BYTES)
    assert (pace.is_slow, pace.is_fast) == (False, True)
