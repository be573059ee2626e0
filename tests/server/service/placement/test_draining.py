"""Removing members under a placement table: other members must first take over their chunks."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.client.api.admin.cluster import reasons_not_to_stop
from raftfs.errors import Conflict
from raftfs.server.consensus import MemberRecord
from raftfs.server.state.reads.chunks import chunks_in_slot
from tests.server.service.cluster.member_changes import addresses, rejection, set_learner
from tests.server.service.placed_chunks import data_in_half, set_placement, store_on
from tests.support.three_services import FakeCluster, fake_cluster, until


async def _backfill(cluster: FakeCluster, *names: str) -> None:
    for name in names:
        await cluster.backfill(name)


async def test_member_is_removed_once_others_have_taken_over_its_slots(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        members = cluster.leader.members
        await set_placement(cluster, "n1 n2 n4", "n1 n2 n3")
        digest = await store_on(cluster, ["n1", "n4"], "/f", data_in_half(0))
        await _backfill(cluster, *cluster.names)
        with pytest.raises(Conflict, match="raftfs cluster place --without n4"):
            await members.remove("n4")
        cluster.log.slow.add("n3")  # complete under the previous table, which did not assign it the lower half
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3", leaving="n4")
        shown = {member.id: member.leaving for member in (await cluster.leader.cluster.status()).members}
        assert shown == {"n1": False, "n2": False, "n3": False, "n4": True}
        await _backfill(cluster, "n1", "n2", "n4")
        reason = await rejection(members.remove, "n4")
        assert "without n4, 1 chunk of /f would have fewer than 3 replicas" in reason
        assert reason.endswith("fully replicated: n1, n2")
        cluster.log.slow.clear()
        cluster.log.catch_up("n3")
        await _backfill(cluster, "n3")
        await members.remove("n4")
        assert cluster.log.configuration.ids == {"n1", "n2", "n3"}
        assert cluster.leader.reader.placement().draining == ["n4"], "a removal does not change the table"
        assert all(digest in cluster.digests(name) for name in ("n1", "n2", "n3"))


async def test_rejected_removal_of_an_undrained_leader_keeps_the_leadership(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
        with pytest.raises(Conflict, match="--without n1"):
            await cluster.leader.members.remove("n1")
        assert cluster.log.leader == "n1"


async def test_learner_that_owns_slots_must_be_drained_before_removal(tmp_path: Path) -> None:
    """Otherwise three learners could be removed one after another, taking all replicas of their slots with them."""
    async with fake_cluster(tmp_path, 4) as cluster:
        set_learner(cluster, "n4", "u4")
        await set_placement(cluster, "n2 n3 n4", "n1 n2 n3")
        await store_on(cluster, ["n3", "n4"], "/f", data_in_half(0))
        with pytest.raises(Conflict, match="--without n4"):
            await cluster.leader.members.remove("n4")
        await cluster.leader.members.remove("n4", force=True)
        assert cluster.log.configuration.ids == {"n1", "n2", "n3"}


async def test_member_that_never_connected_is_removed_without_draining(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
        assert await cluster.leader.members.add("n4", *addresses("n4"))
        await cluster.leader.members.remove("n4", timeout_s=0.3)
        assert "n4" not in cluster.log.configuration.ids


async def test_dead_owner_is_replaced_once_enough_others_have_its_chunks(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        members = cluster.leader.members
        await set_placement(cluster, "n1 n2 n3", "n2 n3 n4")
        await _backfill(cluster, *cluster.names)
        digest = await store_on(cluster, ["n2", "n3"], "/f", data_in_half(0))
        cluster.network.down.add("n3")
        await _backfill(cluster, "n2", "n4")
        assert "1 chunk of /f would have fewer than 2 replicas" in await rejection(members.replace, "n3")
        await _backfill(cluster, "n1")
        await members.replace("n3")
        assert cluster.log.configuration.get("n3") == MemberRecord("n3", *_addresses(cluster), voter=False)
        assert digest in cluster.digests("n1")


def _addresses(cluster: FakeCluster) -> tuple[str, str]:
    known = cluster.log.configuration.get("n3")
    assert known is not None
    return known.peer, known.url


async def test_learner_is_promoted_once_it_has_the_chunks_of_its_own_slots(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        set_learner(cluster, "n4", "u4")
        members = cluster.leader.members
        await set_placement(cluster, "n1 n2 n3", "n2 n3 n4")
        await store_on(cluster, ["n1", "n2"], "/not its own", data_in_half(0))
        own = await store_on(cluster, ["n2", "n3"], "/its own", data_in_half(1))
        await cluster.services["n4"].backfill.run_round()
        await members.run_round()
        assert "n4" not in cluster.log.configuration.voters, "it lacks a chunk of its own"
        await _backfill(cluster, "n4")
        assert cluster.digests("n4") == {own}
        await set_placement(cluster, "n1 n2 n4", "n2 n3 n4")
        await members.run_round()
        assert "n4" not in cluster.log.configuration.voters, "more are its own now"
        await _backfill(cluster, "n4")
        await members.run_round()
        assert "n4" in cluster.log.configuration.voters


async def test_writes_during_rebalancing_and_removal_are_not_lost(tmp_path: Path) -> None:
    """The placement table changes repeatedly during writes, and the drained member's disk then becomes unavailable."""
    written: dict[str, bytes] = {}

    async def write(cluster: FakeCluster) -> None:
        while True:
            path, data = f"/{len(written)}", os.urandom(limits.INLINE_FILE_BYTES_MAX + 1)
            await cluster.put(path, data)
            written[path] = data

    async with fake_cluster(tmp_path, 5) as cluster:
        writing = asyncio.create_task(write(cluster))
        for lower, upper, leaving in (
            ("n1 n2 n3", "n3 n4 n5", ""),
            ("n3 n4 n5", "n1 n2 n5", ""),
            ("n1 n3 n4", "n2 n3 n4", "n5"),
        ):
            goal = len(written) + 10
            await until(lambda goal=goal: writing.done() or len(written) >= goal)
            await set_placement(cluster, lower, upper, leaving=leaving)
            await _backfill(cluster, "n1", "n3", "n5")
        removing = asyncio.create_task(cluster.leader.members.remove("n5"))
        await _backfill(cluster, *cluster.names)
        await removing
        writing.cancel()
        with suppress(asyncio.CancelledError):
            await writing
        cluster.network.down.add("n5")
        for path, data in written.items():
            assert await cluster.read("n2", path) == data
        await _backfill(cluster, *cluster.names[:4])
        for slot, holders in enumerate(cluster.leader.reader.placement().slots):
            chunks = cluster.leader.reader.run_query(chunks_in_slot, slot).keys()
            assert all(chunks <= cluster.stores[name].digests_in_slot(slot) for name in holders)


async def _lose_chunk_on_three_members(cluster: FakeCluster, *, placed: bool) -> tuple[bytes, MemberRecord]:
    """Make n1 to n3 declare a chunk lost that only the non-member n4 has. Return its digest and the record of n4."""
    if placed:
        await set_placement(cluster, "n1 n2 n3", "n1 n2 n3")
    digest = await store_on(cluster, ["n1", "n4"], "/f", data_in_half(0))
    cluster.chunk_file("n1", digest).unlink()
    survivor = cluster.log.configuration.get("n4")
    assert survivor is not None
    cluster.log.configuration = cluster.log.configuration.without_member("n4")
    await _backfill(cluster, "n1", "n2", "n3")
    assert [cluster.services[name].backfill.lost_chunk_count for name in ("n1", "n2", "n3")] == [1, 1, 1]
    return digest, survivor


async def _incomplete_members(cluster: FakeCluster) -> list[str]:
    status = await cluster.leader.cluster.status()
    return [reason.split()[0] for reason in reasons_not_to_stop(status, ["n4"], 1) if "all chunks" in reason]


@pytest.mark.sample(1)
@pytest.mark.parametrize("placed", [False, True])
@pytest.mark.parametrize("stopped", [False, True])
async def test_joining_member_with_lost_chunks_is_not_removed_until_others_fetch_them(
    tmp_path: Path, placed: bool, stopped: bool
) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        digest, survivor = await _lose_chunk_on_three_members(cluster, placed=placed)
        assert await _incomplete_members(cluster) == [], "nothing can bring the chunk back"
        cluster.log.configuration = cluster.log.configuration.with_member(survivor)
        assert await _incomplete_members(cluster) == ["n1", "n2", "n3"]
        if placed:
            await set_placement(cluster, "n1 n2 n3", "n1 n2 n3", leaving="n4")
        if stopped:
            cluster.network.down.add("n4")
            await _backfill(cluster, "n1", "n2", "n3")
        expected = "If only n4 had the missing chunks" if stopped else "n4 holds the only replica of 1 chunk of /f"
        assert expected in await rejection(cluster.leader.members.remove, "n4")
        cluster.network.down.clear()
        await _backfill(cluster, "n1", "n2", "n3")
        await cluster.leader.members.remove("n4")
        assert all(digest in cluster.digests(name) for name in ("n1", "n2", "n3"))


async def test_reconnected_member_is_queried_for_lost_chunks(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        digest, _ = await _lose_chunk_on_three_members(cluster, placed=True)
        async with cluster.member_down("n3"):
            await _backfill(cluster, "n1")
            assert cluster.leader.backfill.is_complete, "it was asked before"
            (cluster.stores["n3"].evicted.directory / digest.hex()).write_bytes(data_in_half(0))
        assert not cluster.leader.backfill.is_complete
        await _backfill(cluster, "n1")
        assert (digest in cluster.digests("n1"), cluster.leader.backfill.lost_chunk_count) == (True, 0)


@pytest.mark.parametrize("stopped", [False, True])
async def test_chunks_that_no_member_has_do_not_block_a_removal(tmp_path: Path, stopped: bool) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        await _lose_chunk_on_three_members(cluster, placed=False)
        if stopped:
            cluster.network.down.add("n3")
        await cluster.leader.members.remove("n3")
        assert cluster.log.configuration.ids == {"n1", "n2"}


@pytest.mark.parametrize("evicted", [False, True])
async def test_last_replica_blocks_removal_even_if_the_others_report_complete(tmp_path: Path, evicted: bool) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await set_placement(cluster, "n1 n2", "n1 n2", copies=2, leaving="n3")
        digest = await store_on(cluster, cluster.names, "/f", data_in_half(0))
        await _backfill(cluster, *cluster.names)
        if evicted:
            await cluster.services["n3"].evictor.run_round()
            assert not cluster.digests("n3")
        for name in ("n1", "n2"):
            cluster.chunk_file(name, digest).unlink()
        assert "n3 holds the only replica" in await rejection(cluster.leader.members.remove, "n3")
        await _backfill(cluster, "n1", "n2")
        await cluster.leader.members.remove("n3")
        assert cluster.digests("n1") == cluster.digests("n2") == {digest}


async def test_dead_member_is_replaced_with_a_replication_factor_of_two(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await set_placement(cluster, "n1 n2", "n2 n3", copies=2)
        digest = await store_on(cluster, ["n2", "n3"], "/on a substitute", data_in_half(0))
        cluster.network.down.add("n2")
        await _backfill(cluster, "n3")
        await cluster.leader.members.replace("n2")  # although n1 is not complete
        await _backfill(cluster, "n1")
        assert "n2" not in cluster.log.configuration.voters
        assert digest in cluster.digests("n1")


async def test_forced_replacement_loses_chunks_that_only_the_dead_member_had(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await store_on(cluster, ["n3"], "/f", data_in_half(0))
        cluster.network.down.add("n3")
        await _backfill(cluster, "n1", "n2")
        assert await rejection(cluster.leader.members.replace, "n3") == (
            "n3 cannot be replaced yet: no reachable member has 1 chunk of /f. If only n3 had the missing chunks, "
            "start it, or pass --force to accept their loss. Members: n1 lacks 1 chunk; n2 lacks 1 chunk; fully "
            "replicated: none"
        )
        await cluster.leader.members.replace("n3", force=True)
        await _backfill(cluster, "n1")
        assert (cluster.leader.backfill.is_complete, cluster.leader.backfill.lost_chunk_count) == (True, 1)


async def test_rejection_names_all_dead_owners_in_the_suggested_command(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as cluster:
        await set_placement(cluster, "n1 n2 n3", "n3 n4 n5")
        await _backfill(cluster, *cluster.names)
        await store_on(cluster, ["n4", "n5"], "/f", data_in_half(1))
        cluster.network.down |= {"n4", "n5"}
        reason = await rejection(cluster.leader.members.replace, "n4")
        assert reason.endswith("raftfs cluster place --without n4 --without n5")


async def test_replacement_verifies_members_that_report_complete(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as cluster:
        digests = [await store_on(cluster, cluster.names, f"/{n:02}", data_in_half(0, n)) for n in range(13)]
        await _backfill(cluster, "n1", "n2")
        cluster.network.down.add("n3")
        for name in ("n1", "n2"):
            for digest in digests[1:]:
                cluster.chunk_file(name, digest).unlink()
        reason = await rejection(cluster.leader.members.replace, "n3")
        assert "no reachable member has 12 chunks of /01, /02, /03, " in reason
        assert "/10 and 2 more. If only n3" in reason


async def test_chunk_that_only_another_slots_owners_know_as_lost_does_not_block(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as cluster:
        await set_placement(cluster, "n2 n3", "n1 n4", copies=2)
        digest = await store_on(cluster, ["n2", "n3"], "/f", data_in_half(0))
        for name in ("n2", "n3"):
            cluster.chunk_file(name, digest).unlink()
        await _backfill(cluster, *cluster.names)
        cluster.network.down.add("n3")
        await cluster.leader.members.replace("n3")
        assert "n3" not in cluster.log.configuration.voters
