"""A node's count of missing chunks. A count of 0 guarantees that all chunks are present."""

from __future__ import annotations

import asyncio
import os

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from tests.support.three_services import Trio

BIG = os.urandom(2 * limits.CHUNK_BYTES + 1)


async def _missing(three: Trio, name: str) -> int | None:
    status = await three.services[name].cluster.status()
    return next(member.missing_chunks for member in status.members if member.id == name)


async def test_chunks_that_no_round_has_looked_at_count_as_missing(three: Trio) -> None:
    assert await _missing(three, "n3") is None
    await three.services["n3"].backfill.round()
    assert await _missing(three, "n3") == 0
    async with three.without("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    assert await _missing(three, "n3") == 3  # the log has arrived, but no round has scanned for the chunks
    await three.backfill("n3")
    assert await _missing(three, "n3") == 0
    assert three.digests("n3") == three.digests("n1")


async def test_what_is_missing_counts_at_every_moment_of_a_round(three: Trio) -> None:
    back = three.services["n3"].backfill
    await back.round()
    async with three.without("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    looking = asyncio.create_task(back.round())  # this round finds the chunks but does not fetch them
    seen = set()
    while not looking.done():
        seen.add(three.missing("n3"))
        await asyncio.sleep(0)
    assert seen == {3}


async def test_a_copy_found_damaged_counts_until_it_is_replaced(three: Trio) -> None:
    await three.put("/f", BIG)
    await three.backfill("n1")
    back = three.services["n1"].backfill
    assert (await _missing(three, "n1"), back.complete_index) == (0, three.machines["n1"].applied_index)
    last = hash_chunk(BIG[-1:])
    three.chunk_file("n1", last).write_bytes(b"??")
    await three.network.deliver("n2", "n1", "chunk.get", last)  # a peer's request reveals the corruption
    assert (await _missing(three, "n1"), back.complete_index) == (1, 0)
    await back.round()
    assert (await _missing(three, "n1"), back.complete_index) == (0, three.machines["n1"].applied_index)
    assert three.stores["n1"].get(last) == BIG[-1:]
    assert three.services["n1"].replicas.counters.repaired == 1


async def test_bytes_are_told_as_well_by_status_and_readiness(three: Trio) -> None:
    def said() -> str:
        return next(text for name, _, text in three.services["n3"].cluster.ready() if name == "chunks")

    assert said() == "the check for missing chunks has not finished yet"
    await three.services["n3"].backfill.round()
    async with three.without("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    for _ in range(2):  # before and after the scan
        status = await three.leader.cluster.status()
        assert [member.missing_bytes for member in status.members if member.id == "n3"] == [len(BIG)]
        assert said() == f"3 chunks ({len(BIG)} bytes) still to be fetched from other members"
        await three.services["n3"].backfill.round()


async def test_the_complete_index_says_up_to_where_all_is_here(three: Trio) -> None:
    async def complete(name: str) -> int | None:
        status = await three.services["n1"].cluster.status()
        return next(member.complete_index for member in status.members if member.id == name)

    async with three.without("n3"):
        await three.put("/f", BIG)
    three.log.catch_up("n3")
    then = (await three.services["n1"].cluster.status()).applied_index
    assert (await complete("n3") or 0) < then
    await three.backfill("n3")
    await three.put("/g", b"small")  # writes continue in the meantime
    assert (await complete("n3") or 0) >= then
