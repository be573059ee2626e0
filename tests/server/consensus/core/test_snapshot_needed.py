"""A follower is told to fetch a state snapshot if and only if its log ends before the leader's log starts."""

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import RaftHooks
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory


def write_and_compact(cluster: GuardedCluster, count: int = 60, *, also: str = "") -> None:
    """Write through leader a, then compact the log to its newest segment on a and on the nodes in ``also``."""
    for number in range(count):
        cluster.put("a", f"write {number}")
        cluster.run(0.1, step_s=0.05)
    for name in "a" + also:
        node = cluster.nodes[name]
        node.journal.delete_segments(node.journal.compact(keep_segments=1, below=node.raft.state.commit_index))
        assert node.journal.first_index > 20


def record_snapshot_notices(cluster: GuardedCluster) -> dict[str, list[str]]:
    """Return a map, updated from now on, of each node to the leaders that tell it to fetch a state snapshot."""
    notices: dict[str, list[str]] = {name: [] for name in cluster.nodes}
    for name, node in cluster.nodes.items():
        node.raft.hooks = RaftHooks(snapshot_required=notices[name].append)
    return notices


def test_long_absent_member_is_told_to_fetch_a_snapshot_and_the_leader_stays(guarded: GuardedFactory) -> None:
    cluster = guarded(segment_bytes=512)
    cluster.elect("a")
    cluster.network.isolate("c")
    write_and_compact(cluster)
    notices = record_snapshot_notices(cluster)
    cluster.network.connect_all()
    cluster.run(3, step_s=0.05)
    assert set(notices["c"]) == {"a"}
    assert len(notices["c"]) <= 4, "once a second is enough"
    assert notices["b"] == []
    assert cluster.is_leader("a")
    after = cluster.put("a", "after")
    cluster.run(0.3, step_s=0.05)
    assert after.acknowledged


def test_member_that_needs_a_snapshot_counts_for_liveness_but_not_for_commits(guarded: GuardedFactory) -> None:
    cluster = guarded(segment_bytes=512)
    cluster.elect("a")
    cluster.network.isolate("c")
    write_and_compact(cluster)
    cluster.network.connect_all()
    cluster.crash("b")
    cluster.run(3, step_s=0.05)
    assert cluster.is_leader("a"), "c answers, so the leader is not cut off"
    write = cluster.put("a", "needs b")
    cluster.run(1, step_s=0.05)
    assert not write.acknowledged


def test_member_with_the_leaders_first_entry_catches_up_from_the_log(guarded: GuardedFactory) -> None:
    cluster = guarded(segment_bytes=512)
    cluster.elect("a")
    write_and_compact(cluster)
    cluster.network.isolate("c")
    for number in range(5):
        cluster.put("a", f"more {number}")
        cluster.run(0.1, step_s=0.05)
    notices = record_snapshot_notices(cluster)
    cluster.network.connect_all()
    cluster.run(1, step_s=0.05)
    assert notices["c"] == []
    assert cluster.values("c") == cluster.values("a")


def test_divergent_tail_of_the_first_term_needs_no_snapshot(guarded: GuardedFactory) -> None:
    """The hint skips all entries of a term, here to before the leader's first entry. The leader probes for its first
    entry before it requires a state snapshot."""
    cluster = guarded(segment_bytes=512)
    cluster.elect("a")
    write_and_compact(cluster, also="bc")
    first = min(cluster.nodes[name].journal.first_index for name in "bc")
    cluster.network.isolate("a")
    for number in range(3):
        cluster.put("a", f"never committed {number}")
    cluster.run(2, step_s=0.05)
    assert cluster.nodes["a"].journal.first_index_of_term(cluster.nodes["a"].journal.last_index) <= first
    notices = record_snapshot_notices(cluster)
    cluster.network.connect_all()
    cluster.run(3, step_s=0.05)
    assert notices["a"] == []
    leader = next(name for name in "bc" if cluster.is_leader(name))
    write = cluster.put(leader, "after")
    cluster.run(0.5, step_s=0.05)
    assert write.acknowledged
    assert cluster.values("a") == cluster.values("b") == cluster.values("c")


def test_follower_accepts_appends_that_start_before_its_compacted_log(guarded: GuardedFactory) -> None:
    cluster = guarded(segment_bytes=512)
    cluster.elect("a")
    write_and_compact(cluster)
    cluster.crash("a")
    cluster.run(3, step_s=0.05)
    leader = next(name for name in "bc" if cluster.is_leader(name))
    assert cluster.nodes[leader].journal.first_index == 1
    cluster.start("a")
    first = cluster.nodes["a"].journal.first_index
    cluster.network.connect_all()
    early = cluster.nodes[leader].journal.term(first - 10)
    entry = cluster.nodes[leader].journal
    entries = [m.WireEntry(entry.term(i), entry.data(i)) for i in range(first - 9, first - 3)]
    cluster.inject(leader, "a", m.Append(cluster.term(leader), 1, first - 10, early, first, entries))
    entries = [m.WireEntry(entry.term(i), entry.data(i)) for i in range(first - 9, entry.last_index + 1)]
    cluster.inject(leader, "a", m.Append(cluster.term(leader), 2, first - 10, early, first, entries))
    write = cluster.put(leader, "after")
    cluster.run(1, step_s=0.05)
    assert write.acknowledged
    assert cluster.values("a") == cluster.values(leader)


def cluster_with_silent_member(guarded: GuardedFactory) -> GuardedCluster:
    """Return a cluster led by ``a``, whose messages to ``c`` stay in flight, up to a limit of 100 bytes."""
    cluster = guarded(segment_bytes=512)
    cluster.nodes["a"].raft.in_flight_bytes_max = 100
    cluster.elect("a")
    cluster.network.reset("a", "c")
    cluster.network.connect("a", "c")
    cluster.network.block("a", "c")
    return cluster


def test_log_can_be_compacted_past_the_entries_sent_to_a_silent_member(guarded: GuardedFactory) -> None:
    """Its connection is open and full. The leader's heartbeats must not refer to a compacted entry."""
    cluster = cluster_with_silent_member(guarded)
    write_and_compact(cluster)
    notices = record_snapshot_notices(cluster)
    cluster.run(1, step_s=0.05)
    cluster.network.release_all_messages()
    cluster.run(3, step_s=0.05)
    assert set(notices["c"]) == {"a"}
    assert cluster.is_leader("a")


def test_compaction_does_not_reset_the_in_flight_limit_of_a_silent_member(guarded: GuardedFactory) -> None:
    cluster = cluster_with_silent_member(guarded)
    for _ in range(5):
        write_and_compact(cluster)
    in_flight = cluster.network.messages_in_flight("a", "c")
    appends = [message for message in map(m.decode, in_flight) if isinstance(message, m.Append)]
    entries = [entry for message in appends for entry in message.entries]
    assert 100 <= sum(len(entry.data) for entry in entries) < 200, "one more than fits, and no more"
    cluster.network.release_all_messages()
    cluster.run(3, step_s=0.05)
    assert cluster.is_leader("a")
