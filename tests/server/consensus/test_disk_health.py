"""A leader whose disk stalls without an error transfers the leadership instead of blocking the cluster."""

from __future__ import annotations

from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedMaker

STEP_S = 0.01


def leaders(cluster: GuardedCluster) -> list[str]:
    return [name for name in cluster.nodes if cluster.is_leader(name)]


def hanging(cluster: GuardedCluster, *names: str) -> None:
    cluster.held_disks.update(names)


def patience_s(cluster: GuardedCluster) -> float:
    return cluster.times.election_timeout_ms_max / 1000


def test_a_leader_whose_disk_hangs_hands_over_and_nothing_is_lost(guarded: GuardedMaker) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    hanging(cluster, "a")
    write = cluster.put("a", "waits for a's disk")
    cluster.run(patience_s(cluster) - 0.1, STEP_S)
    assert leaders(cluster) == ["a"]
    assert not write.acknowledged
    cluster.run(0.3, STEP_S)
    (successor,) = set(leaders(cluster)) - {"a"}
    after = cluster.put(successor, "after")
    cluster.run(0.2, STEP_S)
    assert after.acknowledged
    assert cluster.values(successor) == ["waits for a's disk", "after"]
    cluster.held_disks.clear()
    cluster.run(1, STEP_S)
    assert write.acknowledged
    assert cluster.values("a") == ["waits for a's disk", "after"]


def test_where_every_disk_hangs_nobody_is_better(guarded: GuardedMaker) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    term = cluster.term("a")
    hanging(cluster, "a", "b", "c")
    write = cluster.put("a", "waits for everybody's disk")
    cluster.run(10, STEP_S)
    assert leaders(cluster) == ["a"]
    assert cluster.term("a") == term
    cluster.held_disks.clear()
    cluster.run(0.2, STEP_S)
    assert write.acknowledged


def test_a_leader_stays_where_the_others_are_no_majority_without_it(guarded: GuardedMaker) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    cluster.crash("c")
    hanging(cluster, "a")
    write = cluster.put("a", "waits")
    cluster.run(5, STEP_S)
    assert leaders(cluster) == ["a"]
    cluster.held_disks.clear()
    cluster.run(0.2, STEP_S)
    assert write.acknowledged


def test_disks_that_are_equally_slow_change_nothing(guarded: GuardedMaker) -> None:
    """The leader's disk always finishes last, and each write takes longer than the stall timeout."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    term = cluster.term("a")
    for number in range(5):
        hanging(cluster, "a", "b", "c")
        write = cluster.put("a", f"write {number}")
        cluster.run(2 * patience_s(cluster), STEP_S)
        for name in "bca":
            cluster.sync(name)
            cluster.run(0.05, STEP_S)
        cluster.held_disks.clear()
        cluster.run(0.05, STEP_S)
        assert write.acknowledged
    assert leaders(cluster) == ["a"]
    assert cluster.term("a") == term


def test_a_node_whose_disk_hangs_does_not_stand(guarded: GuardedMaker) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, STEP_S)
    hanging(cluster, "c")
    write = cluster.put("a", "b has it")
    cluster.run(2 * patience_s(cluster), STEP_S)
    assert write.acknowledged
    cluster.network.reset("a", "c")  # c loses the leader first, and would be elected if its disk were healthy
    cluster.run(0.03, STEP_S)
    cluster.crash("a")
    cluster.run(0.5, STEP_S)
    assert leaders(cluster) == ["b"]
