"""Range reads that are verified by block checksums: what they read, and what corruption does to them."""

import os
import shutil
import sys
from collections.abc import Callable
from itertools import combinations
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk.space import Space
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.block_checksums import ATTRIBUTE, BLOCK_BYTES
from raftfs.server.chunks.store import chunk_path
from raftfs.server.service.chunk_replication.fetch import PART_RANGE
from tests.support.host_resources import skip_unsupported
from tests.support.three_services import LINEAR, FakeCluster, until

if sys.platform != "linux":
    pytest.skip("Python supports extended attributes only on Linux", allow_module_level=True)

DATA = os.urandom(5 * BLOCK_BYTES + 1000)
DIGEST = hash_chunk(DATA)
START, STOP = 2 * BLOCK_BYTES - 10, 2 * BLOCK_BYTES + 10  # in blocks 1 and 2


@pytest.fixture(autouse=True)
def require_attributes(tmp_path: Path) -> None:
    try:
        os.setxattr(tmp_path, "user.probe", b"")
    except OSError:
        skip_unsupported("the temporary directory has no extended attributes")


def flip_bit(file: Path, offset: int) -> None:
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)


def replace_with_another_chunk(file: Path) -> None:
    other, data = ChunkStore(file.parents[2] / "other"), os.urandom(len(DATA))
    other.put(hash_chunk(data), data)
    other.get_for_ranges(hash_chunk(data))
    shutil.move(chunk_path(file.parents[2] / "other", hash_chunk(data)), file)


def drop_first_block_and_its_checksum(file: Path) -> None:
    file.write_bytes(DATA[BLOCK_BYTES:])
    os.setxattr(file, ATTRIBUTE, os.getxattr(file, ATTRIBUTE)[4:])


async def read_range(three: FakeCluster, start: int = START, stop: int = STOP) -> bytes:
    opened = await three.services["n2"].files.open("/f", LINEAR)
    return b"".join([piece async for piece in opened.read(start, stop)])


@pytest.fixture
async def file(three: FakeCluster) -> Path:
    """The replica of /f on n2, which has block checksums and is not cached in memory."""
    await three.put("/f", DATA)
    await until(lambda: all(three.digests(name) for name in three.names))
    three.stores["n2"].get_for_ranges(DIGEST)
    return three.chunk_file("n2", DIGEST)


@pytest.mark.parametrize("size", [len(DATA), 3 * BLOCK_BYTES, BLOCK_BYTES + 1])
def test_ranges_at_block_edges_return_the_requested_bytes(tmp_path: Path, size: int) -> None:
    store, data = ChunkStore(tmp_path / "chunks"), DATA[:size]
    store.put(digest := hash_chunk(data), data)
    assert store.read_range(digest, 0, 1) is None
    assert store.get_for_ranges(digest) == data
    edges = {edge + step for edge in (*range(0, size, BLOCK_BYTES), size) for step in (-1, 0, 1)} - {-1}
    for start, stop in combinations(sorted(edges), 2):
        assert store.read_range(digest, start, stop) == (data[start:stop] if stop <= size else None), (start, stop)


async def test_first_range_read_stores_the_checksums_and_a_whole_read_does_not(three: FakeCluster, file: Path) -> None:
    os.removexattr(file, ATTRIBUTE)
    assert await three.read("n2", "/f") == DATA
    assert ATTRIBUTE not in os.listxattr(file)
    assert await read_range(three) == DATA[START:STOP]
    assert three.stores["n2"].read_range(DIGEST, 0, 10) == DATA[:10]


async def test_only_the_leader_stores_checksums_with_a_large_chunk(three: FakeCluster) -> None:
    data = os.urandom(limits.READ_BLOCKS_BYTES_MAX + 1)
    await three.put("/f", data)
    await until(lambda: all(three.digests(name) for name in three.names))
    found = [three.stores[name].read_range(hash_chunk(data), START, len(data)) for name in ("n1", "n2")]
    assert found == [data[START:], None]


async def test_corruption_in_another_block_is_repaired_when_that_block_is_read(three: FakeCluster, file: Path) -> None:
    flip_bit(file, len(DATA) - 1)
    assert await read_range(three) == DATA[START:STOP]
    assert file.read_bytes() != DATA
    assert await read_range(three, len(DATA) - 5, len(DATA)) == DATA[-5:]
    assert file.read_bytes() == DATA


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    "corrupt",
    [
        pytest.param(lambda file: flip_bit(file, START), id="first byte"),
        pytest.param(lambda file: flip_bit(file, STOP - 1), id="last byte"),
        pytest.param(lambda file: flip_bit(file, STOP), id="same block"),
        pytest.param(lambda file: os.truncate(file, STOP), id="truncated after the range"),
        pytest.param(lambda file: os.truncate(file, 2 * BLOCK_BYTES), id="truncated between blocks"),
        pytest.param(lambda file: os.truncate(file, 0), id="empty"),
        replace_with_another_chunk,
        drop_first_block_and_its_checksum,
    ],
)
async def test_corrupt_range_is_repaired(three: FakeCluster, file: Path, corrupt: Callable[[Path], None]) -> None:
    corrupt(file)
    assert await read_range(three) == DATA[START:STOP]
    assert file.read_bytes() == DATA
    assert three.services["n2"].replicas.counters.corrupt == 1


@pytest.mark.sample(2)
@pytest.mark.parametrize("kept_bytes", [0, 8, 11])
@pytest.mark.parametrize("rest", [b"", bytes(24)], ids=["short", "wrong"])
async def test_bad_checksums_are_replaced(three: FakeCluster, file: Path, kept_bytes: int, rest: bytes) -> None:
    good = os.getxattr(file, ATTRIBUTE)
    os.setxattr(file, ATTRIBUTE, good[:kept_bytes] + rest)
    assert await read_range(three) == DATA[START:STOP]
    assert os.getxattr(file, ATTRIBUTE) == good
    assert three.services["n2"].replicas.counters.corrupt == 0


async def test_peer_gets_intact_blocks_but_no_corrupt_ones(three: FakeCluster, file: Path) -> None:
    async def request(start: int, stop: int) -> bytes:
        return await three.network.deliver("n1", "n2", "chunk.part", DIGEST + PART_RANGE.pack(start, stop))

    flip_bit(file, START)
    assert await request(0, 10) == hash_chunk(DATA[:10]) + DATA[:10]
    assert await request(START, STOP) == b""


def test_full_disk_gets_no_checksums(tmp_path: Path) -> None:
    space = Space(tmp_path, reserve_bytes=0)
    store = ChunkStore(tmp_path / "chunks", space=space)
    store.put(DIGEST, DATA)
    space.note_write_out_of_space(tmp_path)
    assert store.get_for_ranges(DIGEST) == DATA
    assert ATTRIBUTE not in os.listxattr(chunk_path(tmp_path / "chunks", DIGEST))


def test_verify_once_reads_ranges_only_of_verified_unchanged_files(tmp_path: Path) -> None:
    store, file = ChunkStore(tmp_path / "chunks", verify_once=True), chunk_path(tmp_path / "chunks", DIGEST)
    store.put(DIGEST, DATA)
    assert store.read_range(DIGEST, START, STOP) is None
    store.get_for_ranges(DIGEST)
    assert store.read_range(DIGEST, START, STOP) == DATA[START:STOP]
    assert ATTRIBUTE not in os.listxattr(file)
    os.truncate(file, STOP)
    assert store.read_range(DIGEST, START, STOP) is None
