"""Two data nodes and a witness: the designation, outages, a full witness, replacement and leadership."""

import math
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import errors, limits
from raftfs.diagnosis import MemberProbe, find_problems
from raftfs.models import WitnessReport
from raftfs.server.chunks import hash_chunk
from raftfs.server.consensus import Configuration
from raftfs.server.service.chunk_replication.write_quorum import WriteQuorum
from raftfs.server.service.cluster.disk_capacity import SPACE_SILENCES_MAX
from raftfs.server.service.cluster.placement_control import PlacementChange
from raftfs.server.service.cluster.witness_role import (
    WITNESS_BACKOFF_RESET_S,
    WITNESS_FIT_ROUNDS,
    WITNESS_RATE_WINDOW_S,
)
from raftfs.server.service.placement.witness import stands_in_for
from raftfs.server.state.commands import CommitFile, Placement, Remove
from raftfs.server.state.reads.listings import list_entries
from tests.server.service.cluster.member_changes import rejection
from tests.server.service.placed_chunks import data_in_half, store_on
from tests.support.host_resources import MIB
from tests.support.three_services import FakeCluster, fake_cluster

LARGE_BYTES = 100_000
WITNESS_DISK_BYTES = 1000 * MIB
HEADROOM_BYTES = 100 * MIB


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    """The data nodes n1 (the leader) and n2, and the witness n3."""
    async with fake_cluster(tmp_path) as cluster:
        set_witness_room(cluster, 500 * MIB)
        await place(cluster, copies=2, witness="n3")
        for service in cluster.services.values():  # on a busy machine, a data node must not be passed over as slow
            service.replicas.peers.silence_timeout_s = 3600.0
        await cluster.services["n3"].witness.run_round()
        yield cluster


async def place(cluster: FakeCluster, **change: object) -> None:
    await cluster.leader.placement_control.apply(PlacementChange(**change), None)  # type: ignore[arg-type]


def set_witness_room(cluster: FakeCluster, size: int) -> None:
    """Leave ``size`` bytes for chunks on n3."""
    space, volume = cluster.spaces["n3"], cluster.volumes["n3"]
    space.reserve_bytes, volume.total_bytes = 50 * MIB, WITNESS_DISK_BYTES
    volume.free_bytes = space.reserve_bytes + HEADROOM_BYTES + size - volume.allocated_bytes(Path())
    space.refresh()


async def poll(cluster: FakeCluster) -> None:
    """Let the leader poll often enough to count a silent member as unreachable."""
    for _ in range(SPACE_SILENCES_MAX):
        await cluster.leader.capacity.run_round()


async def put_large(cluster: FakeCluster, path: str) -> list[str]:
    """Write a file of one chunk, and return the members that store it."""
    data = os.urandom(LARGE_BYTES)
    await cluster.put(path, data)
    return [name for name in cluster.names if hash_chunk(data) in cluster.digests(name)]


async def report(cluster: FakeCluster) -> WitnessReport:
    witness = (await cluster.leader.cluster.status()).witness
    assert witness is not None
    return witness


def slot_counts(cluster: FakeCluster) -> list[int]:
    slots = cluster.leader.reader.placement().slots
    return [sum(name in owners for owners in slots) for name in cluster.names]


async def test_designation_survives_later_plans_and_can_be_moved_and_ended(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as four:
        four.network.down.add("n4")  # a witness's disk size is not needed
        await place(four, copies=2, witness="n4")
        four.network.down.clear()
        for change in ({}, {"without": ["n3"]}, {"without": ["n4"]}, {"without": []}, {"copies": 3}):
            await place(four, **change)
            assert (four.leader.reader.placement().witness, slot_counts(four)[3]) == ("n4", 0), change
        number = four.leader.reader.placement().number
        await place(four, copies=3, witness="n4")
        assert four.leader.reader.placement().number == number
        await place(four, witness="n1")
        assert slot_counts(four) == [0, 256, 256, 256]
        await place(four, witness="")
        assert (slot_counts(four), (await four.leader.cluster.status()).witness) == ([192] * 4, None)


async def test_impossible_tables_are_rejected_with_a_way_out(three: FakeCluster) -> None:
    table = three.leader.reader.placement()
    for change, reason in (
        ({"witness": "N3"}, "not a member: N3; the members are n1, n2, n3"),
        ({"copies": 3}, "requires 3 data nodes besides the witness n3; available: n1, n2. Pass --copies 2"),
        ({"copies": 0}, "the witness n3 cannot hold a full replica: .* --no-witness"),
        ({"without": ["n2"]}, "raftfs cluster replace n2"),
        ({"without": ["n2"], "witness": "n2"}, "n2 cannot become the witness while it is draining"),
    ):
        with pytest.raises((errors.InvalidRequest, errors.Conflict), match=reason):
            await place(three, **change)
    three.network.down.add("n2")
    with pytest.raises(errors.Unavailable, match="start the node, or replace it"):
        await place(three)
    assert three.leader.reader.placement() == table


async def test_draining_witness_is_not_accepted_as_the_witness_again(three: FakeCluster) -> None:
    """A witness that was removed and added again is still draining, and cannot stand in."""
    await place(three, without=["n3"])
    with pytest.raises(errors.InvalidRequest, match="while it is draining: pass --with n3"):
        await place(three, copies=2, witness="n3")
    await place(three, copies=2, witness="n3", with_members=["n3"])
    three.network.down.add("n2")
    assert await put_large(three, "/during") == ["n1", "n3"]


def test_witness_is_not_needed_while_another_data_node_can_stand_in() -> None:
    table, members = Placement(1, 2, [["a", "b"]] * 256, witness="w"), Configuration.from_ids(["a", "b", "c", "w"])
    digests = [bytes([0, number]) for number in range(4)]
    assert WriteQuorum(table, members, "a", digests).choose_targets({"b"}) == {"a": digests, "c": digests}
    assert [stands_in_for(table, members, {*down}) for down in ("b", "bc", "abc")] == [[], ["b", "c"], []]


async def test_witness_stands_in_and_then_frees_its_space(three: FakeCluster) -> None:
    assert await put_large(three, "/before") == ["n1", "n2"]
    async with three.member_down("n2"):
        assert await put_large(three, "/during") == ["n1", "n3"]
        assert (await report(three)).stands_in_for == ["n2"]
    three.log.catch_up("n2")
    await three.backfill("n3")
    await three.services["n3"].evictor.run_round()
    assert len(three.digests("n3")) == 1, "n2 does not have the chunk yet"
    await three.backfill("n2")
    await three.services["n3"].evictor.run_round()
    assert (len(three.digests("n2")), three.digests("n3")) == (2, set())
    assert not [*three.stores["n3"].evicted.directory.iterdir()]


@pytest.mark.parametrize("leader", ["n1", "n3"])
async def test_full_witness_rejects_only_large_files_during_an_outage(three: FakeCluster, leader: str) -> None:
    three.log.set_leader(leader)
    await put_large(three, "/old")
    three.network.down.add("n2")
    await poll(three)
    set_witness_room(three, 0)
    for _ in ("the witness rejects the chunk", "the leader has polled it"):
        with pytest.raises(
            errors.StorageFull, match=r"witness n3 has no space.* n2 cannot be reached.*replace n2"
        ) as full:
            await put_large(three, "/large")
        assert full.value.outcome == "not_applied"
        await three.put("/small", os.urandom(limits.INLINE_BYTES_MAX))
        await poll(three)
    await three.leader.proposer.propose(Remove("/old"))
    assert [entry.path for entry in three.leader.reader.run_query(list_entries, "/", limit=9).entries] == ["/small"]
    assert (three.spaces["n3"].full, (await report(three)).outage_s) == (False, 0)

    three.network.down.clear()
    await three.leader.capacity.run_round()
    assert await put_large(three, "/large") == ["n1", "n2"]


async def test_chunks_leave_room_for_a_state_snapshot_of_any_size(three: FakeCluster) -> None:
    """If n1 fails before n2 has caught up, the cluster depends on a snapshot from the witness."""
    await three.put("/small", os.urandom(limits.INLINE_BYTES_MAX))
    (pack,) = (three.folder / "n3").glob("*/*.pack")
    os.truncate(pack, 2 * HEADROOM_BYTES)  # a large state, without the time that writing it takes
    await three.services["n3"].capacity.run_round()
    three.volumes["n3"].free_bytes -= (await report(three)).free_bytes or 0
    three.network.down.add("n2")
    await poll(three)
    with pytest.raises(errors.StorageFull, match="witness n3 has no space"):
        await put_large(three, "/large")
    with pytest.raises(errors.StorageFull, match="witness has no space"):  # also if the leader's view is outdated
        three.stores["n3"].put(hash_chunk(b"chunk"), b"chunk")

    three.network.down = {"n1"}
    three.log.set_leader("n3")
    await three.services["n2"].context.transport.request("n3", "snapshot.open", b"", timeout_s=3600)
    assert [*(three.folder / "n3" / "snapshot-out").iterdir()]


async def test_rejection_names_a_full_data_node(three: FakeCluster) -> None:
    three.volumes["n2"].free_bytes = three.spaces["n2"].reserve_bytes
    three.spaces["n2"].refresh()
    set_witness_room(three, 0)
    await poll(three)
    with pytest.raises(errors.StorageFull, match=r"witness n3 has no space.* the disk of n2 is full"):
        await put_large(three, "/large")


async def test_full_witness_limits_nothing_while_both_data_nodes_are_up(three: FakeCluster) -> None:
    three.volumes["n3"].free_bytes, three.volumes["n3"].total_bytes = 25 * MIB + 1, 26 * MIB  # just half the reserve
    three.spaces["n3"].refresh()
    await poll(three)
    assert await put_large(three, "/large") == ["n1", "n2"]
    for _ in range(100):  # raises Overloaded if the leader paces small writes by the witness's disk
        three.leader.capacity.require_space_for(CommitFile("/small", 30_000, data=bytes(30_000)))
    status, placement = await three.leader.cluster.status(), await three.leader.placement_control.report()
    assert min(status.free_bytes or 0, placement.capacity_bytes or 0, placement.with_one_more_bytes or 0) > 2**39


async def test_doctor_reports_the_witness_only_if_it_is_in_use_or_full(three: FakeCluster) -> None:
    async def findings() -> list[tuple[str, str]]:
        status = await three.services["n3"].cluster.status()
        found = find_problems(status, [MemberProbe("n3", "", status, "", 0, math.inf)])
        return [(one.about, one.severity) for one in found if one.about in ("disk", "witness")]

    assert await findings() == []
    three.network.down.add("n2")
    assert await findings() == [("witness", "warning")]
    set_witness_room(three, -HEADROOM_BYTES)
    assert await findings() == [("witness", "critical")]
    three.network.down.clear()
    assert await findings() == [("witness", "critical")], "its disk is full, so no data node may fail"
    set_witness_room(three, 0)
    assert await findings() == [("witness", "warning")]


async def test_dead_data_node_is_replaced_although_the_witness_is_full(three: FakeCluster) -> None:
    await put_large(three, "/before")
    three.network.down.add("n1")
    three.log.set_leader("n3")
    assert await put_large(three, "/during") == ["n2", "n3"]
    only_on_witness = next(iter(three.digests("n3")))
    three.chunk_file("n2", only_on_witness).unlink()  # as if the witness had stood in for n2 before n1 died
    set_witness_room(three, 0)
    await three.leader.members.replace("n1")
    assert (three.log.configuration.voters, three.leader.reader.placement().witness) == ({"n2", "n3"}, "n3")

    three.network.down.clear()  # the new n1 accepts chunks before it votes, even if the witness's whole disk is full
    three.log.set_leader("n2")
    set_witness_room(three, -HEADROOM_BYTES)
    await poll(three)
    assert await put_large(three, "/after") == ["n1", "n2"]


async def test_corrupt_chunk_blocks_a_replacement_only_while_the_dead_node_may_have_it(three: FakeCluster) -> None:
    await put_large(three, "/damaged")
    (digest,) = three.digests("n1")
    await put_large(three, "/intact")
    await three.backfill("n3")
    three.network.down.add("n2")
    three.chunk_file("n1", digest).write_bytes(b"??")
    with pytest.raises(errors.ChunkUnavailable):
        await three.read("n1", "/damaged")
    await three.backfill("n1")
    reason = await rejection(three.leader.members.replace, "n2")
    assert "no reachable member has 1 chunk of /damaged. If only n2" in reason
    assert reason.endswith("n1 lacks 1 chunk; fully replicated: none")
    three.network.emptied.add("n2")
    await three.leader.members.replace("n2")
    assert three.log.configuration.voters == {"n1", "n3"}


@pytest.mark.parametrize("leader", ["n1", "n3"])
async def test_dead_data_node_is_replaced_although_the_other_is_full(three: FakeCluster, leader: str) -> None:
    await store_on(three, ["n2", "n3"], "/while n1 was full", data_in_half(0))
    three.network.down.add("n2")
    three.log.set_leader(leader)
    three.spaces["n1"].reserve_bytes = 50 * MIB
    three.volumes["n1"].free_bytes = 49 * MIB  # enough of the reserve is left to lead
    three.spaces["n1"].measure()
    await poll(three)
    with pytest.raises(errors.StorageFull, match="n2 cannot be reached"):
        await three.put("/one chunk", bytes(LARGE_BYTES))
    with pytest.raises(errors.StorageFull, match="n2 cannot be reached"):
        await three.leader.replicas.pusher.put({hash_chunk(b"part"): b"part"}, retry=lambda: True, timeout_s=30)
    found = await report(three)
    assert (found.stands_in_for, found.cannot_stand_in_for, found.outage_s) == ([], ["n1", "n2"], 0)
    assert found.describe() == "the witness n3 cannot stand in for n1 and n2 at once, so large files are rejected"
    await three.backfill("n1")
    await three.leader.members.replace("n2")
    assert three.log.configuration.voters == {"n1", "n3"}


async def test_estimate_divides_the_free_space_by_the_write_rate_of_the_last_hour(three: FakeCluster) -> None:
    measure = three.services["n3"].witness.measure_write_rate
    await put_large(three, "/old")
    await measure()
    assert await report(three) == WitnessReport(id="n3", free_bytes=500 * MIB)
    await put_large(three, "/new")
    three.clock.advance(100)
    await measure()
    found = await report(three)
    assert (found.write_bytes_per_s, found.outage_s) == (1000, 500 * MIB // 1000)
    assert found.describe().endswith("an estimated 7 days at the recent write rate of 1000 B/s")
    three.clock.advance(WITNESS_RATE_WINDOW_S)
    await measure()
    assert "no time estimate" in (await report(three)).describe()


async def leader_after_rounds(cluster: FakeCluster, rounds: int = WITNESS_FIT_ROUNDS) -> str | None:
    for _ in range(rounds):
        await cluster.services["n3"].witness.run_round()
    return cluster.log.leader


async def test_witness_leads_until_a_data_node_is_fit(three: FakeCluster) -> None:
    three.log.set_leader("n3")
    three.network.down.add("n1")
    three.services["n2"].context.consensus.invalidate_state("corrupt")
    assert await leader_after_rounds(three) == "n3"
    await three.restart("n2")
    three.spaces["n2"].note_write_out_of_space(Path())
    assert await leader_after_rounds(three) == "n3"
    three.network.down.clear()
    assert await leader_after_rounds(three, WITNESS_FIT_ROUNDS - 1) == "n3"
    assert await leader_after_rounds(three, 1) == "n1"


async def test_witness_backs_off_while_the_leadership_keeps_returning(three: FakeCluster) -> None:
    async def seconds_until_transfer() -> int:
        three.log.set_leader("n3")
        seconds = 0
        while await leader_after_rounds(three) == "n3":
            three.clock.advance(5)
            seconds += 5
        return seconds

    assert [await seconds_until_transfer() for _ in range(4)] == [0, 5, 10, 20]
    three.clock.advance(40 + WITNESS_BACKOFF_RESET_S)
    assert [await seconds_until_transfer() for _ in range(2)] == [0, 5]


async def test_transfer_without_a_target_passes_over_the_witness(three: FakeCluster) -> None:
    await place(three, witness="n2")
    await three.leader.members.transfer_leadership()
    assert three.log.leader == "n3"
