"""Downloads of large files that are not cached."""

import asyncio
import os
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs import limits
from raftfs.errors import ChunkUnavailable
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.prefetch import PREFETCHED_CHUNKS_MAX
from raftfs.server.chunks.store import chunk_path
from raftfs.server.local_replica.chunks import LocalChunks
from raftfs.server.service.files.piece_reader import READ_AHEAD_NAMES, DownloadMemoryLimits, PieceRange, PieceReader
from raftfs.server.state.tables.pieces import ContentPiece
from tests.fault_injection.slow_disk import TEN_MB_PER_S, SlowDisk
from tests.support.clusters import wait_until
from tests.support.host_resources import MIB
from tests.support.slow_disks import run_cluster_on_slow_disks, slow_disk

PIECE_BYTES = 1000


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SlowDisk]:
    with slow_disk(tmp_path_factory.mktemp("disk")) as disk:
        yield disk


def store_cold_chunks(disk: SlowDisk, count: int) -> tuple[ChunkStore, list[bytes]]:
    store = ChunkStore(disk.path / "chunks")
    chunks = {hash_chunk(data): data for data in (os.urandom(limits.CHUNK_BYTES) for _ in range(count))}
    store.put_many(chunks)
    disk.evict_clean_content()
    return store, list(chunks)


def requested_bytes(disk: SlowDisk) -> int:
    return sum(request.length for request in disk.waiting() if request.kind == "read")


@pytest.mark.parametrize("read", [ChunkStore.get, ChunkStore.try_get, ChunkStore.read_into])
def test_whole_chunk_is_requested_at_once(disk: SlowDisk, read: Callable[[ChunkStore, bytes], Any]) -> None:
    """A hard disk can then read it without seeking to another chunk in between."""
    store, (digest,) = store_cold_chunks(disk, 1)
    with ThreadPoolExecutor(1) as thread, disk.hold("read"):
        reading = thread.submit(read, store, digest)
        wait_until("the disk has requests for the whole chunk", lambda: requested_bytes(disk) == limits.CHUNK_BYTES)
    assert hash_chunk(reading.result()) == digest


def test_further_chunks_are_requested_in_pieces(disk: SlowDisk) -> None:
    """The log's fsync would wait behind all of them."""
    store, (last, *first) = store_cold_chunks(disk, PREFETCHED_CHUNKS_MAX + 1)
    prefetched_bytes = len(first) * limits.CHUNK_BYTES
    with ThreadPoolExecutor(len(first) + 1) as threads, disk.hold("read"):
        reads = [threads.submit(store.get, digest) for digest in first]
        wait_until("the first chunks are requested", lambda: requested_bytes(disk) == prefetched_bytes)
        reads.append(threads.submit(store.get, last))
        wait_until("the last read has begun", lambda: requested_bytes(disk) > prefetched_bytes)
        assert not wait(reads, 0.2).done
        assert requested_bytes(disk) < prefetched_bytes + limits.CHUNK_BYTES
    assert [hash_chunk(read.result()) for read in reads] == [*first, last]


def store_cold_file(disk: SlowDisk, root: Path, count: int) -> list[PieceRange]:
    """Return the ranges of a file whose chunks are all in different directories."""
    by_directory: dict[int, bytes] = {}
    while len(by_directory) < count:
        data = os.urandom(PIECE_BYTES)
        by_directory[hash_chunk(data)[0]] = data
    chunks = {hash_chunk(data): data for data in by_directory.values()}
    ChunkStore(root).put_many(chunks)
    disk.evict_cache()
    pieces = [ContentPiece(number * PIECE_BYTES, PIECE_BYTES, digest, None) for number, digest in enumerate(chunks)]
    return [PieceRange(piece, 0, PIECE_BYTES) for piece in pieces]


@asynccontextmanager
async def start_download(root: Path, parts: list[PieceRange]) -> AsyncIterator[AsyncIterator[bytes]]:
    chunks = LocalChunks(root)
    reader = PieceReader(deque(parts), chunks, DownloadMemoryLimits(), lambda: None)
    try:
        async with aclosing(reader), aclosing(reader.iter_chunks()) as download:
            yield download
    finally:
        await chunks.close()


def is_name_cached(disk: SlowDisk, root: Path, part: PieceRange) -> bool:
    with ThreadPoolExecutor(1) as thread, disk.hold("read"):
        lookup = thread.submit(chunk_path(root, part.piece.digest).stat)
        return bool(wait([lookup], 2).done)


async def test_next_chunks_are_looked_up_together(disk: SlowDisk) -> None:
    """A hard disk would otherwise seek to a directory and back between any two chunks."""
    root = disk.path / "looked-up"
    window = READ_AHEAD_NAMES
    parts = store_cold_file(disk, root, 3 * window)
    async with start_download(root, parts) as download:
        for number, part in enumerate(parts[: window + 1]):
            assert hash_chunk(await anext(download)) == part.piece.digest
            if number in (1, window):
                assert is_name_cached(disk, root, parts[number + window // 2])
        assert not is_name_cached(disk, root, parts[-1])


async def test_local_read_gives_up_if_the_lookups_hang(disk: SlowDisk) -> None:
    root = disk.path / "hanging"
    parts = store_cold_file(disk, root, READ_AHEAD_NAMES)
    chunk_path(root, parts[0].piece.digest).read_bytes()
    async with start_download(root, parts) as download:
        with disk.hold("read"):
            await anext(download)
            with pytest.raises(ChunkUnavailable):
                await asyncio.wait_for(anext(download), 10 * limits.READ_TRY_S)


@pytest.mark.deep
@pytest.mark.timeout(600)
@pytest.mark.parametrize("sources", ["leader", "all"])
def test_saturating_downloads_cost_no_election_or_lease(tmp_path: Path, sources: str) -> None:
    """If only the leader serves them, its log falls behind the others, as it does on a disk that hangs."""
    files = {f"/{number}": os.urandom(24 * MIB) for number in range(10)}
    with (
        run_cluster_on_slow_disks(tmp_path) as (cluster, disks),
        cluster.client() as fs,
        ThreadPoolExecutor(len(files) * len(disks)) as threads,
    ):

        def download(node: str, path: str) -> bool:
            # Without this option, a download that stalls resumes at another member, and spares this one's disk.
            with cluster.client(cluster.node_urls[node], direct=False) as client:
                return client.read(path) == files[path]

        for path, data in files.items():
            fs.write(path, data)
        fs.admin.cluster.wait()
        for disk in disks.values():
            disk.evict_cache()
        before = fs.admin.cluster.status()
        nodes = [before.leader.id] if sources == "leader" else list(disks)
        counters = {node: disks[node].counters() for node in nodes}
        for disk in disks.values():
            disk.set_model(TEN_MB_PER_S)
        with fs.lease("job") as lease:
            downloads = [threads.submit(download, node, path) for node in nodes for path in files]
            while wait(downloads, 0.2).not_done:
                fs.write("/small", b"needs an fsync of the log", lease=lease)
        assert all(finished.result() for finished in downloads)
        assert fs.admin.cluster.status().term == before.term
        for node in nodes:
            assert (disks[node].counters() - counters[node]).read_bytes >= 0.9 * sum(map(len, files.values()))
