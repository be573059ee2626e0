"""A node's count of missing chunks. A count of 0 guarantees that all chunks are present."""

import asyncio
import os

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from tests.support.three_services import FakeCluster

BIG = os.urandom(2 * limits.CHUNK_BYTES + 1)


async def _missing_chunk_count(three: FakeCluster, name: str) -> int | None:
    status = await three.services[name].cluster.status()
    return next(member.missing_chunks for member in status.members if member.id == name)


async def test_chunks_not_yet_scanned_count_as_missing(three: FakeCluster) -> None:
    assert await _missing_chunk_count(three, "n3") is None
    await three.services["n3"].backfill.run_round()
    assert await _missing_chunk_count(three, "n3") == 0
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    assert await _missing_chunk_count(three, "n3") == 3  # the log has arrived, but no round has scanned for the chunks
    await three.backfill("n3")
    assert await _missing_chunk_count(three, "n3") == 0
    assert three.digests("n3") == three.digests("n1")


async def test_missing_count_is_stable_throughout_a_backfill_round(three: FakeCluster) -> None:
    backfill = three.services["n3"].backfill
    await backfill.run_round()
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    scanning = asyncio.create_task(backfill.run_round())  # this round finds the chunks but does not fetch them
    seen = set()
    while not scanning.done():
        seen.add(three.missing_chunks("n3"))
        await asyncio.sleep(0)
    assert seen == {3}


async def test_corrupt_replica_counts_as_missing_until_it_is_replaced(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await three.backfill("n1")
    backfill = three.services["n1"].backfill
    assert (await _missing_chunk_count(three, "n1"), backfill.backfilled_index) == (
        0,
        three.machines["n1"].applied_index,
    )
    last = hash_chunk(BIG[-1:])
    three.chunk_file("n1", last).write_bytes(b"??")
    await three.network.deliver("n2", "n1", "chunk.get", last)  # a peer's request reveals the corruption
    assert (await _missing_chunk_count(three, "n1"), backfill.backfilled_index) == (1, 0)
    await backfill.run_round()
    assert (await _missing_chunk_count(three, "n1"), backfill.backfilled_index) == (
        0,
        three.machines["n1"].applied_index,
    )
    assert three.stores["n1"].get(last) == BIG[-1:]
    assert three.services["n1"].replicas.counters.repaired == 1


async def test_status_and_readiness_report_the_missing_bytes(three: FakeCluster) -> None:
    def readiness_text() -> str:
        return next(text for name, _, text in three.services["n3"].cluster.readiness_checks() if name == "chunks")

    assert readiness_text() == "the check for missing chunks has not finished yet"
    await three.services["n3"].backfill.run_round()
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    before_scan = "0 chunks (0 bytes) still to be fetched from other members; 3 new chunks not checked yet"
    after_scan = f"3 chunks ({len(BIG)} bytes) still to be fetched from other members"
    for text in (before_scan, after_scan):
        status = await three.leader.cluster.status()
        assert [member.missing_bytes for member in status.members if member.id == "n3"] == [len(BIG)]
        assert readiness_text() == text
        three.services["n3"].backfill.request_full_scan()
        await three.services["n3"].backfill.run_round()


async def test_complete_index_advances_once_the_chunks_are_backfilled(three: FakeCluster) -> None:
    async def complete_index_of(name: str) -> int | None:
        status = await three.services["n1"].cluster.status()
        return next(member.complete_index for member in status.members if member.id == name)

    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    then = (await three.services["n1"].cluster.status()).applied_index
    assert (await complete_index_of("n3") or 0) < then
    await three.backfill("n3")
    await three.put("/g", b"small")  # writes continue in the meantime
    assert (await complete_index_of("n3") or 0) >= then


async def test_member_is_complete_only_with_what_was_written_while_it_was_down(three: FakeCluster) -> None:
    async def failed_checks() -> set[str]:
        return {name for name, ok, _ in await three.services["n3"].cluster.completeness_checks() if not ok}

    await three.put("/earlier", b"x")
    assert await failed_checks() == {"complete"}
    await three.backfill("n3")
    assert await failed_checks() == set()
    async with three.member_down("n3"):
        await three.put("/f", BIG)
        three.clock.advance(60.0)
        assert await failed_checks() == {"quorum", "complete"}
    assert await failed_checks() == {"complete"}  # although it has all chunks of the log that it had before
    await three.services["n3"].backfill.run_round()
    assert await failed_checks() == {"complete"}
    await three.services["n3"].backfill.run_round()
    await three.put("/later", b"later writes do not keep it waiting")
    assert await failed_checks() == set()
    assert three.digests("n3") == three.digests("n1")


async def _upload(three: FakeCluster) -> bytes:
    data = os.urandom(limits.INLINE_FILE_BYTES_MAX + 1)
    await three.put(f"/{data[:8].hex()}", data, write=WriteOptions(ack="all"))
    return data


async def _missing_and_under_replicated(three: FakeCluster) -> tuple[int | None, int | None]:
    member = (await three.leader.cluster.status()).members[2]
    return member.missing_chunks, member.under_replicated_chunks


async def test_new_chunks_are_under_replicated_only_if_the_scan_has_stalled(three: FakeCluster) -> None:
    for _ in range(3):
        await three.services["n3"].backfill.run_round()
        await _upload(three)
        three.clock.advance(30.0)
        assert await _missing_and_under_replicated(three) == (1, 0)
    three.clock.advance(3600.0)
    assert await _missing_and_under_replicated(three) == (1, 1)


async def test_chunk_that_arrives_after_a_scan_is_never_under_replicated(three: FakeCluster) -> None:
    backfill = three.services["n3"].backfill
    await _upload(three)
    await backfill.run_round()
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    await backfill.run_round()
    assert await _missing_and_under_replicated(three) == (3, 0)
    await three.put("/same-chunks", BIG, write=WriteOptions(ack="all"))
    next_round = asyncio.create_task(backfill.run_round())
    while not next_round.done():
        assert (backfill.shortfall.under_replicated, backfill.is_complete) == ((0, 0), True)
        await asyncio.sleep(0)
    assert await _missing_and_under_replicated(three) == (0, 0)


async def test_steady_uploads_do_not_hide_a_chunk_that_cannot_be_fetched(three: FakeCluster) -> None:
    await _upload(three)
    await three.backfill("n3")
    async with three.member_down("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    for name in ("n1", "n2"):
        three.chunk_file(name, hash_chunk(BIG[-1:])).unlink()
    await three.services["n3"].backfill.run_round()
    for _ in range(3):
        await three.services["n3"].backfill.run_round()
        await _upload(three)
        assert await _missing_and_under_replicated(three) == (2, 1)
