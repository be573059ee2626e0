"""Abandons a stalled attempt while there is still time for another one, but only if another server is healthier.

A shorter timeout would also end the attempts at a server that is merely slow. And if no server is healthier, as without
a quorum, it would turn that server's definite rejection into an unknown outcome.
"""

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from raftfs.common.outgoing.liveness import LivenessProber, ProbeResult

_ROUNDS: Final = 16  # of probes, within the call's remaining time
_ROUND_S_MIN: Final = 0.05
_BETTER_RESULTS_MIN: Final = 3  # in a row. If all servers are slow, it is chance which one responds first.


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
        self._awaited: set[str] = set()  # the servers whose probe is in flight
        self._unmatched: dict[str, list[ProbeResult]] = {}  # others' results that ``server`` has not equaled since

    def __enter__(self) -> None:
        self._timer = self._loop.call_later(self._round_s, self._end_round)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _end_round(self) -> None:
        if self._loop.time() - self._moved_s() < self._round_s / 2:
            self._unmatched.clear()
        elif any(len(results) >= _BETTER_RESULTS_MIN for results in self._unmatched.values()):
            self._abandon()
            return
        else:
            self._send_probes()
        self._timer = self._loop.call_later(self._round_s, self._end_round)

    def _send_probes(self) -> None:
        for server in {self._server, *self._servers} - self._awaited:
            self._awaited.add(server)
            self._prober.request_probe(server, self._round_s / 2, self._left_s, partial(self._record, server))

    def _record(self, server: str, probed_s: float, health: ProbeResult) -> None:
        self._awaited.remove(server)
        health = min(health, ProbeResult.READY)  # a server that transfers chunks is no healthier
        if server == self._server:
            for results in self._unmatched.values():
                results[:] = [result for result in results if result > health]
        elif health > ProbeResult.SILENT:
            self._unmatched.setdefault(server, []).append(health)
