"""Backfill under a placement table: which chunks a node scans for, fetches and reports as missing."""

from __future__ import annotations

from pathlib import Path

from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.placement.slot_coverage import count_short
from raftfs.server.state import Placement
from tests.server.service.placed_chunks import data_in, place, store_on
from tests.support.three_services import Trio, trio, until

ALL = ("n1", "n2", "n3", "n4")


async def _short(cluster: Trio) -> int:
    return (await cluster.leader.cluster.status()).slots_short


async def test_a_table_that_comes_under_writes_brings_each_chunk_to_its_holders(tmp_path: Path) -> None:
    async with trio(tmp_path, 4) as cluster:
        before = [await store_on(cluster, ["n1", "n2"], f"/{half}", data_in(half)) for half in (0, 1)]
        for name in ALL:
            await cluster.services[name].backfill.round()  # all have scanned; n3 and n4 lack the chunks
        await place(cluster, "n1 n2 n3", "n2 n3 n4")
        since = [await store_on(cluster, ["n1", "n2"], f"/{half}+", data_in(half, 1)) for half in (0, 1)]
        assert [cluster.missing(name) for name in ALL] == [None] * 4, "no node has looked by this table"
        assert await _short(cluster) == 256
        for name in ALL:
            await cluster.backfill(name)
        lower, upper = {before[0], since[0]}, {before[1], since[1]}
        assert cluster.digests("n3") == lower | upper
        assert cluster.digests("n4") == upper
        assert [cluster.missing(name) for name in ALL] == [0] * 4
        assert await _short(cluster) == 0


async def test_a_node_is_not_complete_before_it_has_looked_by_the_new_table(tmp_path: Path) -> None:
    """The chunk was referenced long ago, so following the new references does not find it."""
    async with trio(tmp_path, 4) as cluster:
        await place(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n1", "n2", "n3"], "/f", data_in(0))
        back = cluster.services["n4"].backfill
        await cluster.backfill("n4")
        assert (back.complete_index, back.placement, cluster.missing("n4")) == (4, 1, 0)
        assert cluster.digests("n4") == set()
        await place(cluster, "n4 n2 n3", "n1 n2 n3")
        assert (back.complete_index, cluster.missing("n4")) == (0, None)
        assert [cluster.leader.cluster.holds_slots(name) for name in ("n4", "n5")] == [True, False]
        await back.round()
        assert (back.complete_index, back.placement, cluster.missing("n4")) == (0, 2, 1)
        await back.round()
        assert (back.complete_index, back.is_complete, cluster.missing("n4")) == (5, True, 0)
        assert cluster.digests("n4") == {digest}


async def test_a_chunk_comes_from_a_member_that_is_no_holder(tmp_path: Path) -> None:
    """That member was a substitute, or owned the slot earlier."""
    async with trio(tmp_path, 4) as cluster:
        await place(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n3", "n4"], "/f", data_in(0))
        await place(cluster, "n1 n2", "n1 n2", copies=2, leaving="n3")
        cluster.network.down.add("n3")
        for name in ("n1", "n2"):
            await cluster.backfill(name)
            assert cluster.digests(name) == {digest}


async def test_what_need_not_be_here_is_neither_missing_nor_damage(tmp_path: Path) -> None:
    async with trio(tmp_path, 4) as cluster:
        gone, broken = [await store_on(cluster, ALL, f"/{n}", data_in(1, n)) for n in range(2)]
        kept = await store_on(cluster, ALL, "/kept", data_in(0))
        await place(cluster, "n1 n2 n3", "n2 n3 n4")
        service = cluster.services["n1"]
        await cluster.backfill("n1")
        cluster.chunk_file("n1", gone).unlink()
        cluster.chunk_file("n1", broken).write_bytes(b"??")
        service.scrub.now()
        await until(lambda: service.scrub.report().finished_ms is not None)
        assert (service.scrub.report().damages, cluster.missing("n1")) == ([], 0)
        assert service.backfill.is_complete
        await cluster.backfill("n1")
        assert cluster.digests("n1") == {kept}
        cluster.chunk_file("n1", kept).unlink()
        service.scrub.now()
        await until(lambda: cluster.missing("n1") == 1)


async def test_damage_that_waits_for_its_repair_is_forgotten_with_the_slot(tmp_path: Path) -> None:
    async with trio(tmp_path, 4) as cluster:
        await place(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n1", "n2", "n3"], "/f", data_in(0))
        await cluster.backfill("n1")
        for name in ("n2", "n3"):
            cluster.network.down.add(name)
        cluster.services["n1"].replicas.note_damage(digest)
        cluster.chunk_file("n1", digest).unlink()
        await cluster.backfill("n1")
        assert cluster.missing("n1") == 1
        cluster.network.down.clear()
        await place(cluster, "n4 n2 n3", "n1 n2 n3")
        await cluster.backfill("n1")
        assert (cluster.missing("n1"), cluster.services["n1"].replicas.damages) == (0, {})


def test_a_slot_is_short_when_too_few_of_its_holders_have_all_of_it() -> None:
    table = Placement(7, 2, [["a", "b"], ["b", "c"], ["a", "b", "c"]])

    def status(index: int, number: int = 7, *, complete: bool = True) -> NodeStatus:
        return NodeStatus(9, 9, 9, 0, 1, 4, complete_index=index, placement=number, complete=complete)

    assert count_short(table, {"a": status(5), "b": status(9), "c": status(1)}) == 0
    for lacking in (None, status(0), status(5, 6), status(5, complete=False)):
        assert count_short(table, {"a": lacking, "b": status(9), "c": status(9)}) == 1
        assert count_short(table, {"a": status(9), "b": lacking, "c": status(9)}) == 2
    assert count_short(Placement(7), {"a": None}) == 0
