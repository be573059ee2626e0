"""Rules 5 and 6: raftfs uses pre-vote, keeps a live leader and quickly replaces a dead one. PySyncObj does not."""

import pytest

from raftfs.server.consensus import messages as m
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory

STEP_S = 0.01


def leaders(cluster: GuardedCluster) -> list[str]:
    return [name for name in cluster.nodes if cluster.is_leader(name)]


def transfer_leadership(cluster: GuardedCluster) -> None:
    raft = cluster.nodes["a"].raft
    raft.send_timeout_now(raft.successors(raft.journal.last_index)[0])


def test_pysyncobj_changes_leaders_because_of_one_broken_connection(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    term = cluster.term("a")
    cluster.network.reset("a", "b")
    cluster.run(60, step_s=0.05)
    assert max(cluster.term(name) for name in "abc") > term


def test_raftfs_keeps_its_leader_despite_one_broken_connection(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    term = cluster.term("a")
    cluster.network.reset("a", "b")
    for write in range(20):
        cluster.run(6, step_s=0.05)
        assert leaders(cluster) == ["a"]
        proposal = cluster.put("a", f"write {write}")
        cluster.run(0.2, step_s=0.05)
        assert proposal.acknowledged
    assert {cluster.term(name) for name in "abc"} == {term}
    cluster.network.connect("a", "b")
    cluster.run(1, step_s=0.05)
    assert cluster.values("b") == cluster.values("a")


@pytest.mark.parametrize("deaf", ["b from a", "a from b"])
def test_raftfs_keeps_its_leader_despite_a_one_way_partition(guarded: GuardedFactory, deaf: str) -> None:
    cluster = guarded()
    cluster.elect("a")
    term = cluster.term("a")
    receiver, sender = deaf[0], deaf[-1]
    cluster.network.disconnect_one_way(sender, receiver)
    cluster.run(60, step_s=0.05)
    assert leaders(cluster) == ["a"]
    assert {cluster.term(name) for name in "abc"} == {term}


def test_pysyncobj_deposes_a_live_leader_when_a_partitioned_node_returns(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.network.reset("a", "c")  # c still sees b, so its election timer keeps raising the term
    cluster.network.block("c", "b")
    cluster.run(30, step_s=0.05)
    term = cluster.term("a")
    assert cluster.term("c") > term
    cluster.network.release_all_messages()
    cluster.network.connect("a", "c")
    cluster.run(5, step_s=0.05)
    assert cluster.term("a") > term


def test_raftfs_partitioned_node_returns_without_a_higher_term(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    term = cluster.term("a")
    cluster.network.isolate("c")
    cluster.run(30, step_s=0.05)
    assert cluster.term("c") == term
    cluster.network.connect_all()
    cluster.run(5, step_s=0.05)
    assert leaders(cluster) == ["a"]
    assert cluster.term("a") == term


def test_raftfs_denies_a_vote_while_the_leader_is_alive(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=0.05)
    term = cluster.term("a")
    cluster.inject("c", "b", m.VoteRequest(term + 50, 10**6, term + 49))
    cluster.run(1, step_s=0.05)
    assert {cluster.term(name) for name in "abc"} == {term}
    assert leaders(cluster) == ["a"]


def test_raftfs_leader_without_a_majority_steps_down_within_an_election_timeout(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=0.05)
    cluster.network.isolate("a")
    cluster.run(cluster.times.election_timeout_ms_max / 1000 + 0.1, step_s=0.05)
    assert not cluster.is_leader("a")


def test_raftfs_leader_stays_only_while_data_flows_to_a_majority(guarded: GuardedFactory) -> None:
    cluster = guarded("abcde")
    cluster.elect("a")
    cluster.run(0.2, step_s=0.05)
    for moving, leads in (("bc", True), ("b", False)):
        for _ in range(cluster.times.election_timeout_ms_max // 50 + 2):
            for peer in moving:
                cluster.nodes["a"].raft.on_peer_alive(peer)
            cluster.clock.advance(0.05)
            cluster.tick("a")  # no message is delivered
        assert cluster.is_leader("a") == leads


def test_raftfs_replaces_a_dead_leader_long_before_the_election_timeout(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    write = cluster.put("a", "before")
    cluster.run(0.2, step_s=STEP_S)
    assert write.acknowledged
    cluster.crash("a")
    cluster.run(cluster.times.election_timeout_ms_min / 1000 / 2, step_s=STEP_S)
    assert len(leaders(cluster)) == 1
    after = cluster.put(leaders(cluster)[0], "after")
    cluster.run(0.2, step_s=STEP_S)
    assert after.acknowledged
    assert cluster.values("b") == cluster.values("c") == ["before", "after"]


@pytest.mark.parametrize("first", ["b", "c"])
def test_raftfs_grants_a_postponed_pre_vote_as_soon_as_it_loses_the_leader(guarded: GuardedFactory, first: str) -> None:
    """The first follower's request is postponed because the other still hears from the leader. It need not ask
    again."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=0.001)
    cluster.network.reset("a", first)
    cluster.run(0.03, step_s=0.001)
    assert leaders(cluster) == ["a"]
    cluster.crash("a")
    cluster.run(0.03, step_s=0.001)
    assert len(leaders(cluster)) == 1


@pytest.mark.parametrize(("late_s", "granted"), [(0.0, True), (1.0, False)])
def test_raftfs_grants_a_postponed_pre_vote_only_if_it_is_recent(
    guarded: GuardedFactory, late_s: float, granted: bool
) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=STEP_S)
    term = cluster.term("a")
    cluster.inject("c", "b", m.PreVote(term + 1, 10**6, term))
    cluster.run(late_s, step_s=STEP_S)
    cluster.network.block("b", "c")
    cluster.network.reset("a", "b")
    cluster.tick("b")
    sent = [m.decode(raw) for raw in cluster.network.messages_in_flight("b", "c")]
    assert any(isinstance(message, m.PreVoteGrant) for message in sent) == granted


def test_raftfs_replaces_a_silent_leader_after_the_election_timeout(guarded: GuardedFactory) -> None:
    """The leader is frozen, not dead: its connections stay open."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=STEP_S)
    cluster.network.hold_back_node_messages("a")
    frozen = cluster.nodes.pop("a")
    cluster.run(2.5, step_s=STEP_S)
    assert len(leaders(cluster)) == 1
    cluster.nodes["a"] = frozen
    cluster.network.release_all_messages()
    cluster.run(2.5, step_s=STEP_S)
    assert len(leaders(cluster)) == 1
    assert not cluster.is_leader("a")


def test_raftfs_node_with_an_older_log_cannot_block_the_election(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.network.isolate("c")
    write = cluster.put("a", "c does not have this")
    cluster.run(0.2, step_s=STEP_S)
    assert write.acknowledged
    cluster.network.connect("b", "c")
    cluster.crash("a")
    cluster.run(3, step_s=STEP_S)
    assert leaders(cluster) == ["b"]
    assert cluster.values("c") == ["c does not have this"]


def test_raftfs_transfers_leadership_without_losing_writes(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    writes = [cluster.put("a", f"write {number}") for number in range(10)]
    cluster.run(0.2, step_s=STEP_S)
    transfer_leadership(cluster)
    cluster.run(0.1, step_s=STEP_S)
    assert len(leaders(cluster)) == 1
    assert not cluster.is_leader("a")
    assert all(write.acknowledged for write in writes)
    cluster.run(0.2, step_s=STEP_S)
    assert cluster.values("b") == [write.value for write in writes]


@pytest.mark.parametrize("frozen", ["b", "c"])
def test_raftfs_does_not_transfer_leadership_to_a_frozen_member(guarded: GuardedFactory, frozen: str) -> None:
    """Both followers have the whole log, so the one that was heard from most recently takes over."""
    cluster = guarded()
    cluster.elect("a")
    cluster.put("a", "first")
    cluster.run(0.3)
    for link in cluster.network.links:
        if frozen in link:
            cluster.network.block(*link)
    awake = [name for name in "abc" if name != frozen]
    for _ in range(4):
        cluster.clock.advance(0.05)
        cluster.tick(*awake)
        cluster.network.drain()
    transfer_leadership(cluster)
    cluster.network.drain()
    cluster.tick(*awake)
    cluster.network.drain()
    assert leaders(cluster) == [name for name in awake if name != "a"]


def test_raftfs_accepts_timeout_now_only_from_the_current_leader(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.2, step_s=STEP_S)
    term = cluster.term("a")
    cluster.inject("c", "b", m.TimeoutNow(term))
    cluster.inject("a", "b", m.TimeoutNow(term - 1))
    cluster.run(0.5, step_s=STEP_S)
    assert leaders(cluster) == ["a"]
    assert cluster.term("b") == term
