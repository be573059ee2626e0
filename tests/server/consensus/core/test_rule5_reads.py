"""Rule 5 and the read barrier: a leader that has lost its quorum steps down and serves no stale reads."""

from tests.server.consensus.harness.guarded_cluster import GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory


def test_pysyncobj_reads_stale_data_on_a_partitioned_leader(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    old = cluster.put("a", "old")
    cluster.run(0.5)
    assert old.acknowledged
    cluster.network.isolate("a")
    cluster.elect("b")
    new = cluster.put("b", "new")
    cluster.run(20.0)
    assert new.acknowledged
    assert cluster.is_leader("a")
    assert cluster.nodes["a"].isReady()
    assert cluster.values("a") == ["old"]
    assert cluster.values("b") == ["old", "new"]


def test_pysyncobj_does_not_notify_a_stale_leader_of_the_newer_term(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.network.isolate("a")
    cluster.elect("b")
    cluster.run(0.5)
    cluster.network.connect("a", "c")  # c knows the newer term, and keeps receiving a's heartbeats
    for _ in range(20):
        cluster.run(1.0)
        assert cluster.is_leader("a")
        assert cluster.term("a") < cluster.term("c")


def test_raftfs_serves_no_read_on_a_partitioned_leader(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    old = cluster.put("a", "old")
    cluster.run(0.5)
    assert old.acknowledged
    cluster.network.isolate("a")
    cluster.clock.advance(0.5)  # less than its timeout, so it still believes that it leads
    read = cluster.start_read("a", [])
    cluster.tick("a")
    assert cluster.is_leader("a")
    cluster.elect("b")
    new = cluster.put("b", "new")
    cluster.run(2.0)
    assert new.acknowledged
    assert not cluster.is_leader("a")
    assert (read.completed, read.index) == (True, None)

    network = cluster.network
    network.connect_all()
    cluster.run(1.0)
    reads = {name: cluster.start_read(name, []) for name in "abc"}  # now every node serves linearizable reads
    cluster.run(0.5)
    for name, read in reads.items():
        assert read.index is not None
        assert cluster.applied_index(name) >= read.index
        assert cluster.values(name) == ["old", "new"]


def test_raftfs_notifies_a_stale_leader_of_the_newer_term(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    network = cluster.network
    network.reset("a", "b")
    network.block("a", "c")
    cluster.clock.advance(0.1)
    cluster.tick("a")  # a heartbeat to c, which is delayed
    cluster.elect("b")
    assert cluster.is_leader("a")
    network.deliver("a", "c")
    network.deliver("c", "a", 10)
    assert not cluster.is_leader("a")
    assert cluster.term("a") == cluster.term("b")


def test_raftfs_ignores_a_read_index_requested_before_a_restart(guarded: GuardedFactory) -> None:
    """The leader's round for b's first read is slow. Meanwhile b restarts, and reads again after a write."""
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    cluster.start_read("b", [])
    cluster.tick("b")
    network.deliver("b", "a", 10)  # the leader sends probes
    cluster.crash("b")
    network.reset("a", "c")  # the probes are lost
    network.connect("a", "c")
    new = cluster.put("a", "new")
    for _ in range(4):
        network.drain()
        cluster.clock.advance(0.01)
        cluster.tick("a")
    assert new.acknowledged

    cluster.restart("b")
    cluster.run_only("a", 0.06, step_s=0.03)  # b learns who the leader is
    read = cluster.start_read("b", ["new"])
    network.block("a", "b")
    network.block("a", "c")
    cluster.tick("b")
    network.deliver("b", "a", 10)
    network.release_all_messages()
    cluster.run_only("a", 0.5, step_s=0.05)
    assert read.index is not None
    assert read.index >= cluster.log("a")[-1][0]


def test_raftfs_confirms_no_round_with_the_response_to_an_earlier_one(guarded: GuardedFactory) -> None:
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    early = cluster.start_read("a", [])
    cluster.tick("a")
    network.deliver("a", "b", 10)  # b confirms the first round, but its response is delayed
    cluster.clock.advance(0.02)
    late = cluster.start_read("a", [])
    cluster.tick("a")
    network.deliver("b", "a", 10)
    assert (early.completed, late.completed) == (True, False)
    network.deliver("a", "c", 10)
    network.deliver("c", "a", 10)
    assert late.index is not None
