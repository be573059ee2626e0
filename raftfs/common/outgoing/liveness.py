"""Distinguishes a server that is busy with a long read from one that is frozen or unreachable.

Both are silent, so while a read waits, its server is probed with ``GET /readyz``, and each response extends the wait.
Fast reads cause no probe, and concurrent reads share one. A probe proves nothing about the read's own connection or the
server's disk, so the last part of a read's timeout is reserved for another attempt.

A request may also be waiting for chunks that cross a slow link between members. The probe's response reports this, and
the wait continues for as long as it does, because a retry would only send the same bytes again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from enum import IntEnum
from functools import partial
from typing import Final, TypeAlias

from raftfs.common.contexts import fresh_context
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeResponse, read_body
from raftfs.common.protocol.headers import TRANSFERRING
from raftfs.errors import RaftfsError

PROBE_TARGET: Final = "/readyz"
_PROBES_PER_TIMEOUT: Final = 4
_DEADLINE_FRACTION: Final = 2 / 3
_TRANSFER_S_MAX: Final = 1800.0  # a limit, because the reported transfers may belong to other requests
_TRANSFER_REPORT_TTL_S: Final = 2.0  # a forwarder relays a transfer report for this long
_PROBE_BYTES_MAX: Final = 64 * 1024


class ProbeResult(IntEnum):
    """A server's health as seen by a liveness probe, from worst to best."""

    SILENT = 0
    RUNNING = 1
    """The server responds, but has no quorum or is lagging, so it can serve only stale reads."""
    READY = 2
    TRANSFERRING = 3
    """The server is ready, and requests are waiting for chunk transfers between members."""


ProbeSender: TypeAlias = Callable[[str], Awaitable[NodeResponse]]
"""Sends ``GET PROBE_TARGET`` to the server with the given URL."""


async def _parse_probe_response(response: NodeResponse) -> ProbeResult:
    """Classify the response to a probe. Anything unexpected, such as a proxy's error page, counts as silence."""
    try:
        lines = (await read_body(response, _PROBE_BYTES_MAX, RaftfsError)).splitlines()
    finally:
        response.close()
    if lines[-1:] not in ([b"ok"], [b"not ok"]):
        return ProbeResult.SILENT
    # A node with a full disk is not ready, but still serves reads.
    if not all(line.startswith(b"[-] disk:") for line in lines[:-1]):
        return ProbeResult.RUNNING
    return ProbeResult.TRANSFERRING if TRANSFERRING in response.headers else ProbeResult.READY


class LivenessProber:
    """Runs and caches the liveness probes of one client or frontend. It must be used from a single event loop."""

    def __init__(self, probe: ProbeSender) -> None:
        self._probe = probe
        self._probe_tasks: dict[str, asyncio.Task[ProbeResult]] = {}
        self._last_results: dict[str, tuple[float, ProbeResult]] = {}  # server → (time, result)

    def __repr__(self) -> str:
        return f"<LivenessProber, probing {sorted(self._probe_tasks)}>"

    @property
    def is_any_server_transferring(self) -> bool:
        """True if a server has recently reported ``ProbeResult.TRANSFERRING``."""
        since_s = asyncio.get_running_loop().time() - _TRANSFER_REPORT_TTL_S
        return any(
            health is ProbeResult.TRANSFERRING and at_s > since_s for at_s, health in self._last_results.values()
        )

    def request_probe(
        self, server: str, fresh_s: float, timeout_s: float, report: Callable[[float, ProbeResult], None]
    ) -> None:
        """Call ``report`` with the time and result of a probe, reusing a result that is less than ``fresh_s`` old."""
        loop = asyncio.get_running_loop()
        last = self._last_results.get(server)
        if last is not None and loop.time() - last[0] < fresh_s:
            report(*last)
            return
        if server not in self._probe_tasks:
            self._probe_tasks[server] = loop.create_task(self._run_probe(server, timeout_s), context=fresh_context())
        self._probe_tasks[server].add_done_callback(partial(_report_probe_result, report))

    async def _run_probe(self, server: str, timeout_s: float) -> ProbeResult:
        try:
            async with asyncio.timeout(timeout_s):
                health = await _parse_probe_response(await self._probe(server))
        except (*ATTEMPT_ERRORS, RaftfsError):
            return ProbeResult.SILENT
        finally:
            del self._probe_tasks[server]
        self._last_results[server] = asyncio.get_running_loop().time(), health
        return health

    async def close(self) -> None:
        running = list(self._probe_tasks.values())
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


def _report_probe_result(report: Callable[[float, ProbeResult], None], probe: asyncio.Task[ProbeResult]) -> None:
    if not probe.cancelled():
        report(probe.get_loop().time(), probe.result())


class LivenessWatch:
    """A context manager that probes a server while one response is awaited. Times are in event loop time.

    Whenever a probe's result is at least ``needed``, ``extend`` is called with a new timeout, ``silence_s`` after that
    probe. ``deadline_s`` is the deadline of the whole request. ``on_transfer`` is called whenever the server reports a
    chunk transfer. ``moved_s`` returns when the request last made progress, which postpones the next probe.
    """

    __slots__ = (
        "_extend",
        "_last_progress_s",
        "_latest_s",
        "_on_transfer",
        "_prober",
        "_required_result",
        "_server",
        "_silence_s",
        "_started_s",
        "_timer",
    )

    def __init__(
        self,
        liveness: LivenessProber,
        server: str,
        silence_s: float,
        needed: ProbeResult,
        deadline_s: float,
        extend: Callable[[float], None],
        *,
        on_transfer: Callable[[], None] | None = None,
        moved_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self._started_s = now_s = asyncio.get_running_loop().time()
        self._on_transfer, self._last_progress_s = on_transfer, moved_s
        self._latest_s = now_s + max(silence_s, (deadline_s - now_s) * _DEADLINE_FRACTION)
        self._prober, self._server, self._silence_s = liveness, server, silence_s
        self._required_result, self._extend = needed, extend
        self._timer: asyncio.TimerHandle | None = None  # None outside of the context

    def __enter__(self) -> None:
        self._schedule_probe()

    def __exit__(self, *_: object) -> None:
        assert self._timer is not None
        self._timer.cancel()
        self._timer = None

    def _schedule_probe(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(
            self._silence_s / _PROBES_PER_TIMEOUT, self._probe_if_stalled
        )

    def _probe_if_stalled(self) -> None:
        fresh_s = self._silence_s / _PROBES_PER_TIMEOUT / 2
        if asyncio.get_running_loop().time() - self._last_progress_s() < fresh_s:
            self._schedule_probe()
        else:
            self._prober.request_probe(self._server, fresh_s, self._silence_s, self._on_probe_result)

    def _on_probe_result(self, probed_s: float, health: ProbeResult) -> None:
        if self._timer is None:
            return
        if (
            health is ProbeResult.TRANSFERRING
            and probed_s - max(self._started_s, self._last_progress_s()) < _TRANSFER_S_MAX
        ):
            self._latest_s = max(self._latest_s, probed_s + self._silence_s)
            if self._on_transfer is not None:
                self._on_transfer()
        if health >= self._required_result:
            self._extend(min(probed_s + self._silence_s, self._latest_s))
        self._schedule_probe()


def extend_timeout(timeout: asyncio.Timeout, deadline_s: float, until_s: float) -> None:
    """Move a timeout to ``until_s``, but not past ``deadline_s``. Serves as the ``extend`` of a ``LivenessWatch``."""
    if not timeout.expired():
        timeout.reschedule(min(until_s, deadline_s))
