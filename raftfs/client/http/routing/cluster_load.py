"""Tells a busy leader from one that has failed, so that a client keeps its direct routes under load.

Every other route ends at the same leader. Taking one would add a hop and a duplicate request to an overloaded cluster.
"""

import time

from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.errors import DeadlineExceeded, Overloaded, RaftfsError, TooManyRequests, UnknownOutcome
from raftfs.limits import LATE_TIMES


class ClusterLoad:
    """The load of the cluster, as inferred from recent responses. Times are ``time.monotonic``."""

    def __init__(self) -> None:
        self._latency = AdaptiveTimeout(time.monotonic)
        self._last_response = "", 0.0  # the member that last served a direct request, and when

    def __repr__(self) -> str:
        return f"<ClusterLoad, {self._latency!r}>"

    def record_success(self, member_url: str | None, sent_s: float) -> None:
        """Record the end of a request that an idle server would have handled at once."""
        now_s = time.monotonic()
        self._latency.record_delay(now_s - sent_s)
        if member_url is not None:
            self._last_response = member_url, now_s

    def adjusted_timeout_s(self, timeout_s: float) -> float:
        """Return a timeout for an idle cluster, lengthened by the recent latency."""
        return timeout_s + LATE_TIMES * self._latency.recent_delay_s()

    def is_only_busy(self, member_url: str, error: RaftfsError, sent_s: float) -> bool:
        """Return True if a member has shed a request, or has served another one while this one timed out. One
        caller's rate limit counts too, because it must not cost the channel's other callers their route."""
        if isinstance(error, Overloaded | TooManyRequests):
            return True
        last_url, last_s = self._last_response
        return is_timeout(error) and last_url == member_url and last_s > sent_s


def is_timeout(error: RaftfsError) -> bool:
    return isinstance(error, DeadlineExceeded | UnknownOutcome)
