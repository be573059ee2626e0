"""The retry decisions of clients and frontends for every result of a write attempt.

Each expectation has two rows: without and with an earlier attempt that may have been applied. The columns are the
decisions for a write that is repeatable with an idempotency key, not repeatable, and repeatable without a key.
"""

import pytest

from raftfs import errors
from raftfs.common.outgoing.retry_rule import (
    RETRIED_BY_CLIENTS,
    RETRIED_BY_FRONTENDS,
    RETRIED_FOR_UPLOADS,
    RETRIED_WITH_ACK_ALL,
    AttemptClassification,
    RetryDecision,
    classify_no_response,
    classify_response,
    decide_retry,
)

FINAL, RETRY, UNKNOWN = RetryDecision.FINAL, RetryDecision.RETRY, RetryDecision.UNKNOWN
Decisions = tuple[RetryDecision, RetryDecision, RetryDecision]


def client_attempt(code: str, outcome: str | None = "not_applied", *, upload: bool = False) -> AttemptClassification:
    retried = RETRIED_FOR_UPLOADS if upload else RETRIED_BY_CLIENTS
    return classify_response(errors.BY_CODE[code].status, code, outcome, retried=retried)


def frontend_attempt(
    code: str, outcome: str | None = "not_applied", *, all_members: bool = False, part: bool = False
) -> AttemptClassification:
    retried = RETRIED_WITH_ACK_ALL if all_members else RETRIED_BY_FRONTENDS
    return classify_response(errors.BY_CODE[code].status, code, outcome, retried=retried, has_key=not part)


RETRYABLE = (RETRY, FINAL, RETRY), (RETRY, UNKNOWN, UNKNOWN)
"""The attempt had no effect, and a retry may succeed."""
MAYBE_APPLIED = (RETRY, UNKNOWN, UNKNOWN), (RETRY, UNKNOWN, UNKNOWN)
REJECTED = (FINAL, FINAL, FINAL), (UNKNOWN, UNKNOWN, UNKNOWN)
"""The attempt had no effect, and reveals nothing about an earlier one."""
UNKNOWN_OUTCOME = (UNKNOWN, UNKNOWN, UNKNOWN), (UNKNOWN, UNKNOWN, UNKNOWN)
"""An error during processing. A frontend relays the first such response, which already reports an unknown outcome."""
DEFINITIVE = (FINAL, FINAL, FINAL), (FINAL, FINAL, FINAL)

CASES: dict[str, tuple[AttemptClassification, tuple[Decisions, Decisions]]] = {
    # No response.
    "no connection": (classify_no_response(connected=False, sent=False), RETRYABLE),
    "no connection for a small body, which needs no sending": (
        classify_no_response(connected=False, sent=True),
        RETRYABLE,
    ),
    "lost within the body": (classify_no_response(connected=True, sent=False), RETRYABLE),
    "lost after the body": (classify_no_response(connected=True, sent=True), MAYBE_APPLIED),
    # The write was applied.
    "done": (classify_response(201, None, None, retried=RETRIED_BY_FRONTENDS), DEFINITIVE),
    "client: done, a member did not confirm": (
        client_attempt("unavailable", "applied"),
        ((RETRY, FINAL, FINAL), (RETRY, FINAL, FINAL)),
    ),
    "frontend: done, a member did not confirm": (
        frontend_attempt("unavailable", "applied", all_members=True),
        DEFINITIVE,
    ),
    # This node cannot serve the write, but another one may.
    "client: not the leader": (client_attempt("not_leader"), RETRYABLE),
    "frontend: not the leader": (frontend_attempt("not_leader"), RETRYABLE),
    "client: unavailable": (client_attempt("unavailable"), RETRYABLE),
    "frontend: unavailable": (frontend_attempt("unavailable"), RETRYABLE),
    "client: a member is missing": (client_attempt("unavailable"), RETRYABLE),
    "frontend: a member is missing": (frontend_attempt("unavailable", all_members=True), REJECTED),
    "client: a proxy answers 503": (client_attempt("unavailable", None), MAYBE_APPLIED),
    # Overload or timeout.
    "client: overloaded": (client_attempt("overloaded"), RETRYABLE),
    "frontend: overloaded": (frontend_attempt("overloaded"), REJECTED),
    "client: too many requests": (client_attempt("too_many_requests"), RETRYABLE),
    "frontend: too many requests": (frontend_attempt("too_many_requests"), REJECTED),
    "client: deadline passed": (client_attempt("deadline_exceeded", "unknown"), MAYBE_APPLIED),
    "frontend: deadline passed": (frontend_attempt("deadline_exceeded", "unknown"), UNKNOWN_OUTCOME),
    # The outcome is unknown.
    "client: unknown outcome": (client_attempt("unknown_outcome", "unknown"), MAYBE_APPLIED),
    "frontend: unknown outcome": (frontend_attempt("unknown_outcome", "unknown"), MAYBE_APPLIED),
    "client: a bug": (client_attempt("internal", "unknown"), UNKNOWN_OUTCOME),
    "frontend: a bug": (frontend_attempt("internal", "unknown"), UNKNOWN_OUTCOME),
    "client: not an answer of raftfs": (client_attempt("bad_answer", "unknown"), UNKNOWN_OUTCOME),
    # Rejected before the idempotency key was looked up.
    "client: disk full": (client_attempt("storage_full"), REJECTED),
    "frontend: disk full": (frontend_attempt("storage_full"), REJECTED),
    "client: not known": (client_attempt("unauthorized"), REJECTED),
    "frontend: not known": (frontend_attempt("unauthorized"), REJECTED),
    "client: not allowed": (client_attempt("forbidden"), REJECTED),
    "frontend: not allowed": (frontend_attempt("forbidden"), REJECTED),
    "client: an older server lacks the route": (client_attempt("no_such_route"), REJECTED),
    "frontend: an older node lacks the route": (frontend_attempt("no_such_route"), REJECTED),
    "client: an older server lacks the method": (client_attempt("method_not_allowed"), REJECTED),
    "frontend: an older node lacks the method": (frontend_attempt("method_not_allowed"), REJECTED),
    # Rejected after the idempotency key was looked up.
    "client: malformed": (client_attempt("invalid_request"), DEFINITIVE),
    "frontend: malformed": (frontend_attempt("invalid_request"), DEFINITIVE),
    "client: not found": (client_attempt("not_found"), DEFINITIVE),
    "frontend: not found": (frontend_attempt("not_found"), DEFINITIVE),
    "client: conflict": (client_attempt("conflict"), DEFINITIVE),
    "frontend: conflict": (frontend_attempt("conflict"), DEFINITIVE),
    "client: precondition failed": (client_attempt("precondition_failed"), DEFINITIVE),
    "frontend: precondition failed": (frontend_attempt("precondition_failed"), DEFINITIVE),
    # Uploads: a client resumes its own upload; a part that is sent through a frontend has no key.
    "client: its upload holds more": (client_attempt("conflict", upload=True), RETRYABLE),
    "client: its upload was cut off": (client_attempt("incomplete_body", upload=True), RETRYABLE),
    "frontend: the upload holds more": (frontend_attempt("conflict", part=True), REJECTED),
    "frontend: the upload is gone": (frontend_attempt("upload_not_found", part=True), REJECTED),
    "frontend: a part that does not fit": (frontend_attempt("precondition_failed", part=True), DEFINITIVE),
}


@pytest.mark.parametrize("case", CASES)
def test_retry_decision_for_each_result_of_a_write_attempt(case: str) -> None:
    attempt, expected = CASES[case]
    decisions = tuple(
        (
            decide_retry(attempt, maybe_applied=doubt),
            decide_retry(attempt, maybe_applied=doubt, repeatable=False),
            decide_retry(attempt, maybe_applied=doubt, keyed=False),
        )
        for doubt in (False, True)
    )
    assert decisions == expected


@pytest.mark.parametrize(
    "attempt", [classify_no_response(connected=True, sent=True, write=False), client_attempt("unavailable")]
)
def test_read_is_retried_without_a_key_and_never_has_an_unknown_outcome(attempt: AttemptClassification) -> None:
    assert decide_retry(attempt, keyed=False) is RETRY
    assert decide_retry(attempt, repeatable=False) is FINAL


def test_write_that_may_have_been_applied_is_never_retried_without_a_key() -> None:
    for code, error in errors.BY_CODE.items():
        for outcome in ("applied", "not_applied", "unknown", None):
            for repeated in (RETRIED_BY_CLIENTS, RETRIED_FOR_UPLOADS, RETRIED_BY_FRONTENDS, RETRIED_WITH_ACK_ALL):
                attempt = classify_response(error.status, code, outcome, retried=repeated)
                assert decide_retry(attempt, maybe_applied=True, keyed=False) is not RETRY
                assert outcome == "not_applied" or decide_retry(attempt, keyed=False) is not RETRY
