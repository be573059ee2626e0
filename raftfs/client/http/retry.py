"""Retry policy and deadlines. The caller supplies the clock and the randomness, and does all I/O."""

from __future__ import annotations

import random
from contextvars import ContextVar
from typing import Final

from raftfs import limits
from raftfs.errors import BadAnswer, ChunkUnavailable, NotLeader, NotTrusted, RaftfsError, Unavailable, UnknownOutcome
from raftfs.outgoing.retry_rule import Attempt, Next, decide

EXPLANATIONS: Final = ContextVar[list[str] | None]("explanations", default=None)
"""Set by a caller with its own timeout: a list that receives the latest reason a server gave for being unavailable."""


class Budget:
    """The deadline of a call: fixed at ``total_s`` or, for a transfer (None), ``idle_s`` after its last progress."""

    def __init__(self, *, total_s: float | None, idle_s: float, now_s: float) -> None:
        self.fixed = total_s is not None
        self._idle_s = idle_s
        self.end_s = now_s + (idle_s if total_s is None else total_s)

    def moved(self, now_s: float) -> None:
        """Restart a transfer's inactivity timeout. A fixed deadline does not change."""
        if not self.fixed:
            self.end_s = max(self.end_s, now_s + self._idle_s)

    def server_transfers(self, now_s: float) -> None:
        """Extend the deadline, even a fixed one, because the server is transferring chunks between members."""
        self.end_s = max(self.end_s, now_s + self._idle_s)

    def waits_until_s(self, moved_s: float) -> float:
        """Return the time until which to wait for a free connection. A transfer keeps waiting while the busy
        connections make progress; ``activity_s`` is when they last did."""
        return self.end_s if self.fixed else max(self.end_s, moved_s + self._idle_s)

    def waited(self, time_s: float) -> None:
        """Extend a transfer's deadline by the time that it waited for a connection."""
        if not self.fixed:
            self.end_s += time_s

    def left_s(self, now_s: float) -> float:
        return self.end_s - now_s


class Failure(Exception):
    """A failed attempt, with the ``error`` that the caller would see and the ``sent_bytes`` of a large body."""

    def __init__(self, error: RaftfsError, attempt: Attempt, sent_bytes: int = 0, *, from_server: bool = False) -> None:
        super().__init__(error.detail)
        self.error, self.attempt, self.sent_bytes = error, attempt, sent_bytes
        self.explains = from_server and isinstance(error, Unavailable) and not isinstance(error, NotLeader)


class Retries:
    """Tracks the failed attempts of one call, and determines the backoff and the final error."""

    def __init__(self, *, mutation: bool, endpoints: int, rng: random.Random) -> None:
        self._mutation = mutation
        self._endpoints = endpoints
        self._rng = rng
        self._in_row = 0  # failures since an attempt last sent more bytes than all earlier ones
        self._furthest_bytes = 0
        self._fruitless = 0  # consecutive failures that sent bytes, but no more than an earlier attempt
        self._retry_after_s = 0.0  # the longest Retry-After since the last backoff
        self._untrusted = 0  # consecutive NotTrusted errors
        self.maybe_applied = False  # an attempt may have been applied
        self._explanation = ""  # the latest reason a server gave for being unavailable
        self._unreadable: ChunkUnavailable | None = None  # the same error, if it concerns only one file

    def __repr__(self) -> str:
        return f"<Retries, {self._in_row} failures in a row>"

    def failed(self, failure: Failure, *, beside: bool = False) -> None:
        """Count a failed attempt. ``direct``: it was routed directly to a member, so it does not add to the backoff."""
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
        """Return the backoff before the next attempt: 0 until every endpoint was tried, then exponential with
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
        """True if the call must fail before its deadline. Progress extends a transfer's deadline, so a transfer that
        keeps resending the same bytes is limited by the number of attempts instead."""
        fruitless = self._fruitless >= limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX
        # A certificate error is permanent unless the files were just renewed, so try each endpoint twice.
        untrusted = self._untrusted >= 2 * self._endpoints
        return fruitless or untrusted

    def verdict(self, failure: Failure) -> RaftfsError:
        """Return the error with which the call fails. For a write, it includes the outcome."""
        error = failure.error
        # The last attempt is often uninformative: it has little time left, or goes to a server that is down.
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
