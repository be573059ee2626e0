"""Retry policy and deadlines. The caller supplies the clock and the randomness, and does all I/O."""

import random
from contextvars import ContextVar
from typing import Final, NoReturn

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.outgoing.retry_rule import AttemptClassification, RetryDecision, classify_no_response, decide_retry
from raftfs.errors import BadAnswer, ChunkUnavailable, NotLeader, NotTrusted, RaftfsError, Unavailable, UnknownOutcome

_LAST_ATTEMPT_S_MIN: Final = 1.0

NOT_SENT: Final = classify_no_response(connected=False, sent=False)
UNAVAILABLE_REASON: Final = ContextVar[list[str] | None]("explanations", default=None)
"""Set by a caller with its own timeout: a list that receives the latest reason a server gave for being unavailable."""


class CallDeadline:
    """The deadline of a call: ``total_s`` after its start or, if that is None, ``idle_s`` after its last progress.
    ``is_explicit``: the call has its own timeout, instead of the client's."""

    def __init__(self, *, total_s: float | None, idle_s: float, now_s: float, is_explicit: bool = False) -> None:
        self.is_fixed = total_s is not None
        self._is_explicit = is_explicit
        self._idle_s = idle_s
        self.length_s = idle_s if total_s is None else total_s
        self.end_s = now_s + self.length_s
        self._sent_bytes_max = 0  # the furthest offset in the body that an attempt has reached

    def record_progress(self, now_s: float) -> None:
        """Restart a transfer's inactivity timeout. A fixed deadline does not change."""
        if not self.is_fixed:
            self.end_s = max(self.end_s, now_s + self._idle_s)

    def record_sending(self, sent_bytes: int, took_s: float, now_s: float) -> None:
        """Account for the ``took_s`` in which an attempt has advanced to the offset ``sent_bytes`` of the body.

        Only new bytes are progress, or a server that takes the same bytes and never stores them would keep the call
        alive. The time for repeated bytes does not count either, because a retry must be able to catch up.
        """
        if sent_bytes > self._sent_bytes_max:
            self.record_progress(now_s)
        else:
            self.exclude_time(took_s)

    def record_attempt(self, sent_bytes: int) -> None:
        """Record how far a failed attempt has come."""
        self._sent_bytes_max = max(self._sent_bytes_max, sent_bytes)

    def extend_for_replication(self, now_s: float) -> None:
        """Extend the deadline, even a fixed one, because the server is transferring chunks between members."""
        if not self._is_explicit:
            self.end_s = max(self.end_s, now_s + self._idle_s)

    def exclude_delivery(self, time_s: float) -> None:
        """Extend the deadline, even a fixed one, by time in which a slow link was carrying the body."""
        if not self._is_explicit:
            self.end_s += time_s

    def connection_wait_deadline_s(self, activity_s: float) -> float:
        """Return the time until which to wait for a free connection. A transfer keeps waiting while the busy
        connections make progress; ``activity_s`` is when they last did."""
        return self.end_s if self.is_fixed else max(self.end_s, activity_s + self._idle_s)

    def exclude_time(self, time_s: float) -> None:
        """Extend a transfer's deadline by time that does not count, such as its wait for a connection."""
        if not self.is_fixed:
            self.end_s += time_s

    def left_s(self, now_s: float) -> float:
        return self.end_s - now_s


class AttemptFailure(Exception):
    """A failed attempt. ``error`` is raised if the call gives up; ``sent_bytes`` is how much of the body was sent."""

    def __init__(
        self, error: RaftfsError, attempt: AttemptClassification, sent_bytes: int = 0, *, from_server: bool = False
    ) -> None:
        super().__init__(error.detail)
        self.error, self.attempt, self.sent_bytes = error, attempt, sent_bytes
        self.has_server_reason = from_server and isinstance(error, Unavailable) and not isinstance(error, NotLeader)


class RetryState:
    """Tracks the failed attempts of one call, and determines the backoff and the final error."""

    def __init__(self, *, mutation: bool, endpoints: int, rng: random.Random) -> None:
        self._is_mutation = mutation
        self._endpoint_count = endpoints
        self._rng = rng
        self._failure_streak = 0  # failures since an attempt last sent more bytes than all earlier ones
        self._sent_bytes_max = 0
        self._stalled_failures = 0  # consecutive failures that sent bytes, but no more than an earlier attempt
        self._retry_after_s = 0.0  # the longest Retry-After since the last backoff
        self._tls_failures = 0  # consecutive NotTrusted errors
        self.maybe_applied = False  # an attempt may have been applied
        self._server_reason = ""  # the latest reason a server gave for being unavailable
        self._chunk_error: ChunkUnavailable | None = None  # the same error, if it concerns only one file

    def __repr__(self) -> str:
        return f"<RetryState, {self._failure_streak} failures in a row>"

    def record_failure(self, failure: AttemptFailure, *, direct: bool = False) -> None:
        """Count a failed attempt. ``direct``: it was routed directly to a member, so it does not add to the backoff."""
        self.maybe_applied = self.maybe_applied or failure.attempt.maybe_applied
        if failure.has_server_reason:
            self._server_reason = failure.error.detail
            self._chunk_error = failure.error if isinstance(failure.error, ChunkUnavailable) else None
            if (shared := UNAVAILABLE_REASON.get()) is not None:
                shared[:] = [self._server_reason]
        if direct:
            return
        self._failure_streak += 1
        if failure.sent_bytes > self._sent_bytes_max:
            self._sent_bytes_max, self._stalled_failures, self._failure_streak = failure.sent_bytes, 0, 1
        elif failure.sent_bytes:
            self._stalled_failures += 1
        self._tls_failures = self._tls_failures + 1 if isinstance(failure.error, NotTrusted) else 0
        self._retry_after_s = max(self._retry_after_s, failure.error.retry_after_s or 0.0)

    def next_delay_s(self) -> float:
        """Return the next backoff: 0 until every endpoint was tried, then exponential with jitter."""
        rounds, step = divmod(self._failure_streak, self._endpoint_count)
        if step:
            return 0.0
        longest = Backoff(limits.CLIENT_RETRY_DELAY_S_MIN, limits.CLIENT_RETRY_DELAY_S_MAX).delay_at(rounds - 1)
        delay_s = max(longest * self._rng.uniform(0.5, 1.0), self._retry_after_s)
        self._retry_after_s = 0.0
        return delay_s

    def least_attempt_s(self, deadline: CallDeadline) -> float:
        """Return the time that must be left for another attempt. A hasty one would probably be cut off, and so turn the
        rejection of a write into an unknown outcome."""
        if self._is_mutation and self._server_reason and not self.maybe_applied:
            return min(_LAST_ATTEMPT_S_MIN, deadline.length_s / 4)
        return 0.0

    @property
    def is_exhausted(self) -> bool:
        """True if the call must fail before its deadline. The time for resending bytes does not count against that, so
        a transfer that keeps doing so is limited by the number of attempts."""
        stalled = self._stalled_failures >= limits.CLIENT_RESUMES_WITHOUT_PROGRESS_MAX
        # A certificate error is permanent unless the files were just renewed, so try each endpoint twice.
        untrusted = self._tls_failures >= 2 * self._endpoint_count
        return stalled or untrusted

    def give_up(self, failure: AttemptFailure) -> NoReturn:
        """Raise the final error. If it replaces that of the last attempt, it has that one as its cause."""
        error = self.final_error(failure)
        if failure.__cause__ is None and error is not failure.error:
            raise error from failure.error
        raise error from failure.__cause__

    def final_error(self, failure: AttemptFailure) -> RaftfsError:
        """Return the error with which the call fails. For a write, it says whether the write may have been applied."""
        error = failure.error
        # The last attempt is often uninformative: it has little time left, or goes to a server that is down.
        if failure.attempt.retryable and self._chunk_error is not None and not self._is_mutation:
            return self._chunk_error
        if failure.attempt.retryable and not failure.has_server_reason and self._server_reason not in error.detail:
            error.detail = f"{self._server_reason}; the last attempt failed with: {error.detail}"
        if not self._is_mutation:
            return error
        if decide_retry(failure.attempt, maybe_applied=self.maybe_applied, repeatable=False) is RetryDecision.UNKNOWN:
            if isinstance(error, (BadAnswer, UnknownOutcome)):
                error.outcome = "unknown"
                return error
            return UnknownOutcome(
                f"the write may or may not have been applied: {error.detail}", retry_after_s=error.retry_after_s
            )
        if failure.attempt.retryable and error.outcome is None:
            error.outcome = "not_applied"
        return error
