"""Backfill, garbage collection and cluster status."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import msgspec
import pytest

from raftfs import errors, limits
from raftfs.server.chunks import ChunkCorrupt, hash_chunk
from raftfs.server.state import ChunkRef, Copy, UploadAbort, UploadBegin, UploadChunk
from tests.support.three_services import GRACE_S, Diary, Trio, trio, until

BIG = os.urandom(2 * limits.CHUNK_BYTES + 1)


async def test_a_node_that_was_away_backfills(three: Trio) -> None:
    async with three.without("n3"):
        await three.put("/f", BIG)
    back = three.services["n3"]
    seen = [three.missing("n3")]
    await back.backfill.round()
    seen.append(three.missing("n3"))
    three.log.catch_up("n3")
    for _ in range(2):
        await back.backfill.round()
        seen.append(three.missing("n3"))
    assert seen == [None, 0, 3, 0]  # not checked yet; entry not applied yet; found missing; fetched
    assert three.digests("n3") == three.digests("n1")


async def test_backfill_goes_on_when_the_peers_are_back(three: Trio) -> None:
    three.network.down.add("n3")
    await three.put("/f", BIG)
    three.log.catch_up("n3")
    await three.backfill("n3")
    assert three.missing("n3") == 3
    three.network.down.clear()
    await three.services["n3"].backfill.round()
    assert three.missing("n3") == 0


async def test_a_chunk_that_no_member_has_any_more_holds_up_nothing(three: Trio) -> None:
    """Otherwise, after a recovery that lost chunks, new members could never catch up and would never become voters."""
    await three.put("/f", BIG)
    lost = hash_chunk(BIG[-1:])
    await until(lambda: all(three.chunk_file(name, lost).exists() for name in three.names))  # a put waits for only two
    for name in three.names[:2]:
        three.chunk_file(name, lost).unlink()
    back = three.services["n1"].backfill
    three.network.down.add("n3")
    await three.backfill("n1")
    assert (three.missing("n1"), back.complete_index) == (1, 0), "n3 may have it"
    three.chunk_file("n3", lost).unlink()
    await back.round()
    assert (three.missing("n1"), back.complete_index) == (1, 0), "nobody asked n3"
    three.network.down.clear()
    await back.round()
    assert (three.missing("n1"), back.complete_index) == (1, three.machines["n1"].applied_index)
    three.stores["n3"].put(lost, BIG[-1:])
    await back.round()
    assert three.missing("n1") == 0
    assert lost in three.digests("n1"), "it is looked for ever after"


async def test_the_newest_chunks_come_first(tmp_path: Path) -> None:
    files = [os.urandom(limits.INLINE_BYTES_MAX + 1) for _ in range(3 * limits.CHUNK_TRANSFERS_AT_ONCE_MAX)]
    async with trio(tmp_path, store=Diary) as three:
        async with three.without("n3"):
            for number, data in enumerate(files):
                await three.put(f"/{number}", data)
        three.log.catch_up("n3")
        await three.backfill("n3")
        store = three.stores["n3"]
        assert isinstance(store, Diary)
        came = [store.came.index(hash_chunk(data)) for data in files]
        assert sorted(came) == list(range(len(files)))
        # Transfers run concurrently, so a slow chunk may arrive much later than its position, but none much earlier.
        assert all(at - place < limits.CHUNK_TRANSFERS_AT_ONCE_MAX for at, place in enumerate(reversed(came)))


async def test_a_read_does_not_wait_for_the_backfill(tmp_path: Path) -> None:
    async with trio(tmp_path, backfill_mb_per_s=1e-6) as three:
        async with three.without("n3"):
            await three.put("/f", BIG)
        three.log.catch_up("n3")
        await three.services["n3"].backfill.round()
        slow = asyncio.create_task(three.services["n3"].backfill.round())
        await until(lambda: three.services["n3"].replicas.counters.fetched == 1)  # the next chunk would take weeks
        assert await three.read("n3", "/f") == BIG
        assert not slow.done()
        slow.cancel()


async def test_a_read_finds_a_holder_that_the_backfill_did_not_know(three: Trio) -> None:
    """Reads and backfill share one transfer. The member that was expected to have the chunk has lost it."""
    async with three.without("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    three.chunk_file("n1", hash_chunk(BIG[-1:])).unlink()
    got = await three.services["n3"].replicas.fetch(ChunkRef(hash_chunk(BIG[-1:]), 1), ["n1"])
    assert got == BIG[-1:]


async def test_files_that_no_member_can_make_whole_are_named(three: Trio, caplog: pytest.LogCaptureFixture) -> None:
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
    assert three.services["n1"].backfill.lost == 0
    assert await three.read("n1", "/f") == BIG


async def test_a_copy_that_a_disk_can_read_again_is_taken_back(three: Trio) -> None:
    await three.put("/f", BIG)
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))
    lost = hash_chunk(BIG[-1:])
    for name in three.names:
        three.chunk_file(name, lost).write_bytes(b"??")
        with pytest.raises(ChunkCorrupt):
            three.stores[name].get(lost)
    aside = three.chunk_file("n1", lost).parents[1] / "quarantine" / lost.hex()
    aside.write_bytes(BIG[-1:])
    await three.backfill("n1")
    assert three.missing("n1") == 0
    aside = three.chunk_file("n2", lost).parents[1] / "quarantine" / lost.hex()
    aside.write_bytes(BIG[-1:])
    three.network.down.update(("n1", "n3"))
    assert await three.services["n2"].replicas.get(ChunkRef(lost, 1)) == BIG[-1:], "a read does not wait for that"


async def test_damage_to_what_nobody_needs_any_more_is_over(three: Trio) -> None:
    await three.put("/f", BIG)
    stray = os.urandom(100)
    node = three.services["n1"]
    three.stores["n1"].put(hash_chunk(stray), stray)
    three.chunk_file("n1", hash_chunk(stray)).write_bytes(b"??")
    with pytest.raises(ChunkCorrupt):
        three.stores["n1"].get(hash_chunk(stray))
    await until(lambda: node.replicas.damages == {hash_chunk(stray): None})
    await three.backfill("n1")
    assert node.replicas.damages == {}


async def test_what_others_rightly_deleted_is_not_lost(three: Trio) -> None:
    """A lagging member's state still has an upload whose chunks the other members have collected."""
    begun = await three.leader.proposer.propose(UploadBegin("/f", 10**9))
    assert begun.upload is not None
    data = os.urandom(1000)
    for name in ("n1", "n2"):
        three.stores[name].put(hash_chunk(data), data)
    await three.leader.proposer.propose(UploadChunk(begun.upload.id, 0, ChunkRef(hash_chunk(data), 1000)))
    three.log.slow.add("n3")
    await three.leader.proposer.propose(UploadAbort(begun.upload.id))
    for seconds in (0, GRACE_S + 1):
        three.clock.advance(seconds)
        for name in ("n1", "n2"):
            await three.services[name].collector.round()
    assert three.digests("n1") == three.digests("n2") == set()
    await three.services["n3"].backfill.round()
    assert three.missing("n3") == 1
    await three.services["n3"].backfill.round()
    assert (three.missing("n3"), three.services["n3"].backfill.lost) == (0, 0)


async def test_backfill_drops_what_is_no_longer_referenced(three: Trio) -> None:
    with pytest.raises(errors.NotFound):
        await three.put("/no/f", BIG)
    await three.services["n3"].backfill.round()
    await three.collect_everything()
    await three.backfill("n3")
    assert three.missing("n3") == 0


async def test_chunks_of_files_are_never_collected(three: Trio) -> None:
    await three.put("/f", BIG)
    await three.collect_everything()
    assert await three.read("n1", "/f") == BIG
    assert len(three.digests("n1")) == 3


async def test_the_rounds_run_by_themselves(tmp_path: Path) -> None:
    async with trio(tmp_path, backfill_period_s=0.01, collect_period_s=0.01) as three:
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


async def test_status(three: Trio) -> None:
    await three.put("/f", BIG)
    for service in three.services.values():
        await service.backfill.round()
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


async def test_readiness(three: Trio) -> None:
    def failing(name: str) -> list[str]:
        return [check for check, passed, _ in three.services[name].cluster.ready() if not passed]

    assert [failing(name) for name in three.names] == [[], [], []]
    three.network.down |= {"n2", "n3"}
    three.clock.advance(60.0)
    assert failing("n1") == ["quorum"]
    assert failing("n2") == ["quorum"]
    three.log.lead(None)
    assert failing("n2") == ["leader", "quorum"]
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
    ],
)
async def test_garbage_on_the_peer_port_is_refused(tmp_path: Path, kind: str, payload: bytes) -> None:
    async with trio(tmp_path, count=2) as two:
        with pytest.raises(errors.InvalidRequest):
            await two.network.deliver("n1", "n2", kind, payload)
        assert two.digests("n2") == set()


async def test_moved_files_need_no_bytes(three: Trio) -> None:
    await three.put("/f", BIG)
    copies = 2 * len(three.digests("n1"))
    await until(lambda: three.leader.replicas.counters.sent == copies)  # the third replica follows the response
    sent = three.leader.replicas.counters.sent
    await three.leader.proposer.propose(Copy("/f", "/g"))
    assert three.leader.replicas.counters.sent == sent
    assert await three.read("n2", "/g") == BIG
