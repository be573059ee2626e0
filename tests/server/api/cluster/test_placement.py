"""Cluster capacity, and planning and changing the placement."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.errors import Conflict, InvalidRequest, PreconditionFailed
from raftfs.server.service import WriteOptions
from raftfs.server.state.commands import SetPlacement
from tests.fault_injection.in_memory.cluster import InProcessCluster

FILE_BYTES = 3_000_000


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, nodes=4) as cluster:
        yield cluster


@pytest.fixture
async def client(cluster: InProcessCluster) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(cluster.urls[0]) as client:
        await client.write("/large", bytes(FILE_BYTES))
        yield client


async def test_every_member_holds_all_chunks_without_a_placement_table(client: AsyncClient) -> None:
    found = await client.admin.cluster.placement()
    disk = found.members[0].disk_bytes
    assert disk is not None
    assert (found.copies, found.used_bytes, found.capacity_bytes, found.plan) == (0, FILE_BYTES, disk, None)
    assert [(member.id, member.slots) for member in found.members] == [(f"n{at}", 256) for at in (1, 2, 3, 4)]


async def test_plan_reports_the_new_capacity_and_the_bytes_to_move(
    cluster: InProcessCluster, client: AsyncClient
) -> None:
    found = await client.admin.cluster.placement(copies=3)
    assert found.plan is not None
    assert found.plan.capacity_bytes == pytest.approx(4 / 3 * (found.capacity_bytes or 0), rel=0.01)
    assert (found.plan.copies, found.plan.moved_bytes) == (3, 0)  # every member already has every chunk
    assert [member.planned_slots for member in found.members] == [192] * 4

    slots = [["n1", "n2", "n3"]] * 256
    leader = next(node for node in cluster.nodes.values() if node.service.cluster.is_leader)
    await leader.service.proposer.write(SetPlacement(0, 3, slots), WriteOptions())
    found = await client.admin.cluster.placement(without=["n1"])
    assert found.plan is not None
    assert (found.copies, found.plan.copies) == (3, 3)
    assert [(one.slots, one.planned_slots, one.fetch_bytes) for one in found.members] == [
        (256, 0, 0),
        (256, 256, 0),
        (256, 256, 0),
        (0, 256, FILE_BYTES),
    ]


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("wish", "error", "reason"),
    [
        ({"copies": 1}, InvalidRequest, "would lose data when a disk fails"),
        ({"copies": 5}, Conflict, "factor of 5 requires 5 members"),
        ({"copies": 3, "without": ["n1", "n2"]}, Conflict, "available members: n3, n4"),
        ({"without": ["n9"]}, InvalidRequest, "not a member: n9"),
        ({"copies": 0, "without": ["n1"]}, InvalidRequest, "a member cannot be drained"),
    ],
)
async def test_impossible_placement_is_rejected(client: AsyncClient, wish, error, reason) -> None:
    with pytest.raises(error, match=reason):
        await client.admin.cluster.placement(**wish)


async def test_cluster_status_reports_total_and_free_capacity(client: AsyncClient) -> None:
    status = await client.admin.cluster.status()
    assert status.total_bytes == status.members[0].total_bytes
    assert status.free_bytes == min(member.free_bytes or 0 for member in status.members)


async def test_placement_can_be_changed_and_reverted(cluster: InProcessCluster, client: AsyncClient) -> None:
    planned = await client.admin.cluster.placement(copies=3)
    done = await client.admin.cluster.place(copies=3)
    assert done.plan == planned.plan
    now = await client.admin.cluster.placement(plan=True)
    assert (now.number, now.copies, [member.slots for member in now.members]) == (1, 3, [192] * 4)
    assert now.plan is not None
    assert now.plan.moved_bytes == 0
    assert (await client.admin.cluster.place()).number == 1  # an unchanged placement keeps its number
    assert (await client.admin.cluster.placement()).number == 1

    with pytest.raises(PreconditionFailed, match="number is now 1, not 0"):
        await client.admin.cluster.place(without=["n4"], number=0)
    await client.admin.cluster.place(without=["n4"])
    now = await client.admin.cluster.placement()
    assert [(member.slots, member.leaving) for member in now.members] == [(256, False)] * 3 + [(0, True)]
    await client.admin.cluster.place(without=[], copies=0)
    now = await client.admin.cluster.placement()
    assert [(member.slots, member.leaving) for member in now.members] == [(256, False)] * 4
    assert await client.read("/large") == bytes(FILE_BYTES)


async def test_member_stays_draining_until_the_drain_is_cancelled(
    cluster: InProcessCluster, client: AsyncClient
) -> None:
    async def draining() -> list[str]:
        return [member.id for member in (await client.admin.cluster.placement()).members if member.leaving]

    await client.admin.cluster.place(copies=2, without=["n4"])
    await client.admin.cluster.place(without=["n3"])
    assert await draining() == ["n3", "n4"]
    with pytest.raises(Conflict, match=r"n3, n4 is draining \(use --with to cancel"):
        await client.admin.cluster.place(copies=3)
    with pytest.raises(InvalidRequest, match="n3 cannot be given to both"):
        await client.admin.cluster.place(without=["n3"], with_members=["n3"])
    with pytest.raises(InvalidRequest, match="not a member: n9"):
        await client.admin.cluster.place(with_members=["n9"])
    planned = await client.admin.cluster.placement(with_members=["n3"])
    assert [bool(member.planned_slots) for member in planned.members] == [True, True, True, False]
    await client.admin.cluster.place()
    assert await draining() == ["n3", "n4"]
    await client.admin.cluster.place(with_members=["n3"])
    assert await draining() == ["n4"]
