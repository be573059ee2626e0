"""The retry decisions of clients and frontends for every result of a write attempt.

Each expectation has two rows: without and with an earlier attempt that may have been applied. The columns are the
decisions for a write that is repeatable with an idempotency key, not repeatable, and repeatable without a key.
"""

from __future__ import annotations

import pytest

from raftfs import errors
from raftfs.outgoing.retry_rule import (
    REPEATED_BY_CLIENTS,
    REPEATED_BY_FRONTENDS,
    REPEATED_FOR_UPLOADS,
    REPEATED_WITH_ACK_ALL,
    Attempt,
    Next,
    answered,
    decide,
    lost,
)

FINAL, RETRY, UNKNOWN = Next.FINAL, Next.RETRY, Next.UNKNOWN
Follows = tuple[Next, Next, Next]


def client(code: str, outcome: str | None = "not_applied", *, upload: bool = False) -> Attempt:
    repeated = REPEATED_FOR_UPLOADS if upload else REPEATED_BY_CLIENTS
    return answered(errors.BY_CODE[code].status, code, outcome, repeated=repeated)


def frontend(
    code: str, outcome: str | None = "not_applied", *, all_members: bool = False, part: bool = False
) -> Attempt:
    repeated = REPEATED_WITH_ACK_ALL if all_members else REPEATED_BY_FRONTENDS
    return answered(errors.BY_CODE[code].status, code, outcome, repeated=repeated, has_key=not part)


PASSING = (RETRY, FINAL, RETRY), (RETRY, UNKNOWN, UNKNOWN)
"""The attempt had no effect, and a retry may succeed."""
DOUBTFUL = (RETRY, UNKNOWN, UNKNOWN), (RETRY, UNKNOWN, UNKNOWN)
REFUSED = (FINAL, FINAL, FINAL), (UNKNOWN, UNKNOWN, UNKNOWN)
"""The attempt had no effect, and reveals nothing about an earlier one."""
OPEN = (UNKNOWN, UNKNOWN, UNKNOWN), (UNKNOWN, UNKNOWN, UNKNOWN)
"""An error during processing. A frontend relays the first such response, which already reports an unknown outcome."""
SETTLED = (FINAL, FINAL, FINAL), (FINAL, FINAL, FINAL)

CASES: dict[str, tuple[Attempt, tuple[Follows, Follows]]] = {
    # No response.
    "no connection": (lost(connected=False, sent=False), PASSING),
    "no connection for a small body, which needs no sending": (lost(connected=False, sent=True), PASSING),
    "lost within the body": (lost(connected=True, sent=False), PASSING),
    "lost after the body": (lost(connected=True, sent=True), DOUBTFUL),
    # The write was applied.
    "done": (answered(201, None, None, repeated=REPEATED_BY_FRONTENDS), SETTLED),
    "client: done, a member did not confirm": (
        client("unavailable", "applied"),
        ((RETRY, FINAL, FINAL), (RETRY, FINAL, FINAL)),
    ),
    "frontend: done, a member did not confirm": (frontend("unavailable", "applied", all_members=True), SETTLED),
    # This node cannot serve the write, but another one may.
    "client: not the leader": (client("not_leader"), PASSING),
    "frontend: not the leader": (frontend("not_leader"), PASSING),
    "client: unavailable": (client("unavailable"), PASSING),
    "frontend: unavailable": (frontend("unavailable"), PASSING),
    "client: a member is missing": (client("unavailable"), PASSING),
    "frontend: a member is missing": (frontend("unavailable", all_members=True), REFUSED),
    "client: a proxy answers 503": (client("unavailable", None), DOUBTFUL),
    # Overload or timeout.
    "client: overloaded": (client("overloaded"), PASSING),
    "frontend: overloaded": (frontend("overloaded"), REFUSED),
    "client: too many requests": (client("too_many_requests"), PASSING),
    "frontend: too many requests": (frontend("too_many_requests"), REFUSED),
    "client: deadline passed": (client("deadline_exceeded", "unknown"), DOUBTFUL),
    "frontend: deadline passed": (frontend("deadline_exceeded", "unknown"), OPEN),
    # The outcome is unknown.
    "client: unknown outcome": (client("unknown_outcome", "unknown"), DOUBTFUL),
    "frontend: unknown outcome": (frontend("unknown_outcome", "unknown"), DOUBTFUL),
    "client: a bug": (client("internal", "unknown"), OPEN),
    "frontend: a bug": (frontend("internal", "unknown"), OPEN),
    "client: not an answer of raftfs": (client("bad_answer", "unknown"), OPEN),
    # Rejected before the idempotency key was looked up.
    "client: disk full": (client("storage_full"), REFUSED),
    "frontend: disk full": (frontend("storage_full"), REFUSED),
    "client: not known": (client("unauthorized"), REFUSED),
    "frontend: not known": (frontend("unauthorized"), REFUSED),
    "client: not allowed": (client("forbidden"), REFUSED),
    "frontend: not allowed": (frontend("forbidden"), REFUSED),
    # Rejected after the idempotency key was looked up.
    "client: malformed": (client("invalid_request"), SETTLED),
    "frontend: malformed": (frontend("invalid_request"), SETTLED),
    "client: not found": (client("not_found"), SETTLED),
    "frontend: not found": (frontend("not_found"), SETTLED),
    "client: conflict": (client("conflict"), SETTLED),
    "frontend: conflict": (frontend("conflict"), SETTLED),
    "client: precondition failed": (client("precondition_failed"), SETTLED),
    "frontend: precondition failed": (frontend("precondition_failed"), SETTLED),
    # Uploads: a client resumes its own upload; a part that is sent through a frontend has no key.
    "client: its upload holds more": (client("conflict", upload=True), PASSING),
    "client: its upload was cut off": (client("incomplete_body", upload=True), PASSING),
    "frontend: the upload holds more": (frontend("conflict", part=True), REFUSED),
    "frontend: the upload is gone": (frontend("upload_not_found", part=True), REFUSED),
    "frontend: a part that does not fit": (frontend("precondition_failed", part=True), SETTLED),
}


@pytest.mark.parametrize("case", CASES)
def test_what_follows_from_an_attempt_at_a_write(case: str) -> None:
    attempt, expected = CASES[case]
    found = tuple(
        (
            decide(attempt, doubt=doubt),
            decide(attempt, doubt=doubt, repeatable=False),
            decide(attempt, doubt=doubt, keyed=False),
        )
        for doubt in (False, True)
    )
    assert found == expected


@pytest.mark.parametrize("attempt", [lost(connected=True, sent=True, write=False), client("unavailable")])
def test_a_read_is_repeated_without_a_key_and_never_in_doubt(attempt: Attempt) -> None:
    assert decide(attempt, keyed=False) is RETRY
    assert decide(attempt, repeatable=False) is FINAL


def test_a_write_that_may_have_been_applied_is_never_repeated_without_a_key() -> None:
    for code, error in errors.BY_CODE.items():
        for outcome in ("applied", "not_applied", "unknown", None):
            for repeated in (REPEATED_BY_CLIENTS, REPEATED_FOR_UPLOADS, REPEATED_BY_FRONTENDS, REPEATED_WITH_ACK_ALL):
                attempt = answered(error.status, code, outcome, repeated=repeated)
                assert decide(attempt, doubt=True, keyed=False) is not RETRY
                assert outcome == "not_applied" or decide(attempt, keyed=False) is not RETRY
