"""Which members receive a new chunk, and when the write quorum is reached."""

from raftfs.server.consensus import Configuration
from raftfs.server.service.chunk_replication.write_quorum import QuorumGoal, WriteQuorum
from raftfs.server.state.commands import Placement

FIVE = Configuration.from_ids(["a", "b", "c", "d", "e"])
DIGEST = bytes(32)


def new_quorum(
    goal: QuorumGoal = "enough", *, leaving: list[str] | None = None, members: Configuration = FIVE
) -> WriteQuorum:
    """Return a quorum in which ``a``, ``b`` and ``c`` own every slot and ``d`` is the leader."""
    return WriteQuorum(Placement(1, 3, [["a", "b", "c"]] * 256, leaving or []), members, "d", [DIGEST], goal)


def reached_after(quorum: WriteQuorum, *members: str) -> bool:
    for number, member in enumerate(members):
        quorum.record_stored(member, [DIGEST], number)
    return quorum.is_reached()


def test_without_a_table_the_quorum_is_a_majority_including_the_leader() -> None:
    quorum = WriteQuorum(Placement(), FIVE, "d", [DIGEST])
    assert quorum.choose_targets(()) == {member: [DIGEST] for member in "abcde"}
    assert not reached_after(quorum, "a", "b", "c")
    assert reached_after(quorum, "d")
    assert quorum.oldest_send_time_s() == 0, "the leader's own copy counts, however old"


def test_chunk_goes_to_its_owners_and_two_of_three_form_a_quorum() -> None:
    quorum = new_quorum()
    assert sorted(quorum.choose_targets(())) == ["a", "b", "c"]
    assert quorum.choose_targets(()) == {}
    assert not reached_after(quorum, "c")
    assert quorum.is_reachable_with_in_flight(["a"])
    assert not quorum.is_reachable_with_in_flight([])
    assert reached_after(quorum, "b", "c")
    assert quorum.under_replicated_digests() == [DIGEST]
    assert reached_after(quorum, "a")
    assert not quorum.under_replicated_digests()
    assert quorum.members_with_replica(DIGEST, 1.0) == ["c"], "the others may have collected it since"


def test_substitutes_replace_unhealthy_owners() -> None:
    quorum = new_quorum()
    first = quorum.choose_targets(["a"])
    assert first.keys() - {"d", "e"} == {"b", "c"}
    (substitute,) = first.keys() & {"d", "e"}
    second = quorum.choose_targets(["a", substitute, "b"])
    assert second.keys() == {"d", "e"} - {substitute}
    assert reached_after(quorum, *second, "c")


def test_draining_member_is_no_substitute_and_its_replica_does_not_count() -> None:
    quorum = new_quorum(leaving=["e"])
    assert sorted(quorum.choose_targets(["a"])) == ["b", "c", "d"]
    assert not reached_after(quorum, "e", "b")


def test_unhealthy_members_are_tried_when_too_few_others_remain() -> None:
    three = Configuration.from_ids(["a", "b", "c"])
    assert sorted(new_quorum(members=three).choose_targets(["a"])) == ["b", "c"]
    assert sorted(new_quorum(members=three).choose_targets(["a", "b"])) == ["a", "b", "c"]


def test_goal_of_all_owners_allows_no_substitutes() -> None:
    quorum = new_quorum("holders")
    assert sorted(quorum.choose_targets(())) == ["a", "b", "c"]
    assert not reached_after(quorum, "a", "b", "d")
    assert reached_after(quorum, "c")


def test_goal_of_the_replication_factor_counts_substitutes() -> None:
    quorum = new_quorum("copies")
    quorum.choose_targets(["a"])
    assert not reached_after(quorum, "b", "c")
    assert reached_after(quorum, "d")
