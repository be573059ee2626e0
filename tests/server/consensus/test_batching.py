"""Round trips, messages and transactions per write and read, counted on complete members in virtual time."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from raftfs.common.limit_waits import waits_at
from raftfs.errors import Unavailable
from raftfs.server.consensus import FollowerBehind, MovableRead
from raftfs.server.consensus.core.engine import patch_engine_clock
from raftfs.server.consensus.interfaces import MemberEnvironment
from raftfs.server.consensus.messages import ReadIndexAnswer
from raftfs.server.consensus.read_barrier import READ_LAG_S_MAX
from tests.fault_injection.simulation.environment.event_loop import SimLoop, SimProcess, SimWorker
from tests.server.consensus.harness.members import MemberGroup, running_members

ROUND_TRIP_S = 0.1


def simulate[T](directory: Path, scenario: Callable[[MemberGroup, str, str], Awaitable[T]]) -> T:
    """Run ``scenario`` with a group of three members, the name of its leader, and the name of a follower."""
    loop = SimLoop()
    loop.stall_probability = 0.0
    process = SimProcess(loop, "all three", random.Random(1), started_s=1.0, rate=1.0)

    async def main() -> T:
        environment = MemberEnvironment(loop.time, rng=random.Random(1), worker=SimWorker)
        async with running_members(directory, environment=environment) as group:
            leader = await group.propose(b"first")
            await asyncio.sleep(0.1)
            return await scenario(group, leader, min(group.nodes.keys() - {leader}))

    try:
        with patch_engine_clock(process.clock):
            return loop.run_until_complete(process.spawn(main()))
    finally:
        loop.close()


async def most_round_trips(group: MemberGroup, request: Callable[[], Awaitable[object]]) -> float:
    """Return the number of round trips that the slowest request of six concurrent clients takes."""
    now_s = asyncio.get_running_loop().time
    for wire in group.transports.values():
        wire.delay_s = ROUND_TRIP_S / 2

    async def client(number: int) -> float:
        longest_s = 0.0
        for _ in range(5):
            await asyncio.sleep(number * ROUND_TRIP_S / 7)
            started_s = now_s()
            await request()
            longest_s = max(longest_s, now_s() - started_s)
        return longest_s

    return round(max(await asyncio.gather(*map(client, range(6)))) / ROUND_TRIP_S, 2)


def test_concurrent_writers_wait_for_one_round_trip(tmp_path: Path) -> None:
    async def scenario(group: MemberGroup, leader: str, _follower: str) -> float:
        return await most_round_trips(group, lambda: group.nodes[leader].propose(b"command", timeout_s=10))

    assert 1 <= simulate(tmp_path, scenario) < 1.25


@pytest.mark.parametrize(("on_leader", "needed"), [(True, 1), (False, 2)])
def test_concurrent_readers_do_not_wait_for_earlier_rounds(tmp_path: Path, on_leader: bool, needed: int) -> None:
    async def scenario(group: MemberGroup, leader: str, follower: str) -> float:
        node = group.nodes[leader if on_leader else follower]
        return await most_round_trips(group, lambda: node.barrier(timeout_s=10))

    assert needed <= simulate(tmp_path, scenario) < 1.25 * needed


def test_leader_probes_one_follower_and_the_other_when_that_one_is_silent(tmp_path: Path) -> None:
    async def scenario(group: MemberGroup, leader: str, _follower: str) -> None:
        wires, reads = group.transports, 20
        for _ in range(reads):
            await group.nodes[leader].barrier(timeout_s=10)
        assert wires[leader].sent["Probe"] <= reads + 2
        wires[max(wires, key=lambda name: wires[name].sent["ProbeAck"])].is_isolated = True
        for _ in range(reads):
            await group.nodes[leader].barrier(timeout_s=0.03)  # less than the interval at which probes are repeated
        assert wires[leader].sent["Probe"] <= 2 * (reads + 2)

    simulate(tmp_path, scenario)


@pytest.mark.parametrize(("is_watched", "interval_s"), [(False, 0.1), (True, 0.025)])
def test_follower_applies_consecutive_entries_together(tmp_path: Path, is_watched: bool, interval_s: float) -> None:
    async def scenario(group: MemberGroup, leader: str, follower: str) -> None:
        group.nodes[follower].set_watched(is_watched)
        for number in range(50):
            await group.nodes[leader].propose(b"%d" % number, timeout_s=10)
        await asyncio.sleep(interval_s + 0.025)  # the commit index follows the last entry
        assert group.states[follower].commands == group.states[leader].commands
        assert group.states[follower].batches < 15

    simulate(tmp_path, scenario)


def test_follower_applies_entries_immediately_for_a_read(tmp_path: Path) -> None:
    async def scenario(group: MemberGroup, leader: str, follower: str) -> None:
        for number in range(10):
            await group.nodes[leader].propose(b"%d" % number, timeout_s=10)
            await group.nodes[follower].barrier(timeout_s=0.01)  # less than the interval at which it applies entries
            assert group.states[follower].commands[-1] == b"%d" % number

    simulate(tmp_path, scenario)


def test_movable_read_leaves_a_follower_that_is_behind(tmp_path: Path) -> None:
    async def scenario(group: MemberGroup, leader: str, follower: str) -> None:
        now_s = asyncio.get_running_loop().time
        waits = waits_at("read_barrier")
        await group.nodes[follower].barrier(timeout_s=10)
        before_s = waits.total_s()
        await group.nodes[follower].barrier(timeout_s=10)
        assert waits.total_s() == before_s, "it has caught up"
        wire = group.transports[leader]
        wire.is_lost = lambda peer, message: peer == follower and not isinstance(message, ReadIndexAnswer)
        await group.nodes[leader].propose(b"unseen", timeout_s=10)
        started_s = now_s()
        for _ in range(3):  # only the first one waits
            with pytest.raises(FollowerBehind), MovableRead():
                await group.nodes[follower].barrier(timeout_s=10)
        assert now_s() - started_s < 2 * READ_LAG_S_MAX
        assert waits.total_s() > before_s

    simulate(tmp_path, scenario)


def test_read_fails_early_if_its_entries_never_follow_its_index(tmp_path: Path) -> None:
    async def scenario(group: MemberGroup, leader: str, follower: str) -> None:
        wire = group.transports[leader]
        wire.is_lost = lambda peer, message: peer == follower and not isinstance(message, ReadIndexAnswer)
        await group.nodes[leader].propose(b"unseen", timeout_s=10)
        with pytest.raises(Unavailable):
            await asyncio.wait_for(group.nodes[follower].barrier(timeout_s=30), 10)
        assert wire.sent["ReadIndexAnswer"]

    simulate(tmp_path, scenario)
