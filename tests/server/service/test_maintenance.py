"""Backfill, garbage collection and cluster status."""

import asyncio
import os
from pathlib import Path

import msgspec
import pytest

from raftfs import errors, limits
from raftfs.server.chunks import ChunkCorrupt, hash_chunk
from raftfs.server.state.commands import ChunkRef, Copy, UploadAbort, UploadBegin, UploadChunk
from tests.support.three_services import GRACE_S, FakeCluster, RecordingStore, fake_cluster, until

BIG = os.urandom(2 * limits.CHUNK_BYTES + 1)


async def test_returning_node_backfills_missing_chunks(three: FakeCluster) -> None:
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    back = three.services["n3"]
    seen = [three.missing_chunks("n3")]
    await back.backfill.run_round()
    seen.append(three.missing_chunks("n3"))
    three.log.catch_up("n3")
    for _ in range(2):
        await back.backfill.run_round()
        seen.append(three.missing_chunks("n3"))
    assert seen == [None, 0, 3, 0]  # not checked yet; entry not applied yet; found missing; fetched
    assert three.digests("n3") == three.digests("n1")


async def test_backfill_resumes_when_the_peers_are_reachable_again(three: FakeCluster) -> None:
    three.network.down.add("n3")
    await three.put("/f", BIG)
    three.log.catch_up("n3")
    await three.backfill("n3")
    assert three.missing_chunks("n3") == 3
    three.network.down.clear()
    await three.services["n3"].backfill.run_round()
    assert three.missing_chunks("n3") == 0


async def test_chunk_lost_on_all_members_does_not_block_backfill_completion(three: FakeCluster) -> None:
    """Otherwise, after a recovery that lost chunks, new members could never catch up and would never become voters."""
    await three.put("/f", BIG)
    lost = hash_chunk(BIG[-1:])
    await until(lambda: all(three.chunk_file(name, lost).exists() for name in three.names))  # a put waits for only two
    for name in three.names[:2]:
        three.chunk_file(name, lost).unlink()
    back = three.services["n1"].backfill
    three.network.down.add("n3")
    await three.backfill("n1")
    assert (three.missing_chunks("n1"), back.backfilled_index) == (1, 0), "n3 may have it"
    three.chunk_file("n3", lost).unlink()
    await back.run_round()
    assert (three.missing_chunks("n1"), back.backfilled_index) == (1, 0), "nobody asked n3"
    three.network.down.clear()
    await back.run_round()
    assert (three.missing_chunks("n1"), back.backfilled_index) == (1, three.machines["n1"].applied_index)
    three.stores["n3"].put(lost, BIG[-1:])
    await back.run_round()
    assert three.missing_chunks("n1") == 0
    assert lost in three.digests("n1"), "it is looked for ever after"


async def test_backfill_fetches_the_newest_chunks_first(tmp_path: Path) -> None:
    size = limits.BATCHED_CHUNK_BYTES_MAX + 1  # smaller chunks are ordered only from page to page
    files = [os.urandom(size) for _ in range(3 * limits.CHUNK_TRANSFERS_AT_ONCE_MAX)]
    async with fake_cluster(tmp_path, store=RecordingStore) as three:
        async with three.member_down("n3"):
            for number, data in enumerate(files):
                await three.put(f"/{number}", data)
        three.log.catch_up("n3")
        await three.backfill("n3")
        store = three.stores["n3"]
        assert isinstance(store, RecordingStore)
        came = [store.written.index(hash_chunk(data)) for data in files]
        assert sorted(came) == list(range(len(files)))
        # Transfers run concurrently, so a slow chunk may arrive much later than its position, but none much earlier.
        assert all(at - position < limits.CHUNK_TRANSFERS_AT_ONCE_MAX for at, position in enumerate(reversed(came)))


async def test_a_read_does_not_wait_for_the_backfill(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, backfill_mb_per_s=1e-6) as three:
        async with three.member_down("n3"):
            await three.put("/f", BIG)
        three.log.catch_up("n3")
        await three.services["n3"].backfill.run_round()
        slow = asyncio.create_task(three.services["n3"].backfill.run_round())
        await until(lambda: three.services["n3"].replicas.counters.fetched == 1)  # the next chunk would take weeks
        assert await three.read("n3", "/f") == BIG
        assert not slow.done()
        slow.cancel()


async def test_backfill_skips_chunks_that_a_read_fetched_meanwhile(tmp_path: Path) -> None:
    data = os.urandom(2 * limits.CHUNK_BYTES)
    async with fake_cluster(tmp_path, backfill_mb_per_s=limits.CHUNK_BYTES / 1e6) as three:
        async with three.member_down("n3"):
            await three.put("/f", data)
        three.log.catch_up("n3")
        counters = three.services["n3"].replicas.counters
        backfill = asyncio.create_task(three.backfill("n3"))
        await until(lambda: len(three.digests("n3")) > 0)  # the second chunk waits for one second
        assert await three.read("n3", "/f") == data
        await backfill
        assert counters.fetched_bytes == len(data)
        assert three.missing_chunks("n3") == 0


async def test_fetch_falls_back_to_a_replica_owner_that_backfill_did_not_know(three: FakeCluster) -> None:
    """Reads and backfill share one transfer. The member that was expected to have the chunk has lost it."""
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    three.chunk_file("n1", hash_chunk(BIG[-1:])).unlink()
    got = await three.services["n3"].replicas.fetch(ChunkRef(hash_chunk(BIG[-1:]), 1), ["n1"])
    assert got == BIG[-1:]


async def test_files_with_lost_chunks_are_named_in_the_log(
    three: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await three.put("/f", BIG)
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))
    for name in three.names:
        three.chunk_file(name, hash_chunk(BIG[-1:])).write_bytes(b"??")
    with pytest.raises(errors.ChunkUnavailable):
        await three.read("n1", "/f")
    await three.backfill("n1")
    status = await three.services["n2"].cluster.status()
    assert [member.lost_chunks for member in status.members] == [1, 0, 0]
    assert "no member has an intact replica of 1 chunk. This affects 1 file: /f (file of revision 1)" in caplog.text
    await three.put("/again", BIG)
    await three.backfill("n1")
    assert three.services["n1"].backfill.lost_chunk_count == 0
    assert await three.read("n1", "/f") == BIG


async def test_quarantined_replica_is_restored_when_it_is_readable_again(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))
    lost = hash_chunk(BIG[-1:])
    for name in three.names:
        three.chunk_file(name, lost).write_bytes(b"??")
        with pytest.raises(ChunkCorrupt):
            three.stores[name].get(lost)
    quarantined = three.chunk_file("n1", lost).parents[1] / "quarantine" / lost.hex()
    quarantined.write_bytes(BIG[-1:])
    await three.backfill("n1")
    assert three.missing_chunks("n1") == 0
    quarantined = three.chunk_file("n2", lost).parents[1] / "quarantine" / lost.hex()
    quarantined.write_bytes(BIG[-1:])
    three.network.down.update(("n1", "n3"))
    assert await three.services["n2"].replicas.get(ChunkRef(lost, 1)) == BIG[-1:], "a read does not wait for that"


async def test_corruption_record_of_an_unreferenced_chunk_is_cleared(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    stray = os.urandom(100)
    node = three.services["n1"]
    three.stores["n1"].put(hash_chunk(stray), stray)
    three.chunk_file("n1", hash_chunk(stray)).write_bytes(b"??")
    with pytest.raises(ChunkCorrupt):
        three.stores["n1"].get(hash_chunk(stray))
    await until(lambda: node.replicas.recent_corruptions == {hash_chunk(stray): None})
    await three.backfill("n1")
    assert node.replicas.recent_corruptions == {}


async def test_chunk_that_other_members_collected_is_not_reported_as_lost(three: FakeCluster) -> None:
    """A lagging member's state still has an upload whose chunks the other members have collected."""
    started = await three.leader.proposer.propose(UploadBegin("/f", 10**9))
    assert started.upload is not None
    data = os.urandom(1000)
    for name in ("n1", "n2"):
        three.stores[name].put(hash_chunk(data), data)
    await three.leader.proposer.propose(UploadChunk(started.upload.id, 0, ChunkRef(hash_chunk(data), 1000)))
    three.log.slow.add("n3")
    await three.leader.proposer.propose(UploadAbort(started.upload.id))
    for seconds in (0, GRACE_S + 1):
        three.clock.advance(seconds)
        for name in ("n1", "n2"):
            await three.services[name].collector.run_round()
    assert three.digests("n1") == three.digests("n2") == set()
    await three.services["n3"].backfill.run_round()
    assert three.missing_chunks("n3") == 1
    await three.services["n3"].backfill.run_round()
    assert (three.missing_chunks("n3"), three.services["n3"].backfill.lost_chunk_count) == (0, 0)


async def test_backfill_skips_chunks_that_are_no_longer_referenced(three: FakeCluster) -> None:
    with pytest.raises(errors.NotFound):
        await three.put("/no/f", BIG)
    await three.services["n3"].backfill.run_round()
    await three.collect_garbage()
    await three.backfill("n3")
    assert three.missing_chunks("n3") == 0


async def test_chunks_of_files_are_never_collected(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await three.collect_garbage()
    assert await three.read("n1", "/f") == BIG
    assert len(three.digests("n1")) == 3


async def test_started_service_runs_backfill_and_collection_periodically(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, backfill_period_s=0.01, collect_period_s=0.01) as three:
        for service in three.services.values():
            await service.start()
        three.network.down.add("n3")
        await three.put("/f", BIG)
        garbage = os.urandom(1000)
        three.stores["n2"].put(hash_chunk(garbage), garbage)
        three.network.down.clear()
        await until(lambda: three.digests("n3") == three.digests("n1"))
        while three.stores["n2"].has(hash_chunk(garbage)):
            three.clock.advance(GRACE_S / 10)
            await asyncio.sleep(0.01)
        assert await three.read("n3", "/f") == BIG


async def test_cluster_status_reports_leader_roles_and_lag(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    for service in three.services.values():
        await service.backfill.run_round()
    three.network.down.add("n3")
    status = await three.leader.cluster.status()
    assert status.leader is not None
    assert (status.cluster_id, status.leader.id, status.quorum, status.revision) == ("c", "n1", True, 1)
    assert status.state_hash == three.machines["n1"].state_hash.hex()
    assert [(m.id, m.role, m.reachable) for m in status.members] == [
        ("n1", "leader", True),
        ("n2", "follower", True),
        ("n3", "follower", False),
    ]
    assert [m.lag for m in status.members] == [0, 0, None]
    assert status.members[0].missing_chunks == 0


async def test_readiness_checks_fail_without_a_quorum_or_leader(three: FakeCluster) -> None:
    def failing_checks(name: str) -> list[str]:
        return [check for check, passed, _ in three.services[name].cluster.readiness_checks() if not passed]

    assert [failing_checks(name) for name in three.names] == [[], [], []]
    three.network.down |= {"n2", "n3"}
    three.clock.advance(60.0)
    assert failing_checks("n1") == ["quorum"]
    assert failing_checks("n2") == ["quorum"]
    three.log.set_leader(None)
    assert failing_checks("n2") == ["leader", "quorum"]
    assert three.services["n2"].cluster.leader is None


@pytest.mark.parametrize(
    ("kind", "payload"),
    [
        ("chunk.put", b"x"),
        ("chunk.put", b"x" * 32),
        ("chunk.put", b"x" * 100),
        ("chunk.put", hash_chunk(b"") + b""),
        ("chunk.put", bytes(limits.CHUNK_BYTES + 33)),
        ("chunk.puts", b"x"),
        ("chunk.puts", msgspec.msgpack.encode({})),
        ("chunk.puts", msgspec.msgpack.encode({hash_chunk(b""): b""})),
        ("chunk.have", b"x"),
        ("chunk.have", bytes(32 * (limits.BACKFILL_PAGE_CHUNKS + 1))),
        ("chunk.get", b"../x"),
        ("chunk.gets", bytes(32 * (limits.BACKFILL_BATCH_CHUNKS + 1))),
        ("chunk.lost", b"x"),
    ],
)
async def test_malformed_chunk_requests_from_a_peer_are_rejected(tmp_path: Path, kind: str, payload: bytes) -> None:
    async with fake_cluster(tmp_path, count=2) as two:
        with pytest.raises(errors.InvalidRequest):
            await two.network.deliver("n1", "n2", kind, payload)
        assert two.digests("n2") == set()


async def test_each_chunk_of_a_batch_is_stored_with_exactly_its_bytes(tmp_path: Path) -> None:
    chunks = {hash_chunk(data): data for data in (b"a" * 40_000, b"b" * 50_000)}
    async with fake_cluster(tmp_path, count=2) as two:
        await two.network.deliver("n1", "n2", "chunk.puts", msgspec.msgpack.encode(chunks))
        for digest, data in chunks.items():
            (file,) = tmp_path.rglob(f"*{digest.hex()[-32:]}")
            assert file.stat().st_size == len(data)
            assert file.read_bytes() == data


async def test_copying_a_file_transfers_no_chunks(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    copies = 2 * len(three.digests("n1"))
    await until(lambda: three.leader.replicas.counters.sent == copies)  # the third replica follows the response
    sent = three.leader.replicas.counters.sent
    await three.leader.proposer.propose(Copy("/f", "/g"))
    assert three.leader.replicas.counters.sent == sent
    assert await three.read("n2", "/g") == BIG
