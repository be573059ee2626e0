"""The rule by which clients and frontends decide if a request is sent again after an attempt. It uses no clock and no
network.

An attempt is ``lost`` if it brought no answer, and ``answered`` otherwise. ``decide`` says what follows from it.
"""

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
"""Codes of answers after which a client sends the same request again, once ``Retry-After`` has passed."""

REPEATED_FOR_UPLOADS: Final = REPEATED_BY_CLIENTS | _codes(errors.IncompleteBody, errors.Conflict)
"""The same for an upload with a name. An earlier attempt that arrives late may add its bytes first (Conflict), or end
the present one (IncompleteBody)."""

REPEATED_BY_FRONTENDS: Final = frozenset(
    error.code for error in (errors.NotLeader, errors.Unavailable, errors.UnknownOutcome)
)
"""The same for a frontend. After Overloaded and DeadlineExceeded, only the client repeats the request: if the frontend
did so, too, it would add to the load."""

REPEATED_WITH_ACK_ALL: Final = REPEATED_BY_FRONTENDS - {errors.Unavailable.code}
"""The same for a write that every member has to confirm. Unavailable then says that a member is missing, which the
client has to learn."""

_NOT_LET_IN: Final = (401, 403, 429)  # statuses of refusals before the server has looked up the idempotency key


class Next(Enum):
    """The result of an attempt, and whether to try again."""

    FINAL = "the result of the attempt is the result of the request"
    RETRY = "the request is sent again"
    UNKNOWN = "the write may or may not have been applied"


class Attempt(NamedTuple):
    """The facts about one attempt by which ``decide`` judges."""

    passes: bool
    """another attempt may succeed"""
    doubtful: bool
    """a write may have been applied"""
    settles: bool
    """the answer tells the outcome of the write, whatever became of earlier attempts"""


def lost(*, connected: bool, sent: bool, write: bool = True) -> Attempt:
    """Return the facts about an attempt without a whole answer. ``sent``: all of the body may have arrived; a part is
    never applied."""
    return Attempt(passes=True, doubtful=write and connected and sent, settles=False)


def answered(
    status: int, code: str | None, outcome: str | None, *, repeated: Container[str | None],
    has_key: bool = True, write: bool = True,
) -> Attempt:  # fmt: skip
    """Return the facts about an attempt with an answer. ``repeated``: the codes after which the caller repeats a
    request. ``has_key``: the cluster remembers the outcome under the idempotency key, which it does not for a part of
    an upload."""
    passes = code in repeated
    # A server that refuses a write looks the key up first, unless it cannot, or does not let the caller in. Without a
    # key, an upload that is gone or holds more may be the work of an earlier attempt.
    looked_up = status < 500 and status not in _NOT_LET_IN and (has_key or status not in (404, 409))
    doubtful = write and outcome != "not_applied"
    return Attempt(passes, doubtful, settles=outcome == "applied" or (looked_up and not passes))


def decide(attempt: Attempt, *, doubt: bool = False, keyed: bool = True, repeatable: bool = True) -> Next:
    """Return what follows from an attempt. ``doubt``: an earlier one may have been applied. ``keyed``: all attempts
    have the same idempotency key. ``repeatable``: there is time, and the body can be sent once more."""
    doubt = doubt or attempt.doubtful
    if attempt.passes and repeatable and (keyed or not doubt):
        return Next.RETRY
    return Next.UNKNOWN if doubt and not attempt.settles else Next.FINAL
