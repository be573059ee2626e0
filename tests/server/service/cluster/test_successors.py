"""Who leads next: one ranking for every reason to transfer the leadership."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftfs.server.service.cluster.placement_control import PlacementChange
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.cluster.successors import ClusterFacts, Handicap, choose_successors
from raftfs.server.state.commands import Placement
from tests.support.three_services import fake_cluster

COMMIT_INDEX = 5000
HEALTHY = NodeStatus(COMMIT_INDEX, COMMIT_INDEX, revision=1, missing_chunks=0, format_min=1, format_max=1)
REPORTS: dict[str, dict[str, Any]] = {
    "behind": {"applied_index": COMMIT_INDEX - 1},
    "slow": {"was_slow_leader": True},
    "lagging": {"applied_index": 1},
    "partitioned": {"cannot_connect": {"leader": "timed out"}},
    "misses-a-dead-member": {"cannot_connect": {"dead": "connection refused"}},
    "clock": {"clock_ahead_ms": -60_000},
    "full": {"full": True},
    "faulty": {"storage_fault": "chunk writes fail"},
    "rejoining": {"rejoining": "its state is corrupt"},
}
ANY = None


def choose(members: list[str], worst: Handicap | None) -> list[str]:
    """Each member is named after its conditions, which are joined by "+"."""
    statuses: dict[str, NodeStatus | None] = {"dead": None}
    for name in members:
        status = HEALTHY
        for condition in name.split("+"):
            status = replace(status, **REPORTS.get(condition, {}))
        statuses[name] = None if "silent" in name else status
    facts = ClusterFacts(
        leader="leader",
        voters={"leader", *members} - {"learner"},
        table=Placement(
            draining=[name for name in members if "draining" in name],
            witness=next((name for name in members if "witness" in name), ""),
        ),
        statuses=statuses,
        commit_index=COMMIT_INDEX,
        faulty={name for name in members if "faulty" in name},
    )
    return list(choose_successors(facts, worst))


def test_ranking() -> None:
    best_first = "healthy behind slow silent draining witness lagging partitioned clock full faulty rejoining"
    assert choose(sorted(best_first.split()), ANY) == best_first.split()


@pytest.mark.parametrize(
    ("worst", "members", "successors"),
    [
        # a slow disk
        (Handicap.NONE,        "healthy slow draining witness",    "healthy"),
        (Handicap.NONE,        "misses-a-dead-member learner",     "misses-a-dead-member"),
        # the witness
        (Handicap.SLOW_DISK,   "slow draining lagging",            "slow"),
        (Handicap.SLOW_DISK,   "silent partitioned clock full",    ""),
        # a wrong clock
        (Handicap.PARTITIONED, "clock witness draining",           "draining witness"),
        (Handicap.PARTITIONED, "silent witness+clock full",        ""),
        # a storage fault
        (Handicap.WRONG_CLOCK, "witness healthy clock",            "healthy witness clock"),
        (Handicap.WRONG_CLOCK, "silent full faulty rejoining",     ""),
        # a full disk
        (Handicap.FULL_DISK,   "full draining faulty rejoining",   "draining full"),
        # shutdown, removal, a corrupt state, a hung or full log disk
        (ANY,                  "draining clock slow healthy",      "healthy slow draining clock"),
        (ANY,                  "rejoining full",                   "full rejoining"),
        (ANY,                  "silent silent+witness",            "silent silent+witness"),
        (ANY,                  "silent+faulty witness",            "witness silent+faulty"),
        (ANY,                  "learner",                          ""),
    ],
)  # fmt: skip
def test_choice(worst: Handicap | None, members: str, successors: str) -> None:
    assert choose(members.split(), worst) == successors.split()


async def test_stopping_leader_passes_over_a_draining_member(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path) as three:
        await three.leader.placement_control.apply(PlacementChange(copies=2), None)
        await three.leader.placement_control.apply(PlacementChange(without=["n2"]), None)
        assert await three.leader.succession.hand_over(timeout_s=1)
        assert three.log.leader == "n3"
