"""Which members receive a new chunk, and when the write quorum is reached."""

from __future__ import annotations

from raftfs.server.consensus import Configuration
from raftfs.server.service.chunk_replication.write_quorum import Goal, Spread
from raftfs.server.state import Placement

FIVE = Configuration.of(["a", "b", "c", "d", "e"])
DIGEST = bytes(32)


def spread(goal: Goal = "enough", *, leaving: list[str] | None = None, members: Configuration = FIVE) -> Spread:
    """Return a quorum in which ``a``, ``b`` and ``c`` own every slot and ``d`` is the leader."""
    return Spread(Placement(1, 3, [["a", "b", "c"]] * 256, leaving or []), members, "d", [DIGEST], goal)


def has(found: Spread, *members: str) -> bool:
    for number, member in enumerate(members):
        found.note(member, [DIGEST], number)
    return found.is_enough()


def test_without_a_table_a_majority_with_the_leader_is_enough() -> None:
    found = Spread(Placement(), FIVE, "d", [DIGEST])
    assert found.next(()) == {member: [DIGEST] for member in "abcde"}
    assert not has(found, "a", "b", "c")
    assert has(found, "d")
    assert found.since() == 0, "the leader's own copy counts, however old"


def test_holders_take_the_chunk_and_two_of_three_are_enough() -> None:
    found = spread()
    assert sorted(found.next(())) == ["a", "b", "c"]
    assert found.next(()) == {}
    assert not has(found, "c")
    assert found.can_be_enough(["a"])
    assert not found.can_be_enough([])
    assert has(found, "b", "c")
    assert found.short() == [DIGEST]
    assert has(found, "a")
    assert not found.short()
    assert found.held_by(DIGEST, 1.0) == ["c"], "the others may have collected it since"


def test_others_take_the_place_of_holders() -> None:
    found = spread()
    first = found.next(["a"])
    assert first.keys() - {"d", "e"} == {"b", "c"}
    (substitute,) = first.keys() & {"d", "e"}
    second = found.next(["a", substitute, "b"])
    assert second.keys() == {"d", "e"} - {substitute}
    assert has(found, *second, "c")


def test_a_member_that_leaves_is_no_substitute_and_its_copy_does_not_count() -> None:
    found = spread(leaving=["e"])
    assert sorted(found.next(["a"])) == ["b", "c", "d"]
    assert not has(found, "e", "b")


def test_without_others_the_unfit_are_asked_all_the_same() -> None:
    three = Configuration.of(["a", "b", "c"])
    assert sorted(spread(members=three).next(["a"])) == ["b", "c"]
    assert sorted(spread(members=three).next(["a", "b"])) == ["a", "b", "c"]


def test_a_goal_of_all_holders_has_no_substitutes() -> None:
    found = spread("holders")
    assert sorted(found.next(())) == ["a", "b", "c"]
    assert not has(found, "a", "b", "d")
    assert has(found, "c")


def test_a_goal_of_all_copies_counts_substitutes() -> None:
    found = spread("copies")
    found.next(["a"])
    assert not has(found, "b", "c")
    assert has(found, "d")
