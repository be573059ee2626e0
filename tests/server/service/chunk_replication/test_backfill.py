"""The cost of backfill: batches, bounded memory, and the cursor that spares a restart the comparison of all files."""

import asyncio
import os
import random
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
import pytest

from raftfs import limits
from raftfs.server.chunks import FOLDERS, ChunkCorrupt, hash_chunk
from raftfs.server.service.chunk_replication.backfill_cursor import CURSOR_FILE
from raftfs.server.service.chunk_replication.missing_chunks import BACKFILL_RANGES_MAX, Backlog, SeqRange
from raftfs.server.service.chunk_replication.relay.messages import StoreOrder, encode_order
from raftfs.server.state.commands import ChunkRef, CommitFile, UploadBegin, UploadChunk
from tests.server.service.chunk_replication.counting_store import CountingStore
from tests.server.service.placed_chunks import set_placement
from tests.support.corruption import flip_bit_in_place
from tests.support.three_services import FakeCluster, block_puts, fake_cluster, until

CHUNK_LENGTH = 16


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path, backfill_period_s=600.0, verify_reads=False) as three:
        yield three


async def add_chunks(cluster: FakeCluster, members: str, count: int, path: str = "/f") -> list[bytes]:
    """Write a file of ``count`` tiny chunks that only these members store. Return the digests, oldest first."""
    contents = [f"{path}{number}".encode().ljust(CHUNK_LENGTH) for number in range(count)]
    digests = [hash_chunk(data) for data in contents]
    for name in members.split():
        for digest, data in zip(digests, contents, strict=True):
            cluster.stores[name].put(digest, data)
    propose = cluster.leader.proposer.propose
    upload = (await propose(UploadBegin(path, 60_000))).upload
    assert upload is not None
    for number, digest in enumerate(digests):
        await propose(UploadChunk(upload.id, number * CHUNK_LENGTH, ChunkRef(digest, CHUNK_LENGTH), cluster.names))
    await propose(CommitFile(path, count * CHUNK_LENGTH, upload=upload.id))
    return digests


async def restart(cluster: FakeCluster, name: str) -> CountingStore:
    """Restart a member with a new chunk store. Backfill saves nothing when it stops, so this equals a kill."""
    store = cluster.stores[name] = CountingStore(cluster.folder / name / "chunks", space=cluster.spaces[name])
    await cluster.restart(name)
    return store


def requests(cluster: FakeCluster, kind: str) -> int:
    return sum(cluster.network.requests[name, kind] for name in cluster.names)


async def test_chunks_come_from_the_leader_unless_it_lacks_them(cluster: FakeCluster) -> None:
    fetcher = cluster.services["n3"].replicas.fetcher
    for members, source in (("n1 n2", "n1"), ("n2", "n2")):
        digests = await add_chunks(cluster, members, 16, f"/from-{source}")
        assert {(await fetcher.fetch_chunk(digest))[1] for digest in digests} == {source}


async def test_pull_that_the_leader_has_given_up_on_does_not_delay_backfill(cluster: FakeCluster) -> None:
    (digest,) = await add_chunks(cluster, "n1 n2", 1)
    cluster.network.block("n2", "chunk.pull")
    order = encode_order(StoreOrder(0, digest, "n2", False, False))
    pull = asyncio.create_task(cluster.leader.context.transport.request("n3", "chunk.relay", order, timeout_s=600))
    await until(lambda: requests(cluster, "chunk.pull") == 1)
    await cluster.backfill("n3")
    assert cluster.digests("n3") == {digest}
    assert not pull.done()
    cluster.network.unblock("n2", "chunk.pull")
    await pull


async def test_member_offers_no_downloads_while_it_lacks_chunks(cluster: FakeCluster) -> None:
    member = cluster.services["n3"]
    await cluster.put("/first", b"")
    await cluster.backfill("n3")
    assert member.cluster.serves_downloads
    await add_chunks(cluster, "n1", 3)
    async with cluster.member_down("n1"):
        await cluster.backfill("n3")
    assert not member.cluster.serves_downloads
    await cluster.backfill("n3")
    assert member.cluster.serves_downloads


async def test_member_offers_downloads_while_an_upload_is_arriving(cluster: FakeCluster) -> None:
    member = cluster.services["n3"]
    await cluster.put("/first", b"")
    await cluster.backfill("n3")
    block_puts(cluster, "n3")
    await cluster.put("/f", os.urandom(limits.CHUNK_BYTES))
    for _ in range(3):
        member.replicas.peers.record_relay_progress("n1", None)  # bytes are moving
        await member.backfill.run_round()
        assert cluster.missing_chunks("n3") == 1
        assert member.cluster.serves_downloads


@pytest.mark.parametrize(("bytes_per_s", "at_once"), [(1e6, 1), (1e9, limits.CHUNK_TRANSFERS_AT_ONCE_MAX)])
async def test_backfill_keeps_the_queue_of_a_slow_link_short(
    cluster: FakeCluster, bytes_per_s: float, at_once: int
) -> None:
    """A read that needs a missing chunk waits behind all of these transfers."""
    async with cluster.member_down("n3"):
        for number in range(2 * limits.CHUNK_TRANSFERS_AT_ONCE_MAX):
            await cluster.put(f"/{number}", os.urandom(limits.BATCHED_CHUNK_BYTES_MAX + 1))
    cluster.log.catch_up("n3")
    cluster.network.bytes_per_s = bytes_per_s
    cluster.network.block("n1", "chunk.get")
    backfill = asyncio.create_task(cluster.backfill("n3"))
    await until(lambda: requests(cluster, "chunk.get") > 0)
    await asyncio.sleep(0.05)  # any further transfer starts within a few iterations of the event loop
    assert requests(cluster, "chunk.get") == at_once
    cluster.network.unblock("n1", "chunk.get")
    await backfill
    assert cluster.missing_chunks("n3") == 0


async def test_small_chunks_are_fetched_in_batches(cluster: FakeCluster) -> None:
    digests = await add_chunks(cluster, "n1", limits.BACKFILL_BATCH_CHUNKS + 1)
    await cluster.backfill("n3")
    assert cluster.digests("n3") == set(digests)
    assert [requests(cluster, kind) for kind in ("chunk.gets", "chunk.get")] == [2, 0]
    assert cluster.services["n3"].replicas.counters.fetched_bytes == len(digests) * CHUNK_LENGTH


@pytest.mark.parametrize("fault", ["rejects the request", "corrupt replica", "wrong bytes"])
async def test_chunks_are_fetched_singly_if_a_batch_fails(cluster: FakeCluster, fault: str) -> None:
    async def send_wrong_bytes(peer: str, payload: memoryview) -> bytes:
        return msgspec.msgpack.encode([bytes(CHUNK_LENGTH)] * 3)

    digests = sorted(await add_chunks(cluster, "n1 n2", 3))
    source = cluster.services["n3"].replicas.fetcher.peers_by_ascending_preference(digests[0])[-1]
    if fault == "rejects the request":
        del cluster.network.handlers[source, "chunk.gets"]
    elif fault == "corrupt replica":
        cluster.chunk_file(source, digests[1]).write_bytes(b"??")
    else:
        cluster.network.handlers[source, "chunk.gets"] = send_wrong_bytes
    await cluster.backfill("n3")
    assert [hash_chunk(cluster.chunk_file("n3", digest).read_bytes()) for digest in digests] == digests
    assert requests(cluster, "chunk.get") > 0


@pytest.mark.parametrize("is_new", [True, False])
async def test_more_chunks_than_the_queue_holds_are_counted_and_fetched_in_one_pass(
    cluster: FakeCluster, is_new: bool
) -> None:
    store = await restart(cluster, "n3")
    backfill = cluster.services["n3"].backfill
    backfill.missing.capacity = 10
    if not is_new:
        await backfill.run_round()
    digests = await add_chunks(cluster, "n1", 100)
    await backfill.run_round()
    assert backfill.shortfall.missing == (100, 100 * CHUNK_LENGTH)
    assert backfill.missing.listed_digests()
    assert set(backfill.missing.listed_digests()) <= set(digests[-10:]), "the newest come first"
    listings = store.listings
    store.lookups = 0
    await backfill.run_round()
    assert (backfill.is_complete, cluster.missing_chunks("n3")) == (True, 0)
    assert store.listings == listings
    assert store.lookups <= len(digests)
    assert cluster.digests("n3") == set(digests)


async def test_more_lost_chunks_than_can_be_listed_are_counted_and_found_again(cluster: FakeCluster) -> None:
    digests = await add_chunks(cluster, "n2", 35)
    with_n2 = cluster.log.configuration
    cluster.log.configuration = with_n2.without_member("n2")
    backfill = cluster.services["n3"].backfill
    backfill.missing.capacity = 10
    for _ in range(5):
        await backfill.run_round()
    assert (backfill.is_complete, backfill.lost_chunk_count, len(backfill.missing.lost)) == (True, 35, 10)
    assert await backfill.lost_flags(digests) == b"\1" * 35
    cluster.log.configuration = with_n2
    assert (backfill.is_complete, await backfill.lost_flags(digests)) == (False, bytes(35))
    await backfill.run_round()
    assert (backfill.is_complete, backfill.lost_chunk_count) == (True, 0)
    assert cluster.digests("n3") == set(digests)


def test_backlog_stays_bounded_and_forgets_nothing() -> None:
    numbers = random.Random(1).sample(range(100_000), 500)
    backlog = Backlog()
    for seq in numbers:
        backlog.add(SeqRange(seq, seq, 1, 7))
    assert (len(backlog.ranges), backlog.totals) == (BACKFILL_RANGES_MAX, (500, 3500))
    assert all(map(backlog.covers, numbers))


async def test_restart_examines_only_the_chunks_since_the_last_round(cluster: FakeCluster) -> None:
    await add_chunks(cluster, "n3", 30, "/old")
    await cluster.backfill("n3")
    await add_chunks(cluster, "n3", 4, "/new")
    store = await restart(cluster, "n3")
    backfill = cluster.services["n3"].backfill
    await backfill.run_round()
    assert backfill.backfilled_index == cluster.machines["n3"].applied_index
    assert (store.listings, store.lookups) == (0, 4)


async def test_restart_remembers_the_missing_chunks(cluster: FakeCluster) -> None:
    digests = await add_chunks(cluster, "n1", 30)
    cluster.services["n3"].backfill.missing.capacity = 10
    await cluster.services["n3"].backfill.run_round()
    store = await restart(cluster, "n3")
    await cluster.services["n3"].backfill.run_round()
    assert (store.listings, cluster.digests("n3")) == (0, set(digests))


def delete_file(cluster: FakeCluster, digest: bytes) -> None:
    cluster.chunk_file("n3", digest).unlink()


def delete_file_and_keep_times(cluster: FakeCluster, digest: bytes) -> None:
    directory = cluster.chunk_file("n3", digest).parent
    before = directory.stat()
    delete_file(cluster, digest)
    os.utime(directory, ns=(before.st_atime_ns, before.st_mtime_ns))


def delete_all_chunks(cluster: FakeCluster, digest: bytes) -> None:
    shutil.rmtree(cluster.folder / "n3" / "chunks")


def restore_older_copy(cluster: FakeCluster, digest: bytes) -> None:
    delete_all_chunks(cluster, digest)
    (cluster.folder / "copy").rename(cluster.folder / "n3" / "chunks")


def quarantine_file(cluster: FakeCluster, digest: bytes) -> None:
    cluster.stores["n3"].on_corruption = lambda digest: None  # the process dies before it learns of it
    cluster.chunk_file("n3", digest).write_bytes(b"??")
    with pytest.raises(ChunkCorrupt):
        cluster.stores["n3"].get(digest)


def wait_for_later_timestamps(path: Path) -> None:
    """File times advance in ticks of milliseconds. A change in the cursor's own tick counts as one by the node."""
    probe = path.with_name("clock")
    probe.touch()
    while probe.stat().st_mtime_ns <= path.stat().st_mtime_ns:
        probe.touch()
    probe.unlink()


def corrupt_cursor(cluster: FakeCluster, digest: bytes) -> None:
    delete_file(cluster, digest)
    path = cluster.folder / "n3" / CURSOR_FILE
    flip_bit_in_place(path, path.stat().st_size - 1)


@pytest.mark.parametrize(
    "damage",
    [delete_file, delete_file_and_keep_times, delete_all_chunks, restore_older_copy, quarantine_file, corrupt_cursor],
)
async def test_cursor_does_not_outlive_the_files(
    cluster: FakeCluster, damage: Callable[[FakeCluster, bytes], None]
) -> None:
    shutil.copytree(cluster.folder / "n3" / "chunks", cluster.folder / "copy")
    digests = await add_chunks(cluster, "n1 n3", 3)
    await cluster.backfill("n3")
    wait_for_later_timestamps(cluster.folder / "n3" / CURSOR_FILE)
    damage(cluster, digests[0])
    await restart(cluster, "n3")
    await cluster.backfill("n3")
    assert cluster.digests("n3") == set(digests)


@pytest.mark.parametrize("change", ["placement", "recovery"])
async def test_cursor_is_tied_to_the_placement_and_the_data_directory(cluster: FakeCluster, change: str) -> None:
    await add_chunks(cluster, "n3", 1)
    await cluster.backfill("n3")
    if change == "placement":
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
    else:
        record = cluster.log.configuration.get("n3")
        assert record is not None
        cluster.log.configuration = cluster.log.configuration.with_member(msgspec.structs.replace(record, uuid="new"))
    store = await restart(cluster, "n3")
    await cluster.backfill("n3")
    assert store.listings == 1


async def test_running_node_compares_only_the_directory_that_another_program_changed(cluster: FakeCluster) -> None:
    store = await restart(cluster, "n3")
    digests = await add_chunks(cluster, "n1 n3", 20)
    await cluster.backfill("n3")
    store.listings = 0
    delete_file(cluster, digests[0])
    contents = (b"%d" % number for number in range(100 * FOLDERS))
    neighbor = next(data for data in contents if hash_chunk(data)[0] == digests[0][0])
    store.put(hash_chunk(neighbor), neighbor)  # does not hide the deletion
    await cluster.backfill("n3")
    assert (store.listings, store.has(digests[0])) == (1, True)
    assert cluster.services["n3"].replicas.counters.repaired == 1


async def test_placement_report_sums_the_chunks_again_only_after_a_change(cluster: FakeCluster) -> None:
    statements: list[str] = []
    await cluster.leader.context.housekeeping.call(lambda reader: reader._db.set_trace_callback(statements.append))
    await add_chunks(cluster, "n1", 1)
    used = []
    for path in (None, None, "/g"):
        if path is not None:
            await add_chunks(cluster, "n1", 1, path)
        cluster.clock.advance(3600)
        used.append((await cluster.leader.placement_control.report()).used_bytes)
    assert used == [CHUNK_LENGTH, CHUNK_LENGTH, 2 * CHUNK_LENGTH]
    assert sum("SUM(length)" in statement for statement in statements) == 2
