"""Bulk writers keep the disk's queue short. These tests count bytes: a busy machine only makes the windows smaller."""

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs import limits
from raftfs.common.disk.spill import write_blocks
from raftfs.common.limit_waits import wait_totals_s
from raftfs.common.net.buffers import new_buffer
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.service.chunk_replication.group_commit import LARGE_WRITES_AT_ONCE_MAX
from raftfs.server.service.repair.state_snapshot_download import StateSnapshotDownload
from raftfs.server.service.repair.state_snapshot_protocol import StateSnapshotInfo, hash_piece
from raftfs.server.state import commands as c
from raftfs.server.state import copy_database
from raftfs.testing import LocalCluster
from tests.fault_injection.overrides import overridden
from tests.fault_injection.slow_disk import FAST, TEN_MB_PER_S, DiskModel, SlowDisk
from tests.server.state.driver import Driver
from tests.support.clusters import NO_ELECTIONS, run_cluster, wait_until
from tests.support.host_resources import MIB
from tests.support.slow_disks import run_cluster_on_slow_disks, slow_disk
from tests.support.three_services import fake_cluster

TOTAL_BYTES = 12 * MIB
QUEUED_BYTES_MAX = limits.CHUNK_BYTES + MIB  # the first window, and metadata


@pytest.fixture(scope="module", params=["ext4", pytest.param("btrfs", marks=pytest.mark.deep)])
def disk(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SlowDisk]:
    with slow_disk(tmp_path_factory.mktemp("disk"), file_system=request.param) as disk:
        yield disk


def run_paced(disk: SlowDisk, *writers: Callable[[], Any]) -> list[Any]:
    """Run writers of TOTAL_BYTES. Assert that their data piles up neither in the disk nor in the page cache."""
    disk.set_model(FAST)
    disk.evict_cache()
    disk.set_model(TEN_MB_PER_S)
    before = disk.counters()
    with ThreadPoolExecutor(len(writers)) as threads:
        running = [threads.submit(writer) for writer in writers]
        while wait(running, 0.05).not_done:
            assert sum(request.length for request in disk.waiting()) <= QUEUED_BYTES_MAX
    results = [writer.result() for writer in running]
    assert (disk.counters() - before).written_bytes >= TOTAL_BYTES - QUEUED_BYTES_MAX
    disk.set_model(FAST)
    return results


def random_chunks(count: int, length: int) -> dict[bytes, memoryview]:
    buffers = [new_buffer(length) for _ in range(count)]
    for buffer in buffers:
        buffer[:] = os.urandom(length)
    return {hash_chunk(buffer): buffer for buffer in buffers}


@pytest.mark.parametrize("length", [limits.CHUNK_BYTES, limits.CHUNK_BYTES - 1, 100_001])
def test_chunks_are_paced(disk: SlowDisk, length: int) -> None:
    store = ChunkStore(disk.path / f"chunks-{length}")
    batches = [random_chunks(limits.CHUNK_BYTES // length, length) for _ in range(3)]
    waited_s = wait_totals_s()["disk_queue"]
    for staged in run_paced(disk, *(partial(store.write, batch) for batch in batches)):
        store.sync(staged)
    assert wait_totals_s()["disk_queue"] > waited_s
    assert {store.verify(digest) for batch in batches for digest in batch} == {length}


def test_small_chunk_does_not_queue_behind_large_ones(disk: SlowDisk) -> None:
    def queued_bytes() -> int:
        return sum(request.length for request in disk.waiting())

    store = ChunkStore(disk.path / "chunks-mixed")
    store.put_many(random_chunks(1, 1))  # loads the file system's metadata
    waited_s = wait_totals_s()["disk_queue"]
    with ThreadPoolExecutor(2) as threads, disk.hold("write"):
        large = threads.submit(store.write, random_chunks(1, limits.CHUNK_BYTES))
        wait_until("the large chunk fills its window", lambda: queued_bytes() >= limits.CHUNK_BYTES)
        small = threads.submit(store.write, random_chunks(1, MIB))
        while queued_bytes() < limits.CHUNK_BYTES + MIB:
            assert wait_totals_s()["disk_queue"] == waited_s
            time.sleep(0.01)
    store.sync(large.result() + small.result())


def test_fsync_of_a_full_group_finds_its_data_written(disk: SlowDisk) -> None:
    """Otherwise the log's fsync would wait behind all of it. Btrfs has no direct writes."""
    store = ChunkStore(disk.path / "chunks-group")
    chunks = random_chunks(limits.GROUP_CHUNKS_MAX, limits.CHUNK_BYTES)
    staged = [one for digest, data in chunks.items() for one in store.write({digest: data})]
    before = disk.counters()
    store.sync(staged)
    assert (disk.counters() - before).written_bytes <= QUEUED_BYTES_MAX
    assert {store.verify(digest) for digest in chunks} == {limits.CHUNK_BYTES}


def test_spilled_data_is_paced(disk: SlowDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(disk.path))
    data = os.urandom(TOTAL_BYTES)
    waited_s = wait_totals_s().get("spill_write_behind", 0)
    ((blocks, _),) = run_paced(disk, partial(write_blocks, [data]))
    assert wait_totals_s()["spill_write_behind"] > waited_s
    assert b"".join(block.read() for block in blocks) == data


async def test_state_snapshot_is_paced_on_both_sides(disk: SlowDisk, tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as cluster:
        for number in range(TOTAL_BYTES // 60_000):
            await cluster.put(f"/{number}", os.urandom(60_000))
        copy = disk.path / "copy.db"
        run_paced(
            disk, partial(copy_database, cluster.leader.context.config.data_dir / "state.db", copy, time.monotonic)
        )
    data = copy.read_bytes()
    piece_bytes = limits.SNAPSHOT_PIECE_BYTES
    pieces = [data[start : start + piece_bytes] for start in range(0, len(data), piece_bytes)]
    info = StateSnapshotInfo(1, 1, 1, len(data), b"", b"".join(map(hash_piece, pieces)))
    download = StateSnapshotDownload(disk.path / "snapshot", "n1", info)
    download.create_files(preallocate=False)

    def receive() -> None:
        for piece in pieces:
            download.append(piece)

    run_paced(disk, receive)
    assert (disk.path / "snapshot" / "incoming.db").read_bytes() == data


def test_entries_are_applied_during_a_scattered_checkpoint(tmp_path: Path) -> None:
    writes = [c.CommitFile(f"/{number}", 0, b"", metadata={"k": "x" * 1900}) for number in range(900)]
    with (
        slow_disk(tmp_path / "disk") as disk,
        Driver(disk.path / "state.db") as driver,
        overridden(limits, STATE_REGION_BYTES=4096),
    ):
        pacer = driver.machine.pacer
        driver.put("/first")
        pacer.adapt_to_disk(time.monotonic)
        disk.set_model(DiskModel(latency_s=0.2))  # for each of more than 50 steps
        driver.do(c.Transaction([], writes))
        driver.put("/during")
        assert not pacer.work_off_backlog()  # another bulk command would wait
        disk.set_model(FAST)
        pacer.write_back.wait(None)
        before = disk.counters()
        assert pacer.work_off_backlog()
        assert driver.machine.wal.is_empty()
        assert (disk.counters() - before).written_bytes < driver.path.stat().st_size / 2


def test_hung_chunk_disk_blocks_neither_the_event_loop_nor_cached_reads(tmp_path: Path) -> None:
    chunks = LocalCluster(nodes=1, dir=tmp_path).data_dir("n1") / "chunks"
    cached = os.urandom(100_000)
    with (
        slow_disk(chunks) as disk,
        run_cluster(tmp_path, 1) as cluster,
        cluster.client() as fs,
        ThreadPoolExecutor(20) as threads,
    ):
        fs.write("/cached", cached)
        fs.write("/cold", bytes(MIB))
        disk.evict_cache()
        assert fs.read("/cached") == cached
        with disk.hold():
            stuck = [threads.submit(fs.read, "/cold")]
            # More chunks than there are threads for reads.
            stuck += [threads.submit(fs.write, f"/{number}", os.urandom(5 * limits.CHUNK_BYTES)) for number in range(2)]
            wait_until("requests wait for the disk", lambda: len(disk.waiting()) >= LARGE_WRITES_AT_ONCE_MAX - 2)
            fs.write("/small", b"in the log")
            assert fs.read("/cached") == cached
            assert not any(request.done() for request in stuck)
        for request in stuck:
            request.result()


@pytest.mark.deep
@pytest.mark.timeout(600)
@pytest.mark.parametrize("file_system", ["ext4", "btrfs"])
def test_saturating_uploads_cost_no_election_lease_or_upload(tmp_path: Path, file_system: str) -> None:
    with (
        run_cluster_on_slow_disks(tmp_path, file_system=file_system, **NO_ELECTIONS) as (cluster, disks),
        cluster.client() as fs,
    ):
        term = fs.admin.cluster.status().term
        for disk in disks.values():
            disk.set_model(TEN_MB_PER_S)
        with fs.lease("job"), ThreadPoolExecutor(10) as threads:
            list(threads.map(lambda number: fs.write(f"/{number}", os.urandom(16 * MIB)), range(15)))
        assert fs.admin.cluster.status().term == term
