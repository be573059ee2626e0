"""Reads return the right bytes for every access pattern, and random reads fetch little."""

import os
import random
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.interfaces.mount.content.block_cache import BLOCK_BYTES, BlockCache
from raftfs.interfaces.mount.content.block_span import BlockSpan
from raftfs.interfaces.mount.content.readahead import FileVersionReader
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory

MIB = 1 << 20
PAGE_BYTES = 4096


def _received_bytes(mount: MountProcess) -> int:
    return int(Path(f"/proc/{mount.process.pid}/io").read_text().split()[1])


@pytest.mark.cluster
def test_random_reads_fetch_little_until_caching_the_file_pays_off(place: SharedDirectory, tmp_path: Path) -> None:
    data = random.Random(1).randbytes(24 * MIB)
    place.fs.write(f"{place.path}/file", data)
    starts = random.Random(1).sample(range(0, len(data), 16 * PAGE_BYTES), 300)
    mount = MountProcess(tmp_path / "mount", f"{place.fs.options.endpoints[0]}:{place.path}")
    try:
        with (mount.directory / "file").open("rb", buffering=0) as file:

            def count_fetched_bytes(starts: list[int]) -> int:
                before = _received_bytes(mount)
                for start in starts:
                    assert os.pread(file.fileno(), PAGE_BYTES, start) == data[start : start + PAGE_BYTES]
                return _received_bytes(mount) - before

            assert 40 * PAGE_BYTES < count_fetched_bytes(starts[:40]) < 2 * MIB
            count_fetched_bytes(starts[40:200])
            assert count_fetched_bytes(starts[200:]) < 100 * PAGE_BYTES
    finally:
        assert mount.stop() == 0


@pytest.mark.cluster
def test_reads_from_cached_blocks_see_the_end_of_the_file_and_unsaved_writes(place: SharedDirectory) -> None:
    data = bytearray(random.Random(2).randbytes(9 * MIB + 5))
    place.fs.write(f"{place.path}/file", bytes(data))
    with (place.here / "file").open("r+b", buffering=0) as file:
        for _ in range(2):
            assert os.pread(file.fileno(), 10 * MIB, 0) == data
            data[4 * MIB - 3 : 4 * MIB + 3] = written = os.urandom(6)
            os.pwrite(file.fileno(), written, 4 * MIB - 3)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.fixture
async def connected(tmp_path: Path) -> AsyncIterator[tuple[InProcessCluster, MountClient, EntryAtRevision]]:
    """A client with a multiplexed connection to the leader, and a version of a file that has since been replaced."""
    async with InProcessCluster(tmp_path) as cluster, MountClient(cluster.urls, deadline_s=2.0) as store:
        await store.write("/a file", b"old data" * 10_000, ack="all")
        for _ in range(2 * CLIENT_SHORTCUT_REQUESTS):
            observed = await store.read_entry("/a file")
        await store.write("/a file", b"new data")
        assert await store.read_version(observed, 1, 3) == b"ld"
        yield cluster, store, observed


async def test_short_reads_from_the_leader_need_no_read_barrier(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    cluster, store, observed = connected
    cluster.network.down |= {"n2", "n3"}
    assert await store.read_version(observed, 0, 3) == b"old"


async def test_short_reads_continue_after_the_leader_stops(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    cluster, store, observed = connected
    await cluster.nodes["n1"].stop()
    cluster.log.set_leader("n2")
    assert await store.read_version(observed, 0, 3) == b"old"


async def test_short_read_of_another_version_is_rejected(
    connected: tuple[InProcessCluster, MountClient, EntryAtRevision],
) -> None:
    _, store, observed = connected
    with pytest.raises(errors.Conflict):
        await store.read_version(observed._replace(revision=await store.revision()), 0, 3)


@pytest.fixture
async def long_file(tmp_path: Path) -> AsyncIterator[tuple[InProcessCluster, MountClient, EntryAtRevision, bytes]]:
    data = random.Random(3).randbytes(16 * BLOCK_BYTES + 5)
    async with InProcessCluster(tmp_path) as cluster, MountClient(cluster.urls, deadline_s=10.0) as store:
        await store.write("/long", data, ack="all")
        yield cluster, store, await store.read_entry("/long"), data


async def _count_cached_blocks_while_reading(reader: FileVersionReader, data: bytes) -> list[int]:
    """Read a file sequentially. Return the number of its blocks that are cached or requested after each MiB."""
    free_before = BlockCache.free_slots()
    counts = []
    with closing(reader):
        for start in range(0, len(data), MIB):
            assert await reader.read(start, start + MIB) == data[start : start + MIB]
            counts.append(free_before - BlockCache.free_slots())
    return counts


async def test_readahead_grows_while_half_of_the_cache_is_free(
    long_file: tuple[InProcessCluster, MountClient, EntryAtRevision, bytes],
) -> None:
    _, store, observed, data = long_file
    counts = await _count_cached_blocks_while_reading(FileVersionReader(store, observed), data)
    assert counts[3] == 4, "a program that stops in the first block wastes little"
    assert counts[4] == 7, "the second span is requested before the first one is read"
    assert counts[12] > counts[11], "the third span is requested four blocks early"
    assert max(counts) <= 19

    with ExitStack() as stack:
        for _ in range(BlockCache.blocks_max // 2):
            other = stack.enter_context(closing(FileVersionReader(store, observed)))
            await other.read(len(data) - 5 - MIB, len(data) - 5)
            await other.read(len(data) - 5, len(data))  # caches the short last block
        counts = await _count_cached_blocks_while_reading(FileVersionReader(store, observed), data)
    assert max(counts) == 6, "without spans, a file has a window of six blocks"


async def test_blocks_resume_on_another_node(
    long_file: tuple[InProcessCluster, MountClient, EntryAtRevision, bytes],
) -> None:
    cluster, store, observed, data = long_file
    blocks = store.read_blocks(observed, 0, len(data), BLOCK_BYTES)
    received = [await anext(blocks), await anext(blocks)]
    await cluster.nodes["n1"].stop()
    cluster.log.set_leader("n2")
    received += [block async for block in blocks]
    assert [len(block) for block in received] == [BLOCK_BYTES] * 16 + [5]
    assert b"".join(received) == data


@pytest.mark.deep
async def test_span_falls_back_to_single_blocks_and_reports_errors(
    long_file: tuple[InProcessCluster, MountClient, EntryAtRevision, bytes],
) -> None:
    _, store, observed, data = long_file

    def read_blocks(first: int, count: int) -> AsyncGenerator[memoryview]:
        return store.read_blocks(observed, first * BLOCK_BYTES, (first + count) * BLOCK_BYTES, BLOCK_BYTES)

    span = BlockSpan(read_blocks, 1, 8)
    assert bytes(await span.fetch(1)) == data[BLOCK_BYTES : 2 * BLOCK_BYTES]
    span.cancel()
    assert bytes(await span.fetch(8)) == data[8 * BLOCK_BYTES : 9 * BLOCK_BYTES]
    await store.write("/long", data[::-1][: 2 * BLOCK_BYTES])
    observed = observed._replace(revision=await store.revision())
    with pytest.raises(errors.Conflict):
        await BlockSpan(read_blocks, 0, 2).fetch(1)
