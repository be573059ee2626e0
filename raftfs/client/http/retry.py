"""When a request is tried again, and until when. Clock, randomness and network are passed in."""

from __future__ import annotations

import random
from contextvars import ContextVar
from typing import Final

from raftfs import limits
from raftfs.errors import BadAnswer, ChunkUnavailable, NotLeader, NotTrusted, RaftfsError, Unavailable, UnknownOutcome
from raftfs.outgoing.retry_rule import Attempt, Next, decide

EXPLANATIONS: Final = ContextVar[list[str] | None]("explanations", default=None)
"""Set by a caller with a time limit of its own: the list then has a server's last reason for being unavailable."""


class Budget:
    """The time that a call has left.

    With ``total_s`` the end is fixed. Without it the call is a transfer, which may take as long as bytes move: it ends
    ``idle_s`` after the last byte.
    """

    def __init__(self, *, total_s: float | None, idle_s: float, now_s: float) -> None:
        self.fixed = total_s is not None
        self._idle_s = idle_s
        self.end_s = now_s + (idle_s if total_s is None else total_s)

    def moved(self, now_s: float) -> None:
        """Bytes have moved: a transfer has its whole time again."""
        if not self.fixed:
            self.end_s = max(self.end_s, now_s + self._idle_s)

    def server_transfers(self, now_s: float) -> None:
        """The server is moving chunks between the members: the call has its whole time again, even if it is short."""
        self.end_s = max(self.end_s, now_s + self._idle_s)

    def waits_until_s(self, moved_s: float) -> float:
        """Return how long to wait for a connection while others use them all, whose bytes last moved at ``moved_s``. A
        transfer waits as long as they move."""
        return self.end_s if self.fixed else max(self.end_s, moved_s + self._idle_s)

    def waited(self, time_s: float) -> None:
        """The call has waited so long for a connection. For a transfer that time does not count."""
        if not self.fixed:
            self.end_s += time_s

    def left_s(self, now_s: float) -> float:
        return self.end_s - now_s


class Failure(Exception):
    """A failed attempt. ``error``: as the caller would see it. ``sent_bytes``: how much of a large body was sent.
    ``from_server``: a server has sent the error."""

    def __init__(self, error: RaftfsError, attempt: Attempt, sent_bytes: int = 0, *, from_server: bool = False) -> None:
        super().__init__(error.detail)
        self.error, self.attempt, self.sent_bytes = error, attempt, sent_bytes
        self.explains = from_server and isinstance(error, Unavailable) and not isinstance(error, NotLeader)


class Retries:
    """The failed attempts of one call, which decide how long to wait before the next one, and which error ends the
    call."""

    def __init__(self, *, mutation: bool, endpoints: int, rng: random.Random) -> None:
        self._mutation = mutation
        self._endpoints = endpoints
        self._rng = rng
        self._in_row = 0  # failures since an attempt sent more bytes than all before it
        self._furthest_bytes = 0  # the most that an attempt sent of the body
        self._fruitless = 0  # failures in a row that sent bytes, but not more than an earlier one
        self._retry_after_s = 0.0  # the longest Retry-After since the last pause
        self._untrusted = 0  # failures in a row for want of a trusted connection
        self.maybe_applied = False  # an attempt may have been applied
        self._explanation = ""  # a server's last reason for being unavailable
        self._unreadable: ChunkUnavailable | None = None  # that reason, if it concerns only one file

    def __repr__(self) -> str:
        return f"<Retries, {self._in_row} failures in a row>"

    def failed(self, failure: Failure, *, beside: bool = False) -> None:
        """Count a failed attempt. ``beside``: it was not sent to one of the endpoints."""
        self.maybe_applied = self.maybe_applied or failure.attempt.doubtful
        if failure.explains:
            self._explanation = failure.error.detail
            self._unreadable = failure.error if isinstance(failure.error, ChunkUnavailable) else None
            if (shared := EXPLANATIONS.get()) is not None:
                shared[:] = [self._explanation]
        if beside:
            return
        self._in_row += 1
        if failure.sent_bytes > self._furthest_bytes:
            self._furthest_bytes, self._fruitless, self._in_row = failure.sent_bytes, 0, 1
        elif failure.sent_bytes:
            self._fruitless += 1
        self._untrusted = self._untrusted + 1 if isinstance(failure.error, NotTrusted) else 0
        self._retry_after_s = max(self._retry_after_s, failure.error.retry_after_s or 0.0)

    def delay_s(self) -> float:
        """Return the time to wait before the next attempt: 0 until every endpoint had its turn, then growing, with
        jitter."""
        rounds, step = divmod(self._in_row, self._endpoints)
        if step:
            return 0.0
        longest = min(limits.CLIENT_RETRY_DELAY_S_MAX, limits.CLIENT_RETRY_DELAY_S_MIN * 2.0 ** min(rounds - 1, 16))
        delay_s = max(longest * self._rng.uniform(0.5, 1.0), self._retry_after_s)
        self._retry_after_s = 0.0
        return delay_s

    @property
    def exhausted(self) -> bool:
        """Return True if the call must end although it has time left. A transfer has time while bytes move, so one that
        sends the same bytes again and again ends after a number of attempts."""
        fruitless = self._fruitless >= limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX
        # Wrong certificates stay wrong, except for files that were just renewed: try each endpoint twice.
        untrusted = self._untrusted >= 2 * self._endpoints
        return fruitless or untrusted

    def verdict(self, failure: Failure) -> RaftfsError:
        """Return the error that ends the call. For a write it has the outcome."""
        error = failure.error
        # The last attempt often has little time, or goes to a server that is down, and then explains nothing.
        if failure.attempt.passes and self._unreadable is not None and not self._mutation:
            return self._unreadable
        if failure.attempt.passes and not failure.explains and self._explanation not in error.detail:
            error.detail += f"; an earlier attempt failed with: {self._explanation}"
        if not self._mutation:
            return error
        if decide(failure.attempt, doubt=self.maybe_applied, repeatable=False) is Next.UNKNOWN:
            if isinstance(error, (BadAnswer, UnknownOutcome)):
                error.outcome = "unknown"
                return error
            return UnknownOutcome(
                f"the write may or may not have been applied: {error.detail}", retry_after_s=error.retry_after_s
            )
        if failure.attempt.passes and error.outcome is None:
            error.outcome = "not_applied"
        return error
