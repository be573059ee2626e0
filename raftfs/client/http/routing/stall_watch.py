"""Abandons a stalled attempt while there is still time for another one, but only if another server is healthier.

A shorter timeout would also end the attempts at a server that is merely slow. And if no server is healthier, as without
a quorum, it would turn that server's definite rejection into an unknown outcome.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from raftfs.common.outgoing.liveness import LivenessProber, ProbeResult

_ROUNDS: Final = 8  # within the call's remaining time. Probes start after one round, and are compared after two.
_ROUND_S_MIN: Final = 0.1  # the probes of equally healthy servers can differ by less


class StallWatch:
    """A context manager that probes all ``servers`` while the response of ``server`` is late, and may call ``abandon``.
    ``left_s`` is the call's remaining time. ``moved_s`` returns the event loop time of the request's last progress."""

    def __init__(
        self,
        prober: LivenessProber,
        server: str,
        servers: Collection[str],
        left_s: float,
        abandon: Callable[[], None],
        moved_s: Callable[[], float],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._prober = prober
        self._server = server
        self._servers = servers
        self._left_s = left_s
        self._round_s = max(left_s / _ROUNDS, _ROUND_S_MIN)
        self._abandon = abandon
        self._moved_s = moved_s
        self._health: dict[str, ProbeResult] = {}  # the results that have arrived in this round

    def __enter__(self) -> None:
        self._timer = self._loop.call_later(self._round_s, self._end_round)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _end_round(self) -> None:
        is_stalled = self._loop.time() - self._moved_s() > self._round_s / 2
        own = self._health.get(self._server, ProbeResult.SILENT)
        if is_stalled and any(health > own for health in self._health.values()):
            self._abandon()
            return
        self._health.clear()
        self._timer = self._loop.call_later(self._round_s, self._end_round)
        if is_stalled:
            for server in dict.fromkeys([self._server, *self._servers]):
                self._prober.request_probe(server, self._round_s / 2, self._left_s, partial(self._record, server))

    def _record(self, server: str, probed_s: float, health: ProbeResult) -> None:
        self._health[server] = min(health, ProbeResult.READY)  # a server that transfers chunks is no healthier
