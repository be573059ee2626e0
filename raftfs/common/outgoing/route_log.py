"""Logs when a frontend or gateway starts to avoid a member, and when that member has recovered."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from raftfs import limits

_log = logging.getLogger(__name__)

_STABLE_S: Final = 10.0  # without a failure. A member that fails every other request would otherwise flood the log.


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


class RouteLog:
    """Writes two lines for each outage, however many requests fail. It has no influence on routing."""

    def __init__(self, clock: Callable[[], float] = _loop_time) -> None:
        self._clock = clock
        self._failed_s: dict[str, float] = {}  # the last failure of each URL whose recovery is not logged yet

    def record_failure(self, url: str, reason: str) -> None:
        if self._failed_s.pop(url, None) is None:
            _log.info("avoiding %s while another server is available: %s", url, reason)
        self._failed_s[url] = self._clock()
        # Removed members never recover. cachetools would add 5 ms to the start of every script.
        if len(self._failed_s) > limits.NODES_KNOWN_MAX:
            del self._failed_s[next(iter(self._failed_s))]

    def record_success(self, url: str) -> None:
        failed_s = self._failed_s.get(url)
        if failed_s is not None and self._clock() - failed_s >= _STABLE_S:
            del self._failed_s[url]
            _log.info("no longer avoiding %s: it serves requests again", url)
