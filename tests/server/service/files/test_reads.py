"""Reads: consistency levels, and correct data despite missing, corrupt or replaced chunks."""

import asyncio
import logging
import os
import threading
from contextlib import AsyncExitStack, aclosing
from operator import methodcaller
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.piece_reader import READ_RECENT_CHUNKS_MAX
from raftfs.server.service.files.slices import Slice
from raftfs.server.state import Reader
from raftfs.server.state.commands import CommitFile, MakeDirectory, Page, Remove
from raftfs.server.state.reads.listings import list_entries
from tests.support.corruption import flip_bit_in_place
from tests.support.three_services import LINEAR, STALE, FakeCluster, RecordingStore, fake_cluster, only, pieces, until

CHUNK = limits.CHUNK_BYTES
BIG = os.urandom(2 * CHUNK + 12_345)
FIRST = hash_chunk(BIG[:CHUNK])


async def wait_until_replicated(three: FakeCluster) -> None:
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))


async def test_range_reads_return_the_requested_bytes(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    opened = await three.services["n2"].files.open("/f", LINEAR)
    end = len(BIG)
    for start, stop in [
        (0, 0),
        (0, 1),
        (0, CHUNK),
        (1, CHUNK),
        (CHUNK - 1, CHUNK + 1),
        (CHUNK, 2 * CHUNK),
        (CHUNK + 5, CHUNK + 6),
        (10, end),
        (end - 1, end),
        (end, end),
        (2 * CHUNK, end),
    ]:
        assert b"".join([piece async for piece in opened.read(start, stop)]) == BIG[start:stop], (start, stop)


async def test_small_range_reads_load_a_chunk_once_and_the_cache_is_bounded(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, store=RecordingStore) as three:
        await three.put("/f", BIG)
        await until(lambda: FIRST in three.digests("n2"))
        files = three.services["n2"].files  # a follower stores no block checksums when it writes
        opened = await files.open("/f", LINEAR)
        for start in range(0, CHUNK, CHUNK // 16):
            assert b"".join([piece async for piece in opened.read(start, start + 10)]) == BIG[start : start + 10]
        store = three.stores["n2"]
        assert isinstance(store, RecordingStore)
        assert store.read == [FIRST]
        for number in range(READ_RECENT_CHUNKS_MAX + 1):
            await three.put(f"/g{number}", os.urandom(limits.INLINE_FILE_BYTES_MAX + 1))
            await until(lambda: three.digests("n2") == three.digests("n1"))
            opened = await files.open(f"/g{number}", LINEAR)
            assert [piece async for piece in opened.read(0, 1)]
        assert len(files._read_memory.chunk_cache) == READ_RECENT_CHUNKS_MAX
        assert FIRST not in files._read_memory.chunk_cache


async def test_ranges_that_are_too_long_for_block_checksums_load_a_chunk_once(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, store=RecordingStore) as three:
        await three.put("/f", BIG)
        await until(lambda: FIRST in three.digests("n2"))
        opened = await three.services["n2"].files.open("/f", LINEAR)
        size = limits.READ_BLOCKS_BYTES_MAX + 1
        for start in range(0, CHUNK - size, size):
            assert b"".join([piece async for piece in opened.read(start, start + size)]) == BIG[start : start + size]
        store = three.stores["n2"]
        assert isinstance(store, RecordingStore)
        assert store.read == [FIRST]


async def test_ranges_outside_the_file_are_rejected(three: FakeCluster) -> None:
    await three.put("/f", b"12345")
    opened = await three.leader.files.open("/f", LINEAR)
    for start, stop in ((-1, 1), (2, 1), (0, 6), (6, 6)):
        with pytest.raises(errors.RangeNotSatisfiable):
            opened.read(start, stop)


async def test_range_reads_of_an_inline_file_return_the_requested_bytes(three: FakeCluster) -> None:
    await three.put("/f", b"12345")
    opened = await three.leader.files.open("/f", LINEAR)
    assert [piece async for piece in opened.read(1, 4)] == [b"234"]
    assert [piece async for piece in opened.read(2, 2)] == []


async def test_opening_a_missing_path_a_directory_or_an_invalid_path_fails(three: FakeCluster) -> None:
    files = three.leader.files
    await three.leader.proposer.propose(MakeDirectory("/d"))
    with pytest.raises(errors.NotFound):
        await files.open("/x", LINEAR)
    with pytest.raises(errors.IsADirectory):
        await files.open("/d", LINEAR)
    with pytest.raises(errors.InvalidPath):
        await files.open("/d/../../etc/passwd", LINEAR)
    page, info = await files.query("/", LINEAR, lambda reader: reader.run_query(list_entries, "/", limit=10))
    assert [entry.path for entry in page.entries] == ["/d"]
    assert (info.revision, info.stale, info.age_ms) == (1, False, None)


async def test_linearizable_read_on_a_lagging_follower_sees_the_latest_write(three: FakeCluster) -> None:
    three.network.down.add("n3")
    await three.put("/f", b"new")
    three.network.down.clear()
    with pytest.raises(errors.NotFound):
        await three.read("n3", "/f", STALE)
    assert await three.read("n3", "/f") == b"new"


async def test_only_stale_and_bounded_reads_succeed_without_a_quorum(three: FakeCluster) -> None:
    await three.put("/f", b"data")
    survivor = three.services["n2"].files
    await survivor.stat("/f", STALE)
    three.network.down |= {"n1", "n3"}
    three.clock.advance(3.0)
    with pytest.raises(errors.Unavailable) as caught:
        await survivor.stat("/f", LINEAR)
    assert caught.value.retry_after_s
    _, info = await survivor.stat("/f", STALE)
    assert (info.stale, info.age_ms) == (True, 3000)
    _, info = await survivor.stat("/f", ReadOptions(consistency="bounded", max_staleness_s=3.5))
    assert (info.stale, info.age_ms) == (True, 3000)
    with pytest.raises(errors.Unavailable):
        await survivor.stat("/f", ReadOptions(consistency="bounded", max_staleness_s=2.5))


async def test_lagging_node_reports_the_age_of_its_applied_state(three: FakeCluster) -> None:
    """The node is in contact with the leader throughout."""
    lagging = three.services["n3"].files
    await lagging.stat("/", STALE)
    three.log.slow.add("n3")
    await three.put("/f", b"new")
    three.clock.advance(6 * 3600.0)
    _, info = await lagging.stat("/", STALE)
    assert info.age_ms == 6 * 3600 * 1000
    with pytest.raises(errors.Unavailable, match="known to be up to date 21600"):
        await lagging.stat("/", ReadOptions(consistency="bounded", max_staleness_s=1.0))
    three.log.slow.clear()
    three.log.catch_up("n3")
    _, info = await lagging.stat("/", ReadOptions(consistency="bounded", max_staleness_s=1.0))
    assert info.age_ms == 0


async def test_node_that_never_heard_from_a_leader_reports_unknown_staleness(three: FakeCluster) -> None:
    three.network.down |= {"n1", "n3"}
    survivor = three.services["n2"].files
    _, info = await survivor.stat("/", STALE)
    assert (info.stale, info.age_ms) == (True, None)
    with pytest.raises(errors.Unavailable, match="has not caught up yet"):
        await survivor.stat("/", ReadOptions(consistency="bounded"))


async def test_past_revisions_are_readable_and_future_revisions_are_rejected(three: FakeCluster) -> None:
    stat, _ = await three.put("/f", BIG)
    await three.put("/f", b"new")
    assert await three.read("n2", "/f", ReadOptions(revision=stat.revision)) == BIG
    with pytest.raises(errors.InvalidRequest):
        await three.read("n2", "/f", ReadOptions(revision=99))
    with pytest.raises(errors.Unavailable):
        await three.read("n2", "/f", ReadOptions(revision=99, consistency="stale"))


async def test_an_opened_version_survives_replacement_and_removal(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    opened = await three.services["n2"].files.open("/f", LINEAR)
    async with aclosing(opened.read(0, len(BIG))) as stream:
        got = [await anext(stream)]
        await three.put("/f", b"other")
        await three.leader.proposer.propose(Remove("/f"))
        await three.collect_garbage()
        got += [piece async for piece in stream]
    assert b"".join(got) == BIG


async def test_missing_chunk_is_fetched_and_stored_during_a_read(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    opened = await three.services["n2"].files.open("/f", LINEAR)
    for digest in three.digests("n2"):
        three.chunk_file("n2", digest).unlink()
    assert b"".join([piece async for piece in opened.read(0, len(BIG))]) == BIG
    assert three.digests("n2") == three.digests("n1")
    assert three.services["n2"].replicas.counters.fetched == 3


async def test_corrupt_chunk_is_repaired_during_a_read(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    flip_bit_in_place(three.chunk_file("n2", FIRST), CHUNK - 1)
    assert await three.read("n2", "/f") == BIG
    assert three.stores["n2"].get(FIRST) == BIG[:CHUNK]
    assert three.services["n2"].replicas.counters.corrupt == 1


async def test_corrupt_chunk_is_not_served_to_a_peer_and_both_replicas_are_repaired(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    for name in ("n1", "n2"):
        three.chunk_file(name, FIRST).write_bytes(b"damaged")
    assert await three.network.deliver("n2", "n1", "chunk.get", FIRST) == b""
    assert await three.read("n2", "/f") == BIG
    await three.backfill("n1")
    assert three.stores["n1"].get(FIRST) == BIG[:CHUNK]


async def test_wrong_chunk_data_from_a_peer_is_detected(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    three.chunk_file("n2", FIRST).unlink()
    three.network.corrupt_responses("n1")
    assert await three.read("n2", "/f") == BIG


async def test_chunk_missing_on_all_members_fails_the_read_mid_stream(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    last = hash_chunk(BIG[2 * CHUNK :])
    for name in three.names:
        three.chunk_file(name, last).unlink()
    opened = await three.services["n2"].files.open("/f", LINEAR)
    async with aclosing(opened.read(0, len(BIG))) as stream:
        assert await anext(stream) + await anext(stream) == BIG[: 2 * CHUNK]
        with pytest.raises(errors.ChunkUnavailable, match="n1: does not have it"):
            await anext(stream)


async def test_concurrent_readers_share_one_transfer(three: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    body = os.urandom(CHUNK)
    await three.put("/f", body)
    await until(lambda: all(three.digests(name) for name in three.names))
    three.chunk_file("n2", only(three.digests("n2"))).unlink()
    before = sum(three.network.requests[name, "chunk.get"] for name in three.names)
    for name in three.names:  # otherwise the transfer can end before the last reader needs it
        three.network.block(name, "chunk.get")
    readers = asyncio.gather(*(three.read("n2", "/f") for _ in range(5)))
    await until(lambda: caplog.text.count("is missing on this node") == 5)
    for name in three.names:
        three.network.unblock(name, "chunk.get")
    assert await readers == [body] * 5
    assert sum(three.network.requests[name, "chunk.get"] for name in three.names) == before + 1


async def test_closing_a_read_early_releases_its_read_ahead_memory(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    files = three.leader.files
    async with aclosing((await files.open("/f", LINEAR)).read(0, len(BIG))) as stream:
        await anext(stream)
    memory = files._read_memory
    assert memory.current_chunks.used == memory.read_ahead.used == 0
    assert memory.read_ahead.peak_used > 0


async def test_chunks_held_for_internal_readers_are_bounded(three: FakeCluster) -> None:
    """Each paused reader holds a chunk. When memory is exhausted, the next one waits and is then rejected."""
    await three.put("/f", BIG)
    files = three.leader.files
    files._read_memory.wait_timeout_s = 0.05
    capacity = limits.READ_BYTES_MAX // CHUNK
    waits = waits_at("download_memory")
    before_s = waits.total_s()
    async with AsyncExitStack() as stack:
        for _ in range(capacity):
            stream = (await files.open("/f", LINEAR)).read(0, len(BIG))
            await stack.enter_async_context(aclosing(stream))
            await anext(stream)
        assert files._read_memory.current_chunks.used + files._read_memory.read_ahead.used <= (
            limits.READ_BYTES_MAX + limits.READ_AHEAD_BYTES_MAX
        )
        assert waits.total_s() == before_s
        with pytest.raises(errors.Overloaded):
            await three.read("n1", "/f")
        assert waits.total_s() > before_s
    assert await three.read("n1", "/f") == BIG


async def test_patches_held_for_readers_are_bounded(three: FakeCluster) -> None:
    patch = os.urandom(100_000)
    await three.put("/f", BIG)
    rest = Slice("/f", len(patch), len(BIG) - len(patch))
    await three.leader.composer.compose(CommitFile("/f", 0), [patch, rest], WriteOptions())
    files = three.leader.files
    files._read_memory.wait_timeout_s = 0.05
    waits = waits_at("download_patches")
    before_s = waits.total_s()
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(files._read_memory.patches.hold(limits.READ_PATCH_BYTES_MAX - 2 * len(patch)))
        for _ in range(2):
            stream = (await files.open("/f", LINEAR)).read(0, len(BIG))
            await stack.enter_async_context(aclosing(stream))
            await anext(stream)
        assert waits.total_s() == before_s
        with pytest.raises(errors.Overloaded):
            await three.read("n1", "/f")
        assert waits.total_s() > before_s
    assert await three.read("n1", "/f") == patch + BIG[len(patch) :]


async def test_next_chunks_are_requested_before_the_first_has_arrived(three: FakeCluster) -> None:
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.network.block("n1", "chunk.get")
    read = asyncio.create_task(three.read("n3", "/f"))
    await until(lambda: three.network.requests["n1", "chunk.get"] == 3)
    three.network.unblock("n1", "chunk.get")
    assert await read == BIG


async def test_downloads_without_memory_fetch_few_missing_chunks_at_once(three: FakeCluster) -> None:
    """Such a download reads blocks, but its node needs the whole chunk to restore its replica."""
    files = [os.urandom(100_000) for _ in range(3 * limits.CHUNK_TRANSFERS_AT_ONCE_MAX)]
    async with three.member_down("n3"):
        for number, data in enumerate(files):
            await three.put(f"/{number}", data)
    service = three.services["n3"].files
    requests = three.network.requests
    waits = waits_at("download_repairs")
    before_s = waits.total_s()

    async def download(number: int) -> bytes:
        opened = await service.open(f"/{number}", LINEAR)
        return b"".join([piece async for piece in opened.read_for_client(0, opened.stat.size)])

    three.network.block("n1", "chunk.get")
    async with service._read_memory.current_chunks.hold(limits.READ_BYTES_MAX):
        downloads = asyncio.gather(*map(download, range(len(files))))
        await until(lambda: waits.total_s() > before_s or requests["n1", "chunk.get"] == len(files))
        await until(lambda: requests["n1", "chunk.get"] >= limits.CHUNK_TRANSFERS_AT_ONCE_MAX)
        three.network.unblock("n1", "chunk.get")
        assert await downloads == files
    assert three.network.peak_in_flight["n1"] == limits.CHUNK_TRANSFERS_AT_ONCE_MAX * len(FIRST)


async def test_cursor_ahead_of_a_lagging_node_raises_unavailable(three: FakeCluster) -> None:
    for name in ("/a", "/b"):
        await three.put(name, b"x")
    three.network.down.add("n3")
    await three.put("/c", b"x")

    async def list_page(name: str, read: ReadOptions, cursor: str | None) -> Page:
        get = methodcaller("run_query", list_entries, path="/", limit=1, cursor=cursor)
        return (await three.services[name].files.query("/", read, get, cursor=cursor))[0]

    page = await list_page("n1", LINEAR, None)
    with pytest.raises(errors.Unavailable):
        await list_page("n3", STALE, page.next)
    three.network.down.clear()
    page = await list_page("n3", LINEAR, page.next)
    assert [entry.path for entry in page.entries] == ["/b"]


async def test_queued_listing_times_out_at_its_deadline(three: FakeCluster) -> None:
    files, busy = three.leader.files, threading.Event()
    blocker = asyncio.create_task(files._list_thread.call(lambda _: busy.wait()))
    try:
        with pytest.raises(errors.DeadlineExceeded):
            await files.query("/", ReadOptions(timeout_s=0.05), Reader.revision)
    finally:
        busy.set()
        await blocker


async def test_a_reader_that_waits_for_a_peer_can_be_cancelled(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await wait_until_replicated(three)
    three.chunk_file("n2", FIRST).unlink()
    for peer in ("n1", "n3"):
        three.network.block(peer, "chunk.get")
    before = three.network.requests.total()
    reading = asyncio.create_task(three.read("n2", "/f"))
    await until(lambda: three.network.requests.total() > before)
    reading.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reading
    memory = three.services["n2"].files._read_memory
    assert memory.current_chunks.used == memory.read_ahead.used == 0
    for peer in ("n1", "n3"):
        three.network.unblock(peer, "chunk.get")


async def test_single_node_cluster_writes_and_reads_a_large_file(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, count=1) as alone:
        await alone.put("/f", pieces(BIG), size=None)
        assert await alone.read("n1", "/f") == BIG
        await alone.backfill("n1")
        assert alone.missing_chunks("n1") == 0
