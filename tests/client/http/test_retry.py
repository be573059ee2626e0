"""The retry policy and deadlines, without a network."""

import random

import pytest

from raftfs import errors, limits
from raftfs.client.http.retry import AttemptFailure, CallDeadline, RetryState
from raftfs.common.outgoing.retry_rule import RETRIED_BY_CLIENTS, classify_no_response, classify_response


def make_retry_state(*, mutation: bool = True, endpoints: int = 1) -> RetryState:
    return RetryState(mutation=mutation, endpoints=endpoints, rng=random.Random(1))


def make_failure(error: errors.RaftfsError | None = None) -> AttemptFailure:
    """Return the failure of an attempt that received ``error``, or by default could not connect."""
    if error is None:
        return AttemptFailure(errors.Unavailable("down"), classify_no_response(connected=False, sent=False))
    return AttemptFailure(error, classify_response(error.status, error.code, error.outcome, retried=RETRIED_BY_CLIENTS))


def maybe_applied_failure() -> AttemptFailure:
    return AttemptFailure(errors.DeadlineExceeded("lost"), classify_no_response(connected=True, sent=True))


def test_every_endpoint_is_tried_before_the_first_backoff() -> None:
    state = make_retry_state(endpoints=3)
    delays = []
    for _ in range(6):
        state.record_failure(make_failure())
        delays.append(state.next_delay_s())
    assert delays[0] == delays[1] == delays[3] == delays[4] == 0.0
    assert delays[2] > 0.0
    assert delays[5] > 0.0


def test_backoff_grows_up_to_its_limit() -> None:
    state = make_retry_state()
    delays = []
    for _ in range(40):
        state.record_failure(make_failure())
        delays.append(state.next_delay_s())
    assert delays[0] <= limits.CLIENT_RETRY_DELAY_S_MIN
    assert all(0 < delay <= limits.CLIENT_RETRY_DELAY_S_MAX for delay in delays)
    assert delays[-1] >= limits.CLIENT_RETRY_DELAY_S_MAX / 2


def test_longest_retry_after_of_a_round_is_used() -> None:
    state = make_retry_state(endpoints=2)
    state.record_failure(make_failure(errors.Unavailable("a", retry_after_s=7.0)))
    assert state.next_delay_s() == 0.0
    state.record_failure(make_failure(errors.Unavailable("b", retry_after_s=1.0)))
    assert state.next_delay_s() == 7.0
    state.record_failure(make_failure())
    state.record_failure(make_failure())
    assert state.next_delay_s() < 7.0


@pytest.mark.parametrize("error", [errors.Unavailable("x"), errors.DeadlineExceeded("x"), errors.UnknownOutcome("x")])
def test_one_maybe_applied_attempt_makes_the_outcome_unknown(error: errors.RaftfsError) -> None:
    state = make_retry_state()
    state.record_failure(maybe_applied_failure())
    last = make_failure(error)
    state.record_failure(last)
    verdict = state.final_error(last)
    assert isinstance(verdict, errors.UnknownOutcome)
    assert verdict.outcome == "unknown"


def test_a_write_that_never_arrived_was_not_applied() -> None:
    state = make_retry_state()
    last = make_failure()
    state.record_failure(last)
    assert state.final_error(last) is last.error
    assert last.error.outcome == "not_applied"


def test_definitive_response_resolves_an_unknown_outcome() -> None:
    state = make_retry_state()
    state.record_failure(maybe_applied_failure())
    last = make_failure(errors.PreconditionFailed("no", outcome="not_applied"))
    state.record_failure(last)
    assert state.final_error(last) is last.error


@pytest.mark.parametrize("error", [errors.StorageFull, errors.Unauthorized, errors.Forbidden, errors.NoSuchRoute])
def test_rejection_before_the_key_lookup_leaves_the_outcome_unknown(
    error: type[errors.RaftfsError],
) -> None:
    state = make_retry_state()
    state.record_failure(maybe_applied_failure())
    last = make_failure(error("no", outcome="not_applied"))
    state.record_failure(last)
    verdict = state.final_error(last)
    assert isinstance(verdict, errors.UnknownOutcome)
    assert "no" in verdict.detail


def test_invalid_response_leaves_the_outcome_unknown() -> None:
    state = make_retry_state()
    state.record_failure(maybe_applied_failure())
    last = make_failure(errors.BadAnswer("no HTTP", outcome="not_applied"))
    state.record_failure(last)
    assert state.final_error(last) is last.error
    assert last.error.outcome == "unknown"


def test_applied_write_without_all_acks_is_reported_as_applied() -> None:
    state = make_retry_state()
    last = make_failure(errors.Unavailable("n3 did not confirm", outcome="applied"))
    state.record_failure(last)
    assert state.final_error(last) is last.error


def test_reads_have_no_outcome() -> None:
    state = make_retry_state(mutation=False)
    last = maybe_applied_failure()
    state.record_failure(last)
    assert state.final_error(last) is last.error
    assert last.error.outcome is None


def test_progress_extends_a_transfer_deadline_but_not_a_fixed_one() -> None:
    fixed = CallDeadline(total_s=5, idle_s=30, now_s=100)
    fixed.record_progress(104)
    assert fixed.left_s(104) == 1
    transfer = CallDeadline(total_s=None, idle_s=30, now_s=100)
    assert transfer.left_s(100) == 30
    transfer.record_progress(120)
    assert transfer.left_s(120) == 30
    assert transfer.left_s(151) < 0


def test_queue_time_does_not_count_against_a_transfer_deadline() -> None:
    fixed = CallDeadline(total_s=5, idle_s=30, now_s=100)
    fixed.exclude_time(4)
    assert fixed.left_s(104) == 1
    assert fixed.connection_wait_deadline_s(104) == 105
    transfer = CallDeadline(total_s=None, idle_s=30, now_s=100)
    assert transfer.connection_wait_deadline_s(90) == 130
    assert transfer.connection_wait_deadline_s(120) == 150
    transfer.exclude_time(20)
    assert transfer.left_s(120) == 30


def test_only_new_bytes_restart_the_deadline_of_a_transfer() -> None:
    deadline = CallDeadline(total_s=None, idle_s=30, now_s=100)
    deadline.record_sending(1000, took_s=50, now_s=150)
    deadline.record_attempt(1000)  # it fails 20 s later
    assert deadline.left_s(170) == 10
    deadline.record_sending(1000, took_s=50, now_s=220)
    assert deadline.left_s(220) == 10, "repeating the bytes neither gains nor loses time"
    deadline.record_sending(1001, took_s=1, now_s=221)
    assert deadline.left_s(221) == 30


def test_transfer_that_keeps_resending_the_same_bytes_gives_up() -> None:
    state = make_retry_state()
    for step in (5, 0, 5, 7):
        state.record_failure(
            AttemptFailure(errors.Unavailable("x"), classify_no_response(connected=True, sent=False), step)
        )
    for _ in range(limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX):
        assert not state.is_exhausted
        state.record_failure(
            AttemptFailure(errors.Unavailable("x"), classify_no_response(connected=True, sent=False), 7)
        )
    assert state.is_exhausted
