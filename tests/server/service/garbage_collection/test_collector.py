"""Unreferenced chunks are deleted, except those that an upload has just stored or that a client is still reading."""

import asyncio
import os
import random
import re
from contextlib import aclosing, suppress
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.store import Data
from raftfs.server.service import WriteOptions
from raftfs.server.state.commands import Remove, SetSettings
from tests.fault_injection.simulation.planted.chunk_faults import keeping_grace_periods
from tests.support.corruption import flip_bit_in_place
from tests.support.seeds import choose_seed
from tests.support.three_services import GRACE_S, LINEAR, FakeCluster, fake_cluster, pieces, until

EPOCHS = 10


class StoreThatIgnoresRepeatedPuts(ChunkStore):
    """An injected fault: storing an unreferenced chunk again does not restart its grace period."""

    def put(self, digest: bytes, data: Data, *, verified: bool = False) -> bool:
        with keeping_grace_periods(self.garbage, [digest]):
            return super().put(digest, data, verified=verified)


async def _leave_orphan_chunks(three: FakeCluster, data: bytes) -> None:
    with suppress(errors.DigestMismatch):
        await three.put("/never", pieces(data), sha256=bytes(32))


async def _pass_time(three: FakeCluster, seconds: float, rng: random.Random) -> None:
    """Advance the clock, running garbage collection on random nodes along the way."""
    while seconds > 0:
        await three.services[rng.choice(three.names)].collector.run_round()
        step_s = min(seconds, GRACE_S * rng.random() / 3)
        three.clock.advance(step_s)
        seconds -= step_s


async def _race_upload_with_collection(three: FakeCluster, path: str, rng: random.Random) -> bytes:
    """Upload a chunk that is about to be collected, and return its digest. The peers store it again, but their
    responses are delayed for almost half the grace period."""
    data = rng.randbytes(limits.INLINE_FILE_BYTES_MAX + 1)
    await _leave_orphan_chunks(three, data)
    await _pass_time(three, GRACE_S * rng.uniform(0.5, 1.5), rng)
    peers = [name for name in three.names if name != three.log.leader]
    done = three.network.processed.copy()
    for peer in peers:
        three.network.block(peer, "chunk.put", done=True)
    uploads = [asyncio.create_task(three.put(path, data)), asyncio.create_task(_leave_orphan_chunks(three, data))]
    await until(
        lambda: all(three.network.processed[peer, "chunk.put"] >= done[peer, "chunk.put"] + 2 for peer in peers)
    )
    await _pass_time(three, GRACE_S * rng.uniform(0.2, 0.45), rng)
    for peer in peers:
        three.network.unblock(peer, "chunk.put")
    await asyncio.gather(*uploads)
    return hash_chunk(data)


def _replica_count(three: FakeCluster, digest: bytes) -> int:
    return sum(store.has(digest) for store in three.stores.values())


async def test_batch_of_small_chunks_stored_again_is_not_collected(three: FakeCluster) -> None:
    """The chunks were about to be collected, and the peers' responses are delayed for almost half the grace period."""
    contents = [b"1", b"2", b"3"]
    name = "a-name-that-nobody-can-guess"
    await three.leader.uploads.stage_many(name, "/f", contents, WriteOptions())
    await three.leader.uploads.abort_by_name(name, WriteOptions())
    for seconds in (0, 0.9 * GRACE_S):
        three.clock.advance(seconds)
        for service in three.services.values():
            await service.collector.run_round()
    for peer in ("n2", "n3"):
        three.network.block(peer, "chunk.puts", done=True)
    done = three.network.processed.copy()
    again = asyncio.create_task(three.leader.uploads.stage_many(name, "/f", contents, WriteOptions()))
    await until(
        lambda: all(three.network.processed[peer, "chunk.puts"] > done[peer, "chunk.puts"] for peer in ("n2", "n3"))
    )
    three.clock.advance(0.45 * GRACE_S)
    for service in three.services.values():
        await service.collector.run_round()
    for peer in ("n2", "n3"):
        three.network.unblock(peer, "chunk.puts")
    await again
    await three.collect_garbage()
    assert [_replica_count(three, hash_chunk(data)) for data in contents] == [3, 3, 3]


async def test_longest_grace_period_applies_to_all_members(three: FakeCluster) -> None:
    """The leader relies on its own grace period, so its peers must retain chunks for that long."""
    three.settings["chunk_grace_s"] = 1.0
    collector = (await three.restart("n2")).collector
    await _leave_orphan_chunks(three, os.urandom(limits.INLINE_FILE_BYTES_MAX + 1))
    await until(lambda: len(three.digests("n2")) == 1)
    await collector.run_round()
    three.clock.advance(GRACE_S / 2)
    await collector.run_round()
    assert len(three.digests("n2")) == 1
    three.network.down.add("n1")
    three.clock.advance(GRACE_S)
    with pytest.raises(errors.Unavailable):
        await collector.run_round()
    three.network.down.clear()
    await collector.run_round()
    assert not three.digests("n2")


async def test_upload_that_races_garbage_collection_keeps_all_replicas(three: FakeCluster) -> None:
    rng = random.Random(choose_seed())
    digests = []
    for epoch in range(EPOCHS):
        three.log.set_leader(rng.choice(three.names))
        digests.append(await _race_upload_with_collection(three, f"/{epoch}", rng))
        assert _replica_count(three, digests[-1]) == 3
    await three.collect_garbage()
    assert [three.digests(name) for name in three.names] == [set(digests)] * 3


async def test_race_detects_a_store_that_ignores_repeated_puts(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, store=StoreThatIgnoresRepeatedPuts) as three:
        rng = random.Random(1)
        for _ in range(200):
            if _replica_count(three, await _race_upload_with_collection(three, "/f", rng)) < 3:
                return
    pytest.fail("no race lost a replica")


async def test_slow_reader_keeps_its_chunks_after_they_become_unreferenced(three: FakeCluster) -> None:
    data = os.urandom(2 * limits.CHUNK_BYTES)
    await three.put("/f", data)
    store = three.stores["n1"]
    opened = await three.leader.files.open("/f", LINEAR)
    async with aclosing(opened.read(0, len(data))) as stream:
        got = [await anext(stream)]
        store.report_unreferenced(store.digests())
        store.collect(lambda _: False, store.clock())
        got += [piece async for piece in stream]
    assert b"".join(got) == data
    assert store.collect(lambda _: False, store.clock()).deleted == 2


async def test_nothing_is_collected_by_a_node_that_may_lag(three: FakeCluster) -> None:
    """The node acknowledged a chunk, then was cut off for longer than the grace period before learning of the file."""
    await three.put("/f", os.urandom(limits.INLINE_FILE_BYTES_MAX + 1))
    data = os.urandom(1000)
    three.stores["n3"].put(hash_chunk(data), data)
    await three.services["n3"].collector.run_round()
    three.network.down.add("n3")
    three.clock.advance(GRACE_S + 1)
    with pytest.raises(errors.Unavailable):
        await three.services["n3"].collector.run_round()
    assert three.stores["n3"].has(hash_chunk(data))


async def test_chunk_that_an_earlier_round_found_referenced_is_collected_after_its_release(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as single:
        await single.put("/f", bytes(limits.INLINE_FILE_BYTES_MAX + 1))
        await single.collect_garbage()
        assert single.digests("n1")
        for command in (SetSettings({"history_age_s": 0}), Remove("/f")):
            await single.leader.proposer.propose(command)
        await single.leader.retention.prune_history()
        await single.collect_garbage()
        assert not single.digests("n1")


async def _make_chunk_due(three: FakeCluster, name: str) -> bytes:
    """Return the data of an unreferenced chunk that the member's next round would delete."""
    data = bytes(limits.INLINE_FILE_BYTES_MAX + 1)
    three.stores[name].put(hash_chunk(data), data)
    await three.services[name].collector.run_round()
    three.clock.advance(GRACE_S + 1)
    return data


async def test_chunk_that_is_committed_after_the_first_barrier_of_a_round_is_kept(three: FakeCluster) -> None:
    """The leader no longer reports the chunk as undecided, and the collecting node has not applied its command."""
    data = await _make_chunk_due(three, "n3")
    barriers = three.log.barriers
    release = three.log.barrier_release = asyncio.Event()
    collecting = asyncio.create_task(three.services["n3"].collector.run_round())
    await until(lambda: three.log.barriers > barriers)
    await asyncio.sleep(0)  # the barrier catches up, and then waits for its release
    three.log.barrier_release = None
    async with three.member_down("n3"):
        await three.put("/f", data)
    release.set()
    await collecting
    assert three.stores["n3"].has(hash_chunk(data))


async def test_nothing_is_collected_without_the_status_of_the_leader(three: FakeCluster) -> None:
    """Barriers succeed, but only the status lists the undecided chunks."""
    data = await _make_chunk_due(three, "n3")
    del three.network.handlers["n1", "status"]
    with pytest.raises(errors.Unavailable, match="the leader did not report"):
        await three.services["n3"].collector.run_round()
    assert three.stores["n3"].has(hash_chunk(data))


async def test_untrusted_state_decides_no_deletion_here_or_on_a_peer(three: FakeCluster) -> None:
    data = await _make_chunk_due(three, "n1")
    three.leader.context.consensus.rejoin_reason = "its state has diverged"
    with pytest.raises(errors.Unavailable, match="diverged"):
        await three.leader.collector.run_round()
    assert three.stores["n1"].has(hash_chunk(data))
    with pytest.raises(errors.Unavailable, match="diverged"):
        await three.network.deliver("n3", "n1", "chunk.referenced", hash_chunk(data)[:1])


async def test_list_of_referenced_chunks_for_a_peer_includes_every_committed_one(three: FakeCluster) -> None:
    data = bytes(limits.INLINE_FILE_BYTES_MAX + 1)
    digest = hash_chunk(data)
    three.log.slow.add("n2")
    await three.put("/f", data)
    assert await three.network.deliver("n3", "n2", "chunk.referenced", digest[:1]) == digest


@pytest.mark.parametrize("is_rewritten", [False, True], ids=["in the database", "rewritten into the WAL"])
async def test_without_verified_reads_a_corrupt_page_deletes_no_chunk(tmp_path: Path, is_rewritten: bool) -> None:
    data = random.Random(1).randbytes(limits.INLINE_FILE_BYTES_MAX + 1)
    digest = hash_chunk(data)
    database = tmp_path / "n1" / "state.db"
    async with fake_cluster(tmp_path, 1, verify_reads=False) as single:
        await single.put("/file", data)
        single.machines["n1"].wal.checkpoint()
        with single.machines["n1"].node_local_transaction() as (db, _):
            db.execute("PRAGMA shrink_memory")  # so that the writer reads its pages from the file again
        for found in re.finditer(re.escape(digest), database.read_bytes()):
            flip_bit_in_place(database, found.end() - 1)
        if is_rewritten:
            await single.put("/neighbor", data[::-1])
        await single.leader.collector.run_round()  # starts the grace period
        single.clock.advance(GRACE_S + 1)
        with pytest.raises(errors.CorruptData, match=r"state\.db: page"):
            await single.leader.collector.run_round()
        assert single.stores["n1"].has(digest)
