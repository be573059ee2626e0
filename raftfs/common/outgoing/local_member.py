"""Finds the member on this machine, from which a gateway takes long downloads. No network I/O.

The evidence arrives with the regular queries of ``/v1/cluster/leader``. A wrong or outdated choice costs only time,
because the member authorizes each read and waits at its own read barrier.
"""

import logging
import math
import time
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple, Protocol

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.net.machine import kernel_id
from raftfs.common.outgoing.sessions import NodeResponse

log = logging.getLogger(__name__)

_PAUSE_S_MIN: Final = 5.0
_PAUSE_S_MAX: Final = 300.0
_ABANDONED_BYTES_MIN: Final = 4 * limits.CHUNK_BYTES  # a node may have read three chunks before it notices


class NodeReport(Protocol):
    """The relevant fields of ``models.LeaderStatus``."""

    node: str
    term: int
    is_local: bool
    kernel_id: str | None
    serves_downloads: bool


class _Sighting(NamedTuple):
    report: NodeReport
    received_s: float


class _Proximity(NamedTuple):
    """Greater is nearer. The later fields decide between members that share a machine."""

    shares_address: bool
    shares_kernel: bool
    is_configured: bool


class LocalMember:
    """``configured``: the URLs that the operator has named. Times are ``time.monotonic``."""

    def __init__(self, configured: Collection[str]) -> None:
        self._configured = configured
        self._sightings: Mapping[str, _Sighting] = {}  # by URL; replaced, because clients in several threads share it
        self._backoff = Backoff(_PAUSE_S_MIN, _PAUSE_S_MAX)
        self._paused_until_s = -math.inf  # only a later report ends the pause, so no download tests a frozen member
        self._last_outcome_s = -math.inf
        self._is_failing = False  # the last download that it was asked for has failed

    def observe(self, url: str, report: NodeReport) -> None:
        """Record a response. The caller has checked that it is from this cluster, and that the URL is secure."""
        self._sightings = {**self._sightings, url: _Sighting(report, time.monotonic())}

    def forget(self, url: str) -> None:
        self._sightings = {other: sighting for other, sighting in self._sightings.items() if other != url}

    def url(self, newest_term: int) -> str | None:
        """Return the URL of the member, or None if downloads should take the route of other reads."""
        sightings = self._sightings
        proximities = {url: self._proximity(url, sighting.report) for url, sighting in sightings.items()}
        best = max(proximities.values(), default=None)
        if best is None or not (best.shares_address or best.shares_kernel):
            return None
        nearest = [url for url, proximity in proximities.items() if proximity == best]
        if len({sightings[url].report.node for url in nearest}) > 1:
            return None  # such as a whole cluster on one machine, where the leader is just as near
        report, received_s = sightings[nearest[0]]
        # The cluster from before a quorum recovery may still pass its own read barriers.
        if report.term <= newest_term - limits.RECOVERY_TERMS // 2:
            return None
        if not report.serves_downloads or received_s < self._paused_until_s:
            return None
        return nearest[0]

    def _proximity(self, url: str, report: NodeReport) -> _Proximity:
        if report.kernel_id is None or kernel_id() is None:
            return _Proximity(report.is_local, False, url in self._configured)
        shares_kernel = report.kernel_id == kernel_id()
        # Behind a sidecar proxy, all connections look local to a node.
        return _Proximity(report.is_local and shares_kernel, shares_kernel, url in self._configured)

    def record_success(self, url: str) -> None:
        if self._is_failing:
            log.info("downloads use %s, the member on this machine, again", url)
        self._is_failing = False
        self._last_outcome_s = time.monotonic()
        self._backoff.reset()

    def record_failure(self, url: str, sent_s: float, reason: str) -> None:
        """Avoid the member for a time that grows with consecutive failures."""
        if self._last_outcome_s > sent_s:
            return  # it has served another download meanwhile and is only busy, or this outage is already counted
        pause_s = self._backoff.advance()
        self._last_outcome_s = time.monotonic()
        self._paused_until_s = self._last_outcome_s + pause_s
        self._is_failing = True
        log.info("downloads avoid %s, the member on this machine, for at least %g s: %s", url, pause_s, reason)


def is_worth_moving(response: NodeResponse) -> bool:
    """Return True if a read should be repeated at the local member: a node has declined to frame its long body, or has
    begun to stream one that is much longer than what closing the connection wastes."""
    return response.status == 0 or (response.content_length or 0) >= _ABANDONED_BYTES_MIN
