"""Backfill under a placement table: which chunks a node scans for, fetches and reports as missing."""

from pathlib import Path

from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.placement.slot_coverage import count_under_replicated_slots
from raftfs.server.state.commands import Placement
from tests.server.service.placed_chunks import data_in_half, set_placement, store_on
from tests.support.three_services import FakeCluster, fake_cluster, until

ALL = ("n1", "n2", "n3", "n4")


async def _under_replicated_slots(cluster: FakeCluster) -> int:
    return (await cluster.leader.cluster.status()).slots_short


async def test_new_table_during_writes_brings_each_chunk_to_its_owners(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        before = [await store_on(cluster, ["n1", "n2"], f"/{half}", data_in_half(half)) for half in (0, 1)]
        for name in ALL:
            await cluster.services[name].backfill.run_round()  # all have scanned; n3 and n4 lack the chunks
        await set_placement(cluster, "n1 n2 n3", "n2 n3 n4")
        since = [await store_on(cluster, ["n1", "n2"], f"/{half}+", data_in_half(half, 1)) for half in (0, 1)]
        assert [cluster.missing_chunks(name) for name in ALL] == [None] * 4, "no node has looked by this table"
        assert await _under_replicated_slots(cluster) == 256
        for name in ALL:
            await cluster.backfill(name)
        lower, upper = {before[0], since[0]}, {before[1], since[1]}
        assert cluster.digests("n3") == lower | upper
        assert cluster.digests("n4") == upper
        assert [cluster.missing_chunks(name) for name in ALL] == [0] * 4
        assert await _under_replicated_slots(cluster) == 0


async def test_node_is_not_complete_until_it_has_scanned_under_the_new_table(tmp_path: Path) -> None:
    """The chunk was referenced long ago, so following the new references does not find it."""
    async with fake_cluster(tmp_path, 4) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n1", "n2", "n3"], "/f", data_in_half(0))
        backfill = cluster.services["n4"].backfill
        await cluster.backfill("n4")
        assert (backfill.backfilled_index, backfill.placement_table_number, cluster.missing_chunks("n4")) == (4, 1, 0)
        assert cluster.digests("n4") == set()
        await set_placement(cluster, "n4 n2 n3", "n1 n2 n3")
        assert (backfill.backfilled_index, cluster.missing_chunks("n4")) == (0, None)
        assert [cluster.leader.cluster.owns_slots(name) for name in ("n4", "n5")] == [True, False]
        await backfill.run_round()
        assert (backfill.backfilled_index, backfill.placement_table_number, cluster.missing_chunks("n4")) == (0, 2, 1)
        await backfill.run_round()
        assert (backfill.backfilled_index, backfill.is_complete, cluster.missing_chunks("n4")) == (5, True, 0)
        assert cluster.digests("n4") == {digest}


async def test_chunk_is_backfilled_from_a_member_that_does_not_own_it(tmp_path: Path) -> None:
    """That member was a substitute, or owned the slot earlier."""
    async with fake_cluster(tmp_path, 4) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n3", "n4"], "/f", data_in_half(0))
        await set_placement(cluster, "n1 n2", "n1 n2", copies=2, leaving="n3")
        cluster.network.down.add("n3")
        for name in ("n1", "n2"):
            await cluster.backfill(name)
            assert cluster.digests(name) == {digest}


async def test_unassigned_chunks_count_as_neither_missing_nor_corrupt(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        gone, broken = [await store_on(cluster, ALL, f"/{n}", data_in_half(1, n)) for n in range(2)]
        owned = await store_on(cluster, ALL, "/kept", data_in_half(0))
        await set_placement(cluster, "n1 n2 n3", "n2 n3 n4")
        service = cluster.services["n1"]
        await cluster.backfill("n1")
        cluster.chunk_file("n1", gone).unlink()
        cluster.chunk_file("n1", broken).write_bytes(b"??")
        service.scrub.start_unthrottled_pass()
        await until(lambda: service.scrub.report().finished_ms is not None)
        assert (service.scrub.report().damages, cluster.missing_chunks("n1")) == ([], 0)
        assert service.backfill.is_complete
        await cluster.backfill("n1")
        assert cluster.digests("n1") == {owned}
        cluster.chunk_file("n1", owned).unlink()
        service.scrub.start_unthrottled_pass()
        await until(lambda: cluster.missing_chunks("n1") == 1)


async def test_pending_repair_is_dropped_when_the_slot_is_reassigned(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
        digest = await store_on(cluster, ["n1", "n2", "n3"], "/f", data_in_half(0))
        await cluster.backfill("n1")
        for name in ("n2", "n3"):
            cluster.network.down.add(name)
        cluster.services["n1"].replicas.record_corruption(digest)
        cluster.chunk_file("n1", digest).unlink()
        await cluster.backfill("n1")
        assert cluster.missing_chunks("n1") == 1
        cluster.network.down.clear()
        await set_placement(cluster, "n4 n2 n3", "n1 n2 n3")
        await cluster.backfill("n1")
        assert (cluster.missing_chunks("n1"), cluster.services["n1"].replicas.recent_corruptions) == (0, {})


def test_slot_is_under_replicated_when_too_few_owners_are_complete() -> None:
    table = Placement(7, 2, [["a", "b"], ["b", "c"], ["a", "b", "c"]])

    def status(index: int, number: int = 7, *, complete: bool = True) -> NodeStatus:
        return NodeStatus(9, 9, 9, 0, 1, 4, complete_index=index, table_number=number, has_all_chunks=complete)

    assert count_under_replicated_slots(table, {"a": status(5), "b": status(9), "c": status(1)}) == 0
    for lacking in (None, status(0), status(5, 6), status(5, complete=False)):
        assert count_under_replicated_slots(table, {"a": lacking, "b": status(9), "c": status(9)}) == 1
        assert count_under_replicated_slots(table, {"a": status(9), "b": lacking, "c": status(9)}) == 2
    assert count_under_replicated_slots(Placement(7), {"a": None}) == 0
