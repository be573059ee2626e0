"""A leader whose disk stalls without an error transfers the leadership instead of blocking the cluster."""

import pytest

from raftfs.server.consensus.core.leadership_transfer import LeadershipTransfer
from raftfs.server.consensus.disk_health import DISK_HANG_TIMEOUTS_MAX
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory

STEP_S = 0.01


def leaders(cluster: GuardedCluster) -> list[str]:
    return [name for name in cluster.nodes if cluster.is_leader(name)]


def stall_disks(cluster: GuardedCluster, *names: str) -> None:
    cluster.stalled_disks.update(names)


def stall_timeout_s(cluster: GuardedCluster) -> float:
    return DISK_HANG_TIMEOUTS_MAX * cluster.times.election_timeout_ms_max / 1000


@pytest.mark.parametrize("best", ["b", "c"])
def test_leader_with_a_stalled_disk_prefers_the_best_rank(guarded: GuardedFactory, best: str) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    cluster.nodes["a"].raft.successor_ranks = {"b": 1, "c": 1} | {best: 0}
    stall_disks(cluster, "a")
    cluster.put("a", "waits for a's disk")
    cluster.run(stall_timeout_s(cluster) + 0.2, STEP_S)
    assert set(leaders(cluster)) - {"a"} == {best}


def test_leader_with_a_stalled_disk_transfers_leadership_and_loses_nothing(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    stall_disks(cluster, "a")
    write = cluster.put("a", "waits for a's disk")
    cluster.run(stall_timeout_s(cluster) - 0.1, STEP_S)
    assert leaders(cluster) == ["a"]
    assert not write.acknowledged
    cluster.run(0.3, STEP_S)
    (successor,) = set(leaders(cluster)) - {"a"}
    after = cluster.put(successor, "after")
    cluster.run(0.2, STEP_S)
    assert after.acknowledged
    assert cluster.values(successor) == ["waits for a's disk", "after"]
    cluster.stalled_disks.clear()
    cluster.run(1, STEP_S)
    assert write.acknowledged
    assert cluster.values("a") == ["waits for a's disk", "after"]


def test_time_without_cpu_delays_the_transfer_but_does_not_prevent_it(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    stall_disks(cluster, "a")
    cluster.put("a", "waits for a's disk")
    for timeouts in range(1, 4):
        for _ in range(10):
            cluster.run(stall_timeout_s(cluster) / 10, STEP_S)
            cluster.nodes["a"].raft.disk.exclude_starvation(stall_timeout_s(cluster) / 10)
        assert (leaders(cluster) == ["a"]) == (timeouts < 2) or timeouts == 2


def test_leader_stays_when_every_disk_is_stalled(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    term = cluster.term("a")
    stall_disks(cluster, "a", "b", "c")
    write = cluster.put("a", "waits for everybody's disk")
    cluster.run(10, STEP_S)
    assert leaders(cluster) == ["a"]
    assert cluster.term("a") == term
    cluster.stalled_disks.clear()
    cluster.run(0.2, STEP_S)
    assert write.acknowledged


def test_stalled_leader_stays_when_the_others_are_not_a_majority(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    cluster.crash("c")
    stall_disks(cluster, "a")
    write = cluster.put("a", "waits")
    cluster.run(5, STEP_S)
    assert leaders(cluster) == ["a"]
    cluster.stalled_disks.clear()
    cluster.run(0.2, STEP_S)
    assert write.acknowledged


def test_leader_stays_when_all_disks_are_equally_slow(guarded: GuardedFactory) -> None:
    """The leader's disk always finishes last, and each write takes longer than the stall timeout."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    term = cluster.term("a")
    for number in range(2):
        stall_disks(cluster, "a", "b", "c")
        write = cluster.put("a", f"write {number}")
        cluster.run(2 * stall_timeout_s(cluster), STEP_S)
        for name in "bca":
            cluster.flush_disk(name)
            cluster.run(0.05, STEP_S)
        cluster.stalled_disks.clear()
        cluster.run(0.05, STEP_S)
        assert write.acknowledged
    assert leaders(cluster) == ["a"]
    assert cluster.term("a") == term


def test_node_with_a_stalled_disk_does_not_campaign(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    stall_disks(cluster, "c")
    write = cluster.put("a", "b has it")
    cluster.run(2 * stall_timeout_s(cluster), STEP_S)
    assert write.acknowledged
    cluster.network.reset("a", "c")  # c loses the leader first, and would be elected if its disk were healthy
    cluster.run(0.03, STEP_S)
    cluster.crash("a")
    cluster.run(0.5, STEP_S)
    assert leaders(cluster) == ["b"]


@pytest.mark.parametrize(("faulty", "winners"), [("b", "c"), ("c", "b"), ("bc", "bc")])
def test_member_with_a_storage_fault_leads_only_if_no_other_can(
    guarded: GuardedFactory, faulty: str, winners: str
) -> None:
    cluster = guarded()
    cluster.elect("a")
    for name in faulty:
        cluster.nodes[name].raft.disk.has_storage_fault = True
    cluster.run(0.2, STEP_S)
    cluster.crash("a")
    cluster.run(2 * stall_timeout_s(cluster), STEP_S)
    (leader,) = leaders(cluster)
    assert leader in winners


def test_leader_that_is_always_behind_stays_while_its_disk_finishes_writes(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    stall_disks(cluster, "a")
    for number in range(4):
        cluster.put("a", f"{number} is being written")
        cluster.disk_step("a")
        cluster.put("a", f"{number} waits")
        cluster.run(0.8 * stall_timeout_s(cluster))
        assert leaders(cluster) == ["a"]


def test_transfer_does_not_wait_for_the_slow_disk_of_the_leader(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    stall_disks(cluster, "a")
    write = cluster.put("a", "is being written")
    raft = cluster.nodes["a"].raft
    transfer = LeadershipTransfer(raft.context, raft.successors, raft.send_timeout_now, "c")
    for _ in range(40):
        transfer.tick()
        cluster.run(STEP_S, STEP_S)
    assert leaders(cluster) == ["c"]
    cluster.stalled_disks.clear()
    cluster.run(0.2, STEP_S)
    assert write.acknowledged
