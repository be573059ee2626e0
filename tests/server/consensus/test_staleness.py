"""A member never underestimates the staleness of its state."""

from raftfs.server.consensus.staleness import StalenessTracker


class FakeMember:
    """A member whose log, applied index and clock are controlled by the test."""

    def __init__(self) -> None:
        self.now_s, self.applied = 100.0, 0
        self.terms = {1: 1}
        self.staleness = StalenessTracker(lambda: self.now_s, self._term_at)

    def _term_at(self, index: int) -> int:
        if index not in self.terms:
            raise IndexError(index)
        return self.terms[index]

    def receive_commit_index(self, term: int, commit_index: int) -> None:
        self.staleness.record_commit_index(self.now_s, term, commit_index, self.applied)

    @property
    def age_s(self) -> float | None:
        return self.staleness.age_s(self.applied)


def test_staleness_is_the_age_of_the_last_applied_commit_index() -> None:
    member = FakeMember()
    assert member.age_s is None
    member.terms |= {2: 1, 3: 1}
    member.receive_commit_index(1, 2)
    member.now_s += 10
    assert member.age_s is None, "it hears the leader, and has nothing"
    member.receive_commit_index(1, 3)
    member.applied = 2
    assert member.age_s == 10
    member.receive_commit_index(1, 3)
    member.now_s += 5
    member.applied = 3
    assert member.age_s == 5


def test_commit_index_of_a_new_leader_counts_only_once_its_term_has_an_entry() -> None:
    member = FakeMember()
    member.applied = 1
    member.receive_commit_index(1, 1)
    member.now_s += 7
    member.receive_commit_index(2, 1)  # its first entry is not committed yet, so its commit index may be out of date
    assert member.age_s == 7
    member.terms |= {2: 1, 3: 2}
    member.applied = 3
    member.receive_commit_index(2, 3)
    assert member.age_s == 0


def test_leader_without_majority_contact_does_not_reset_its_staleness() -> None:
    member = FakeMember()
    member.applied = 1
    member.staleness.record_commit_index(float("-inf"), 1, 1, 1)
    assert member.age_s is None
    member.receive_commit_index(1, 1)
    assert member.age_s == 0
    member.now_s += 3
    member.staleness.record_commit_index(float("-inf"), 1, 1, 1)
    assert member.age_s == 3


def test_commit_index_of_a_compacted_entry_is_ignored() -> None:
    member = FakeMember()
    member.applied = 9
    member.receive_commit_index(1, 7)
    assert member.age_s is None
