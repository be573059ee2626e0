"""Ends a call early if its endpoints are probably wrong, instead of retrying silently until the default deadline.

Retries exist to ride out a restart or a failover, so a call keeps its whole deadline if an endpoint has ever responded
to this process, or if the caller chose the timeout.
"""

from collections.abc import Collection
from typing import Final

from raftfs.client.http.retry import AttemptFailure
from raftfs.common.outgoing.sessions import CONNECT_ERRORS
from raftfs.errors import Unavailable

CLIENT_FIRST_CONTACT_S_MAX: Final = 3.0  # without a timeout, a call gives up after this if no server ever responded

_responded: Final[set[str]] = set()
"""The servers that have responded to any client of this process. A program may create a client for each request."""


def record_response(url: str) -> None:
    _responded.add(url)


def has_any_responded(urls: Collection[str]) -> bool:
    return not _responded.isdisjoint(urls)


class FirstContact:
    """Tracks the failures of one call to ``endpoints``, which began at ``start_s``."""

    def __init__(self, endpoints: Collection[str], start_s: float) -> None:
        self._endpoints = endpoints
        self._start_s = start_s
        self._unreachable = 0  # attempts that could not connect
        self._dropped = 0  # attempts whose connection was closed without a response
        self._has_found_server = False

    def gives_up_after(self, failure: AttemptFailure, now_s: float, *, maybe_applied: bool) -> bool:
        """Count a failed attempt. If the call should end now, add advice to its error and return True."""
        self._record_failure(failure)
        if not self._should_give_up(now_s, maybe_applied=maybe_applied):
            return False
        if self._dropped:
            failure.error.detail += "; check that this is the HTTP port, not the peer port, and whether it uses https"
        else:
            failure.error.detail += "; to wait for a server that is starting, set a timeout"
        return True

    def _record_failure(self, failure: AttemptFailure) -> None:
        if not isinstance(failure.error, Unavailable):  # such as a timeout: the server is slow
            self._has_found_server = True
        elif isinstance(failure.__cause__, CONNECT_ERRORS):
            self._unreachable += 1
        else:
            self._dropped += 1

    def _should_give_up(self, now_s: float, *, maybe_applied: bool) -> bool:
        if self._has_found_server or has_any_responded(self._endpoints):
            return False
        if maybe_applied and self._unreachable:  # a server may have crashed, and will know the write's outcome
            return False
        has_tried_each_twice = self._unreachable + self._dropped >= 2 * len(self._endpoints)
        return has_tried_each_twice and now_s - self._start_s >= CLIENT_FIRST_CONTACT_S_MAX
