"""The retry policy of clients and frontends, as pure functions without a clock or network. ``classify_no_response`` and
``classify_response`` describe an attempt, and ``decide_retry`` chooses what happens next."""

from __future__ import annotations

from collections.abc import Container
from enum import Enum
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.errors import RaftfsError


def _codes(*classes: type[RaftfsError]) -> frozenset[str]:
    """Return the codes of these errors and of their subclasses."""
    return frozenset(code for code, error in errors.BY_CODE.items() if issubclass(error, classes))


REPEATED_BY_CLIENTS: Final = _codes(errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)
"""The error codes after which a client retries, once ``Retry-After`` has passed."""

REPEATED_FOR_UPLOADS: Final = REPEATED_BY_CLIENTS | _codes(errors.IncompleteBody, errors.Conflict)
"""The error codes after which a named upload is retried. A delayed earlier attempt may add its bytes first (Conflict)
or interrupt the current attempt (IncompleteBody)."""

REPEATED_BY_FRONTENDS: Final = frozenset(
    error.code for error in (errors.NotLeader, errors.Unavailable, errors.UnknownOutcome)
)
"""The error codes after which a frontend retries. Only the client retries Overloaded and DeadlineExceeded, because a
second layer of retries would add to the load."""

REPEATED_WITH_ACK_ALL: Final = REPEATED_BY_FRONTENDS - {errors.Unavailable.code}
"""The error codes after which a frontend retries an ack-all write. Unavailable then means that a member is missing,
which must be reported to the client."""

_NOT_LET_IN: Final = (401, 403, 429)  # sent before the server looks up the idempotency key


class Next(Enum):
    """The next step after an attempt: accept its result, retry, or report an unknown outcome."""

    FINAL = "the result of the attempt is the result of the request"
    RETRY = "the request is sent again"
    UNKNOWN = "the write may or may not have been applied"


class Attempt(NamedTuple):
    """The classification of one attempt, which is the input of ``decide_retry``."""

    passes: bool
    """Another attempt may succeed."""
    doubtful: bool
    """The attempt was a write that may have been applied."""
    settles: bool
    """The response states the write's outcome, regardless of what happened to earlier attempts."""


def lost(*, connected: bool, sent: bool, write: bool = True) -> Attempt:
    """Classify an attempt that got no complete response. ``sent``: the whole request body may have arrived; a partial
    body is never applied."""
    return Attempt(passes=True, doubtful=write and connected and sent, settles=False)


def answered(
    status: int, code: str | None, outcome: str | None, *, repeated: Container[str | None],
    has_key: bool = True, write: bool = True,
) -> Attempt:  # fmt: skip
    """Classify an attempt that got a response. ``retried``: the error codes that the caller retries. ``has_key``: the
    cluster records the outcome under an idempotency key, which it does not do for a part of an upload."""
    passes = code in repeated
    # A server looks up the key before it rejects a write, unless it fails or does not admit the caller. Without a key,
    # a missing or longer upload may be the result of an earlier attempt.
    looked_up = status < 500 and status not in _NOT_LET_IN and (has_key or status not in (404, 409))
    doubtful = write and outcome != "not_applied"
    return Attempt(passes, doubtful, settles=outcome == "applied" or (looked_up and not passes))


def decide(attempt: Attempt, *, doubt: bool = False, keyed: bool = True, repeatable: bool = True) -> Next:
    """Return the next step after an attempt. ``maybe_applied``: an earlier attempt may have been applied. ``keyed``:
    all attempts share an idempotency key. ``repeatable``: time remains, and the body can be sent again."""
    doubt = doubt or attempt.doubtful
    if attempt.passes and repeatable and (keyed or not doubt):
        return Next.RETRY
    return Next.UNKNOWN if doubt and not attempt.settles else Next.FINAL
