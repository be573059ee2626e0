"""The retry policy of clients and frontends, as pure functions without a clock or network. ``classify_no_response`` and
``classify_response`` describe an attempt, and ``decide_retry`` chooses what happens next."""

from collections.abc import Container
from enum import Enum
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.errors import RaftfsError


def _error_codes(*classes: type[RaftfsError]) -> frozenset[str]:
    """Return the codes of these errors and of their subclasses."""
    return frozenset(code for code, error in errors.BY_CODE.items() if issubclass(error, classes))


RETRIED_BY_CLIENTS: Final = _error_codes(errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)
"""The error codes after which a client retries, once ``Retry-After`` has passed."""

RETRIED_WHEN_RESUMING: Final = frozenset({errors.IncompleteBody.code, errors.Conflict.code})
"""A delayed earlier attempt at a named upload may add its bytes first (Conflict) or interrupt the current attempt
(IncompleteBody)."""
RETRIED_FOR_UPLOADS: Final = RETRIED_BY_CLIENTS | RETRIED_WHEN_RESUMING

RETRIED_BY_FRONTENDS: Final = frozenset(
    error.code for error in (errors.NotLeader, errors.Unavailable, errors.UnknownOutcome)
)
"""The error codes after which a frontend retries. Only the client retries Overloaded and DeadlineExceeded, because a
second layer of retries would add to the load."""

RETRIED_WITH_ACK_ALL: Final = RETRIED_BY_FRONTENDS - {errors.Unavailable.code}
"""The error codes after which a frontend retries an ack-all write. Unavailable then means that a member is missing,
which must be reported to the client."""

_ADMISSION_STATUSES: Final = (401, 403, 429)  # sent before the server looks up the idempotency key
_ROUTING_ERRORS: Final = _error_codes(errors.NoSuchRoute, errors.MethodNotAllowed)
"""These precede the lookup too. During an upgrade, an older server may reject a route that a newer one has served."""


class RetryDecision(Enum):
    FINAL = "the result of the attempt is the result of the request"
    RETRY = "the request is sent again"
    UNKNOWN = "the write may or may not have been applied"


class AttemptClassification(NamedTuple):
    retryable: bool
    """Another attempt may succeed."""
    maybe_applied: bool
    """The attempt was a write that may have been applied."""
    definitive: bool
    """The response states the write's outcome, regardless of what happened to earlier attempts."""


def classify_no_response(*, connected: bool, sent: bool, write: bool = True) -> AttemptClassification:
    """Classify an attempt that got no complete response. ``sent``: the whole request body may have arrived; a partial
    body is never applied."""
    return AttemptClassification(retryable=True, maybe_applied=write and connected and sent, definitive=False)


def classify_response(
    status: int,
    code: str | None,
    outcome: str | None,
    *,
    retried: Container[str | None],
    has_key: bool = True,
    write: bool = True,
) -> AttemptClassification:
    """Classify an attempt that got a response. ``retried`` holds the error codes that the caller retries. ``has_key``
    is True if the cluster records the outcome under an idempotency key, which excludes the parts of an upload."""
    retryable = code in retried
    # A rejection also settles earlier attempts, because the server looks up the idempotency key first. That does not
    # hold if it fails or does not admit the request. Without a key, an earlier attempt may have caused a 404 or 409.
    admitted = status not in _ADMISSION_STATUSES and code not in _ROUTING_ERRORS
    looked_up = status < 500 and admitted and (has_key or status not in (404, 409))
    maybe_applied = write and outcome != "not_applied"
    return AttemptClassification(
        retryable, maybe_applied, definitive=outcome == "applied" or (looked_up and not retryable)
    )


def decide_retry(
    attempt: AttemptClassification, *, maybe_applied: bool = False, keyed: bool = True, repeatable: bool = True
) -> RetryDecision:
    """Return the next step after an attempt. ``maybe_applied``: an earlier attempt may have been applied. ``keyed``:
    all attempts share an idempotency key. ``repeatable``: time remains, and the body can be sent again."""
    maybe_applied = maybe_applied or attempt.maybe_applied
    if attempt.retryable and repeatable and (keyed or not maybe_applied):
        return RetryDecision.RETRY
    return RetryDecision.UNKNOWN if maybe_applied and not attempt.definitive else RetryDecision.FINAL
