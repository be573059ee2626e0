"""Rule 4: the commit index advances only over entries that this node has verified against the current leader."""

from raftfs.server.consensus import messages as m
from tests.fault_injection.simulation.planted.catalog import CommitsUnverifiedEntries
from tests.server.consensus.harness.guarded_cluster import GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory


def test_pysyncobj_applies_a_divergent_tail_on_receiving_part_of_a_snapshot(plain: PySyncObjFactory) -> None:
    cluster = plain()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)

    network.isolate("a")
    divergent = [cluster.put("a", f"divergent {number}") for number in range(3)]
    cluster.tick("a")
    cluster.elect("b")
    cluster.run(0.5)
    for number in range(6):
        write = cluster.put("b", f"kept {number}")
        cluster.run(0.5)
        assert write.acknowledged
    cluster.nodes["b"].forceLogCompaction()
    cluster.run(0.5)
    assert not any(proposal.results for proposal in divergent)

    network.connect("a", "b")
    network.block("b", "a")
    for _ in range(100):  # b learns how far a lags, then sends its snapshot in parts
        cluster.clock.advance(0.11)
        cluster.tick("b")
        while network.messages_in_flight("b", "a") and "serialized" not in network.messages_in_flight("b", "a")[0]:
            network.deliver("b", "a")
        network.drain()
        if network.messages_in_flight("b", "a"):
            break
    network.deliver("b", "a", 1)  # one part, which verifies nothing
    cluster.tick("a")

    assert all(proposal.acknowledged for proposal in divergent)
    assert cluster.values("a") == [proposal.value for proposal in divergent]
    assert cluster.values("b") == [f"kept {number}" for number in range(6)]


def test_raftfs_never_applies_a_divergent_tail(guarded: GuardedFactory) -> None:
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    shared, shared_term, _ = cluster.log("a")[-1]

    network.isolate("a")
    divergent = [cluster.put("a", f"divergent {number}") for number in range(3)]
    cluster.elect("b")
    cluster.run(0.5)
    writes = [cluster.put("b", f"kept {number}") for number in range(6)]
    cluster.run(0.5)
    assert all(write.acknowledged for write in writes)

    # A heartbeat whose commit index is far beyond the entry that it verifies.
    commit = cluster.nodes["b"].raft.state.commit_index
    cluster.inject("b", "a", m.Append(cluster.term("b"), 10**6, shared, shared_term, commit, []))
    cluster.tick("a")
    assert cluster.nodes["a"].raft.state.commit_index == shared
    assert len(cluster.log("a")) == shared + 3
    assert cluster.values("a") == []

    network.connect("a", "b")
    cluster.run(1.0)
    assert all(write.lost and not write.acknowledged for write in divergent)
    assert cluster.values("a") == [write.value for write in writes]


def test_without_rule_4_a_heartbeat_commits_a_divergent_tail(guarded: GuardedFactory) -> None:
    cluster = guarded(raft=CommitsUnverifiedEntries)
    cluster.elect("a")
    cluster.run(0.5)
    shared, shared_term, _ = cluster.log("a")[-1]
    cluster.network.isolate("a")
    divergent = [cluster.put("a", f"divergent {number}") for number in range(3)]
    cluster.elect("b")
    cluster.inject("b", "a", m.Append(cluster.term("b"), 10**6, shared, shared_term, shared + 3, []))
    cluster.tick("a")
    assert cluster.values("a") == [write.value for write in divergent]
