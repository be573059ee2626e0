"""A hold outlives the loss of its own node or of the leader, and nothing else."""

from raftfs.limits import HOLD_GRACE_S
from raftfs.server.service.garbage_collection.hold_tracker import HoldTracker, NodeProcess, Sighting
from raftfs.server.state.commands import ReadHold

HOLD = ReadHold("/f", 1)
STABLE = NodeProcess("n1", 0.0)


def restarted(at_s: float) -> NodeProcess:
    return NodeProcess("n2", at_s)


def is_needed(tracker: HoldTracker, now_s: float, *seen: Sighting, term: int = 1) -> bool:
    """Run a round, before which n2 has restarted again."""
    tracker.start_round(term, {HOLD}, now_s)
    return bool(tracker.finish_round(filter(tracker.is_owner, seen), {STABLE, restarted(now_s)}, now_s))


def track(sighting: Sighting) -> HoldTracker:
    tracker = HoldTracker()
    tracker.start_round(1, set(), 0.0)
    tracker.finish_round([sighting], {STABLE, restarted(0.0)}, 0.0)
    return tracker


def test_restarts_of_another_member_do_not_prolong_a_hold() -> None:
    reader = Sighting(HOLD, "app", STABLE)
    tracker = track(reader)
    assert is_needed(tracker, 10, reader)
    assert not is_needed(tracker, 20)


def test_hold_gets_one_grace_period_however_often_its_node_restarts() -> None:
    tracker = track(Sighting(HOLD, "app", restarted(0.0)))
    assert is_needed(tracker, 100)
    assert is_needed(tracker, 99 + HOLD_GRACE_S)
    assert not is_needed(tracker, 100 + HOLD_GRACE_S)


def test_only_the_owner_resumes_a_hold_on_another_node() -> None:
    for token in ("app", "other"):
        tracker = track(Sighting(HOLD, "app", restarted(0.0)))
        assert is_needed(tracker, 10)
        assert is_needed(tracker, 100, Sighting(HOLD, token, STABLE)) == (token == "app")


def test_new_leader_accepts_an_owner_that_it_first_sees_after_the_grace_period() -> None:
    tracker = HoldTracker()
    assert is_needed(tracker, 0)
    assert is_needed(tracker, 100, Sighting(HOLD, "app", STABLE))
    assert not is_needed(tracker, 110, Sighting(HOLD, "other", STABLE))


def test_earlier_term_proves_nothing() -> None:
    assert is_needed(track(Sighting(HOLD, "app", STABLE)), 100, term=3)
