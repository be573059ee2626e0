"""Long reads work in bounded steps, stop when cancelled, and protect their revision from pruning."""

import asyncio
import random
import threading
from contextlib import ExitStack, aclosing
from pathlib import Path

import pytest
from blake3 import blake3

from raftfs import errors, limits
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.read_holds import Claim
from raftfs.server.state import Reader
from raftfs.server.state.commands import CommitFile, ReadHold, SetSettings, SnapshotCreate
from raftfs.server.state.queries.export import EXPORT_HASHED_BYTES_MAX
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.history import list_path_history, read_deleted_entries
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.tables.patches import find_patched
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.server.service.placed_chunks import set_placement
from tests.support.three_services import LINEAR, FakeCluster, fake_cluster, until

CHUNK = limits.CHUNK_BYTES


async def prune(three: FakeCluster) -> None:
    await three.leader.proposer.propose(SetSettings({"history_age_s": 0}))
    await three.leader.retention.prune_history()


async def test_an_export_page_hashes_a_bounded_number_of_patched_bytes(three: FakeCluster) -> None:
    chunks = EXPORT_HASHED_BYTES_MAX // CHUNK + 3
    data, parts = bytearray(chunks * CHUNK), list[Slice | bytes]()
    await three.put("/f", bytes(data))
    for number in range(chunks):  # identical chunks, with patches that are equal or differ in offset or content
        start, at, new = number * CHUNK, number * CHUNK + 1 + number % 2, bytes([1 + number % 3])
        data[at : at + 1] = new
        parts += [Slice("/f", start, at - start), new, Slice("/f", at + 1, start + CHUNK - at - 1)]
    await three.leader.composer.compose(CommitFile("/f", 0), parts, WriteOptions())
    assert (
        three.leader.reader.run_query(find_patched, three.leader.reader.run_query(open_version, "/f").content)
        is not None
    )

    files = three.leader.files
    first, _ = await files.export("/f", LINEAR, limit=100, cursor=None, since=None)
    second, _ = await files.export("/f", LINEAR, limit=100, cursor=first.next, since=None)
    assert sum(chunk.length for chunk in first.entries[0].chunks) == EXPORT_HASHED_BYTES_MAX
    assert second.next is None
    found = [chunk.digest for page in (first, second) for chunk in page.entries[0].chunks]
    assert found == [blake3(data[at : at + CHUNK]).digest() for at in range(0, len(data), CHUNK)]
    assert await three.read("n1", "/f") == data, "its patches are looked up in several steps"


@pytest.mark.parametrize("read", [list_entries, list_path_history, read_deleted_entries])
async def test_a_cancelled_read_frees_the_reader_thread(three: FakeCluster, read) -> None:
    await three.put("/f", b"")
    await three.leader.files.remove("/f", kind="any", recursive=False, if_match=None, write=WriteOptions())
    started, test_ended = threading.Event(), threading.Event()

    def endless(reader: Reader) -> None:
        started.set()
        while not test_ended.is_set():
            reader.run_query(read, "/", limit=10)

    running = asyncio.create_task(three.leader.files.query("/", LINEAR, endless))
    try:
        await until(started.is_set)
        running.cancel()
        await three.put("/new", b"")
        page, _ = await three.leader.files.query(
            "/", LINEAR, lambda reader: reader.run_query(list_entries, "/", limit=10)
        )
        assert [entry.path for entry in page.entries] == ["/new"]
    finally:
        test_ended.set()


async def test_paginated_listing_protects_its_revision_from_pruning(three: FakeCluster) -> None:
    for name in "abc":
        first, _ = await three.put(f"/{name}", b"old")

    async def page(cursor: str | None) -> tuple[int, str | None]:
        files = three.services["n2"].files
        found, _ = await files.query(
            "/", LINEAR, lambda reader: reader.run_query(list_entries, "/", limit=1, cursor=cursor), cursor=cursor
        )
        return found.entries[0].size, found.next

    _, cursor = await page((await page(None))[1])
    await three.put("/c", b"longer")
    await prune(three)
    assert await page(cursor) == (3, None)
    await prune(three)
    with pytest.raises(errors.Pruned):
        await three.read("n1", "/c", ReadOptions(revision=first.revision))


async def test_revision_hold_survives_an_election_and_expires_when_its_node_is_down(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    then = ReadOptions(revision=old.revision)
    with three.services["n3"].files.holds.holding(Claim(ReadHold("/", old.revision), True, "", "download")):
        await three.put("/f", b"new")
        await prune(three)
        three.network.down.add("n3")
        three.log.set_leader("n2")
        await prune(three)
        assert await three.read("n2", "/f", then) == b"old"
        three.clock.advance(limits.HOLD_GRACE_S + 1)
        await prune(three)
        with pytest.raises(errors.Pruned):
            await three.read("n2", "/f", then)


async def test_new_leader_gives_clients_time_to_renew_their_holds(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    then = ReadOptions(revision=old.revision)
    with three.leader.files.holds.holding(Claim(ReadHold("/", old.revision), True, "", "download")):
        await three.put("/f", b"new")
        await prune(three)
    three.log.set_leader("n2")
    await prune(three)
    assert await three.read("n2", "/f", then) == b"old"
    three.clock.advance(limits.HOLD_GRACE_S + 1)
    await prune(three)
    with pytest.raises(errors.Pruned):
        await three.read("n2", "/f", then)


@pytest.mark.parametrize("held", ["/d", "/d/f"])
@pytest.mark.parametrize("is_in_time", [True, False])
async def test_another_token_prolongs_a_hold_only_if_it_came_in_time(
    three: FakeCluster, held: str, is_in_time: bool
) -> None:
    old, _ = await three.put("/d/f", b"old", parents=True)
    first = Claim(ReadHold("/d", old.revision), True, "first", "listing")
    second = Claim(ReadHold(held, old.revision), held == "/d", "second", "open")
    holds = three.services["n2"].files.holds
    holds.renew(first, 1000)
    await three.leader.retention.holds.publish(will_prune=True)
    if is_in_time:
        holds.renew(second, 1000)
    await three.put("/d/f", b"new")
    await prune(three)
    holds.renew(second, 1000)
    await prune(three)
    holds.release(first)
    await prune(three)
    assert three.leader.reader.run_query(load_read_holds) == ({second.hold} if is_in_time else set())


async def test_file_that_a_slow_listing_opens_outlasts_the_listing(three: FakeCluster) -> None:
    old, _ = await three.put("/d/f", b"old", parents=True)
    holds = three.services["n2"].files.holds
    with holds.holding(Claim(ReadHold("/d", old.revision), True, "app", "listing")):
        await three.put("/d/f", b"new")
        await prune(three)
        holds.renew(Claim(ReadHold("/d/f", old.revision), False, "app", "open"), 1000)
        await three.leader.collector.run_round()  # polls the members
    await prune(three)
    assert await three.read("n2", "/d/f", ReadOptions(revision=old.revision)) == b"old"


async def test_outage_of_another_member_does_not_prolong_a_hold(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    with three.services["n2"].files.holds.holding(Claim(ReadHold("/f", old.revision), False, "", "download")):
        await three.put("/f", b"new")
        await prune(three)
        three.network.down.add("n3")
    await prune(three)
    assert not three.leader.reader.run_query(load_read_holds)


async def test_hold_of_an_open_file_is_recorded_before_pruning_is_due(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    three.services["n3"].files.hold_open_entry(old, old.revision)
    await three.leader.collector.run_round()  # polls the members
    await three.leader.retention.prune_history()
    assert three.leader.reader.run_query(load_read_holds)


@pytest.mark.parametrize("downloads", [70, pytest.param(1000, marks=pytest.mark.deep)])
async def test_many_downloads_each_protect_their_own_revision(three: FakeCluster, downloads: int) -> None:
    with ExitStack() as holds:
        for number in range(downloads):
            last, _ = await three.put("/f", b"%d" % number)
            holds.enter_context(
                three.services["n2"].files.holds.holding(Claim(ReadHold("/", last.revision), True, "", "download"))
            )
        await three.put("/f", b"new")
        await prune(three)
        assert await three.read("n2", "/f", ReadOptions(revision=last.revision)) == b"%d" % (downloads - 1)
    await prune(three)
    assert not three.leader.reader.run_query(load_read_holds)


@pytest.mark.deep
async def test_revision_holds_do_not_count_towards_the_snapshot_limit(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    for number in range(limits.SNAPSHOTS_MAX - 1):
        await three.leader.proposer.propose(SnapshotCreate(str(number), 0, None))
    with three.leader.files.holds.holding(Claim(ReadHold("/", old.revision), True, "", "download")):
        new, _ = await three.put("/f", b"new")
        await prune(three)
        await three.leader.proposer.propose(SnapshotCreate("last", 0, None))
        with three.leader.files.holds.holding(Claim(ReadHold("/", new.revision), True, "", "download")):
            await three.put("/f", b"newest")
            await prune(three)
            found = [await three.read("n1", "/f", ReadOptions(revision=one.revision)) for one in (old, new)]
            assert found == [b"old", b"new"]


async def test_slow_download_protects_its_chunks_on_other_members(tmp_path: Path) -> None:
    data = random.Random(0).randbytes(6 * CHUNK)
    async with fake_cluster(tmp_path, 4) as four:
        await set_placement(four, "n1 n2 n3", "n1 n2 n3")
        await four.put("/f", data)
        opened = await four.services["n4"].files.open("/f", LINEAR)
        async with aclosing(opened.read(0, len(data))) as pieces:
            first = await anext(pieces)
            await four.put("/f", b"replaced")
            await prune(four)
            await four.collect_garbage()
            assert first + b"".join([piece async for piece in pieces]) == data
        await prune(four)
        await four.collect_garbage()
        assert four.digests("n1") == set()
