"""A member never underestimates the staleness of its state."""

from __future__ import annotations

from raftfs.server.consensus.staleness import Staleness


class Member:
    """A member whose log, applied index and clock are controlled by the test."""

    def __init__(self) -> None:
        self.now_s, self.applied = 100.0, 0
        self.terms = {1: 1}
        self.staleness = Staleness(lambda: self.now_s, self._term_at)

    def _term_at(self, index: int) -> int:
        if index not in self.terms:
            raise IndexError(index)
        return self.terms[index]

    def tell(self, term: int, commit_index: int) -> None:
        self.staleness.note_commit_index(self.now_s, term, commit_index, self.applied)

    @property
    def age_s(self) -> float | None:
        return self.staleness.age_s(self.applied)


def test_a_state_is_as_old_as_the_last_index_that_it_has_reached() -> None:
    member = Member()
    assert member.age_s is None
    member.terms |= {2: 1, 3: 1}
    member.tell(1, 2)
    member.now_s += 10
    assert member.age_s is None, "it hears the leader, and has nothing"
    member.tell(1, 3)
    member.applied = 2
    assert member.age_s == 10
    member.tell(1, 3)
    member.now_s += 5
    member.applied = 3
    assert member.age_s == 5


def test_a_new_leader_does_not_know_yet_what_was_acknowledged_before_it() -> None:
    member = Member()
    member.applied = 1
    member.tell(1, 1)
    member.now_s += 7
    member.tell(2, 1)  # its first entry is not committed yet, so its commit index may be out of date
    assert member.age_s == 7
    member.terms |= {2: 1, 3: 2}
    member.applied = 3
    member.tell(2, 3)
    assert member.age_s == 0


def test_a_leader_that_has_not_heard_its_new_majority_is_no_older_than_before() -> None:
    member = Member()
    member.applied = 1
    member.staleness.note_commit_index(float("-inf"), 1, 1, 1)
    assert member.age_s is None
    member.tell(1, 1)
    assert member.age_s == 0
    member.now_s += 3
    member.staleness.note_commit_index(float("-inf"), 1, 1, 1)
    assert member.age_s == 3


def test_what_was_cut_from_the_log_proves_nothing() -> None:
    member = Member()
    member.applied = 9
    member.tell(1, 7)
    assert member.age_s is None
