"""The leadership moves for a lasting difference between the members' disks, and for nothing less."""

import math
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs.diagnosis import MemberProbe, find_problems
from raftfs.server.service.cluster.placement_control import PlacementChange
from raftfs.server.service.cluster.slow_leader import SLOW_LEADER_PAUSE_S, PeerLatency, estimate_write_s
from tests.fault_injection.overrides import override
from tests.support.three_services import FakeCluster, fake_cluster


class Disks:
    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.leaders = ["n1"]
        self.read_bytes = 0
        self._monitors = [service.slow_leader for service in cluster.services.values()]
        for monitor in self._monitors:
            override(monitor, _count_read_bytes=lambda: self.read_bytes)

    async def run(self, seconds: int, *writes_ms: float | None) -> None:
        """In each second, let each member's log write take the given time. None reports nothing, as old releases do."""
        for _ in range(seconds):
            self.cluster.clock.advance(1)
            now_s = self.cluster.clock.monotonic()
            for service, write_ms in zip(self.cluster.services.values(), writes_ms, strict=False):
                if write_ms is not None:
                    service.context.consensus.log_latency.record(now_s - write_ms / 1000, now_s)
            for monitor in self._monitors:
                await monitor.run_round()
            if self.cluster.log.leader != self.leaders[-1]:
                self.leaders.append(self.cluster.log.leader)

    async def findings(self) -> list[str]:
        status = await self.cluster.services["n1"].cluster.status()
        found = find_problems(status, [MemberProbe("n1", "", status, "", 0, math.inf)])
        return [one.what for one in found if "leadership" in one.what]


@pytest.fixture
async def disks(tmp_path: Path) -> AsyncIterator[Disks]:
    async with fake_cluster(tmp_path) as cluster:
        yield Disks(cluster)


async def test_leadership_moves_once_to_the_fastest_member_and_leaves_a_notice(disks: Disks) -> None:
    await disks.run(15, 200, 20, 2)
    assert disks.leaders == ["n1"]
    await disks.run(15, 200, 20, 2)
    assert disks.leaders == ["n1", "n3"]
    await disks.run(40, 2, 2, 200)  # the cause has followed the leadership
    assert disks.leaders == ["n1", "n3"]
    [notice] = await disks.findings()
    assert "took 200 ms, compared with 2 ms on n3" in notice
    disks.cluster.clock.advance(SLOW_LEADER_PAUSE_S)
    await disks.run(1)
    assert await disks.findings() == []


@pytest.mark.parametrize(
    "writes_ms",
    [(900, 400, 400), (30, 0.2, 0.2), (200, 2, 200), (2, 200, 200), (200, None, None)],
    ids=["saturated", "small difference", "no faster majority", "slow followers", "older release"],
)
async def test_leadership_stays(disks: Disks, writes_ms: tuple[float | None, ...]) -> None:
    await disks.run(40, *writes_ms)
    assert disks.leaders == ["n1"]


@pytest.mark.parametrize(
    ("peers_ms", "write_ms"),
    [
        # (log write, round trip) of the successor, and of the other peers that are needed for a majority
        ([(2, 0), (8, 0)], 8),
        ([(8, 0), (1, 150)], 151),
        ([(1, 150), (8, 0)], 308),
        ([(2, 20), (2, 20)], 42),
        ([(2, 0), (2, 1), (2, 1), (2, 150)], 3),
    ],
    ids=["all near", "distant follower", "distant successor", "equal distances", "distant member outside the quorum"],
)
def test_estimate_counts_round_trips(peers_ms: list[tuple[int, int]], write_ms: int) -> None:
    peers = {f"n{number}": PeerLatency(log / 1000, trip / 1000) for number, (log, trip) in enumerate(peers_ms)}
    majority = (len(peers) + 1) // 2 + 1
    assert estimate_write_s("n0", peers, majority) == pytest.approx(write_ms / 1000)


@pytest.mark.parametrize(("leader_ms", "leaders"), [(60, ["n1"]), (400, ["n1", "n2"])])
async def test_leadership_moves_only_if_the_disk_costs_more_than_the_distance(
    disks: Disks, leader_ms: int, leaders: list[str]
) -> None:
    round_trips_s = {"n2": 0.001, "n3": 0.15}
    override(disks.cluster.leader.cluster, round_trip_s=round_trips_s.get)
    await disks.run(40, leader_ms, 8, 1)
    assert disks.leaders == leaders


@pytest.mark.parametrize("chosen", ["n1", "n2"])
async def test_leader_that_an_operator_chose_stays_until_its_disk_gets_much_slower(disks: Disks, chosen: str) -> None:
    def writes_ms(slow_ms: int) -> list[int]:
        return [slow_ms if name == chosen else 2 for name in disks.cluster.names]

    await disks.run(1, *writes_ms(100))
    await disks.cluster.leader.members.transfer_leadership(chosen)
    disks.cluster.clock.advance(2 * SLOW_LEADER_PAUSE_S)
    await disks.run(40, *writes_ms(200))
    assert disks.cluster.log.leader == chosen
    await disks.run(40, *writes_ms(400))
    assert disks.cluster.log.leader != chosen


async def test_choice_of_an_operator_ends_with_the_term(disks: Disks) -> None:
    await disks.run(30, 200, 20, 2)
    await disks.cluster.leader.members.transfer_leadership("n1")
    await disks.run(40, 200, 20, 2)
    assert disks.leaders == ["n1", "n3", "n1"]
    disks.cluster.log.set_leader("n2")
    disks.cluster.log.set_leader("n1")
    await disks.run(30, 200, 20, 2)
    assert disks.leaders == ["n1", "n3", "n1", "n3"]


async def test_spikes_do_not_add_up_even_if_idle_time_follows_them(disks: Disks) -> None:
    for _ in range(3):
        await disks.run(10, 900, 2, 2)
        await disks.run(60)
        await disks.run(5, 2, 2, 2)
    assert disks.leaders == ["n1"]


async def test_leader_that_is_busy_with_uncached_reads_stays(disks: Disks) -> None:
    for _ in range(40):
        disks.read_bytes += 100 * 8192
        await disks.run(1, 200, 20, 20)
    assert disks.leaders == ["n1"]


@pytest.mark.parametrize(("data_node_ms", "leaders"), [(20, ["n1", "n2"]), (200, ["n1"])])
async def test_witness_counts_as_faster_but_never_takes_over(
    tmp_path: Path, data_node_ms: int, leaders: list[str]
) -> None:
    async with fake_cluster(tmp_path) as cluster:
        await cluster.leader.placement_control.apply(PlacementChange(copies=2, witness="n3"), None)
        disks = Disks(cluster)
        await disks.run(30, 200, data_node_ms, 1)
    assert disks.leaders == leaders
