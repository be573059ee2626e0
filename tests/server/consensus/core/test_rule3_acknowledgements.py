"""Rule 3: acknowledgements carry the term and the verified index; stale ones are dropped."""

from typing import Any

from tests.fault_injection.simulation.planted.catalog import CountsStaleAcks
from tests.server.consensus.harness.cluster import VirtualCluster
from tests.server.consensus.harness.guarded_cluster import GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory


def deliver_stale_ack_after_reelection(cluster: VirtualCluster) -> list[Any]:
    """Delay d's acknowledgement until leader a, of five nodes, has been deposed and re-elected with a different log.

    Return four new writes, which only a and b hold. The stale acknowledgement has just arrived.
    """
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)

    lost = [cluster.put("a", f"replaced {number}") for number in range(6)]
    network.block("d", "a")
    for name in "bce":
        network.reset("a", name)
    cluster.run_only("a", 0.4)  # a and d hold six writes; d's acknowledgement is in flight
    stale_acks = len(network.messages_in_flight("d", "a"))
    assert stale_acks >= 1

    cluster.elect("b")  # by c and e; it overwrites the tails of d and a
    for name in "bce":
        network.connect("a", name)
    cluster.run_only("b", 2.2, step_s=0.11)
    assert all(cluster.log(name) == cluster.log("b") for name in "acde")
    assert not any(proposal.acknowledged for proposal in lost)

    network.block("a", "d")
    cluster.elect("a")  # by b, c and e
    for name in "ce":
        network.block("a", name)
    cluster.run(0.2)

    writes = [cluster.put("a", f"of the new log {number}") for number in range(4)]
    network.deliver("d", "a", stale_acks)  # b's acknowledgement is valid, d's is two terms old
    cluster.run_only("a", 0.44, step_s=0.11)
    assert cluster.is_leader("a")
    return writes


def test_pysyncobj_counts_an_acknowledgement_from_an_earlier_term(plain: PySyncObjFactory) -> None:
    cluster = plain("abcde")
    writes = deliver_stale_ack_after_reelection(cluster)
    assert all(write.acknowledged for write in writes)
    cluster.crash("a")
    cluster.crash("b")
    cluster.network.release_all_messages()
    cluster.elect("c")  # three of five are alive, so nothing should be lost
    cluster.run(2.0)
    assert all(write.value not in cluster.values(name) for write in writes for name in "cde")


def test_raftfs_drops_an_acknowledgement_from_an_earlier_term(guarded: GuardedFactory) -> None:
    cluster = guarded("abcde")
    writes = deliver_stale_ack_after_reelection(cluster)
    assert not any(write.acknowledged for write in writes)
    raft = cluster.nodes["a"].raft
    last = cluster.log("a")[-1][0]
    assert [raft.match_index(name) == last for name in "bcde"] == [True, False, False, False]
    cluster.crash("a")
    cluster.crash("b")
    cluster.network.release_all_messages()
    cluster.elect("c")
    cluster.run(2.0)
    assert cluster.values("c") == cluster.values("d") == cluster.values("e") == []


def test_without_rule_3_a_stale_acknowledgement_counts(guarded: GuardedFactory) -> None:
    writes = deliver_stale_ack_after_reelection(guarded("abcde", raft=CountsStaleAcks))
    assert all(write.acknowledged for write in writes)
