"""Small appends are compacted into a chunk once there are enough of them."""

import os

from blake3 import blake3

from raftfs.limits import INLINE_BYTES_MAX, SEALED_BYTES_MIN
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import Append, Stat
from tests.support.three_services import LINEAR, FakeCluster, only, pieces, until


async def append(three: FakeCluster, data: bytes) -> Stat:
    done = await three.leader.uploads.put(Append("/log", 0), UploadBody(pieces(data), len(data)), WriteOptions())
    assert done.stat is not None
    return done.stat


async def test_small_appends_become_a_chunk_on_every_node(three: FakeCluster) -> None:
    line = os.urandom(INLINE_BYTES_MAX)
    count = SEALED_BYTES_MIN // len(line)
    early, *_ = [await append(three, line) for _ in range(count)]
    await until(lambda: all(len(three.digests(name)) == 1 for name in three.names))
    assert only(three.digests("n1")) == blake3(line * count).digest()
    await append(three, b"and on")
    for name in three.names:
        assert await three.read(name, "/log") == line * count + b"and on"
        assert await three.read(name, "/log", ReadOptions(revision=early.revision)) == line


async def test_small_appends_are_compacted_when_a_large_append_follows(three: FakeCluster) -> None:
    small, large = os.urandom(INLINE_BYTES_MAX), os.urandom(INLINE_BYTES_MAX + 1)
    for data in (small, small, large):
        await append(three, data)
    await until(lambda: all(len(three.digests(name)) == 2 for name in three.names))
    assert await three.read("n3", "/log") == small * 2 + large


async def test_appends_do_not_wait_for_compaction(three: FakeCluster) -> None:
    line = os.urandom(INLINE_BYTES_MAX)
    count = SEALED_BYTES_MIN // len(line)
    for peer in ("n2", "n3"):
        three.network.block(peer, "chunk.put")
    for _ in range(count + 3):
        await append(three, line)
    assert await three.read("n2", "/log") == line * (count + 3)
    for peer in ("n2", "n3"):
        three.network.unblock(peer, "chunk.put")
    await until(lambda: all(len(three.digests(name)) == 1 for name in three.names))
    assert await three.read("n2", "/log") == line * (count + 3)


async def test_an_old_version_can_be_exported_with_digests(three: FakeCluster) -> None:
    """An old version may end in the middle of a chunk that was created later."""
    line = os.urandom(INLINE_BYTES_MAX)
    stats = [await append(three, line) for _ in range(SEALED_BYTES_MIN // len(line))]
    await until(lambda: len(three.digests("n1")) == 1)
    for count, stat in enumerate(stats[:3], 1):
        page, _ = await three.leader.files.export(
            "/log", ReadOptions(revision=stat.revision), limit=10, cursor=None, since=None
        )
        assert [chunk.digest for chunk in page.entries[0].chunks] == [blake3(line * count).digest()]
    page, _ = await three.leader.files.export("/log", LINEAR, limit=10, cursor=None, since=None)
    assert {chunk.digest for chunk in page.entries[0].chunks} == three.digests("n1")
