"""Distinguishes a server that is busy with a long read from one that is frozen or unreachable.

Both are silent, so while a read waits, its server is probed with ``GET /readyz``, and each response extends the wait.
Fast reads cause no probe, and concurrent reads share one. A probe proves nothing about the read's own connection or the
server's disk, so the last part of a read's timeout is reserved for another attempt.

A request may also be waiting for chunks that cross a slow link between members. The probe's response reports this, and
the wait continues for as long as it does, because a retry would only send the same bytes again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from enum import IntEnum
from functools import partial
from typing import Final, TypeAlias

from raftfs.errors import RaftfsError
from raftfs.net.headers import TRANSFERRING
from raftfs.outgoing.sessions import ATTEMPT_ERRORS, Answer, read_body

PROBE_TARGET: Final = "/readyz"
_PROBES_PER_SILENCE: Final = 4
_SHARE_OF_DEADLINE: Final = 2 / 3
_TRANSFER_S_MAX: Final = 1800.0  # a limit, because the reported transfers may belong to other requests
_TRANSFERRING_S: Final = 2.0  # a forwarder relays a transfer report for this long
_PROBE_BYTES_MAX: Final = 64 * 1024


class Health(IntEnum):
    """A server's health as seen by a liveness probe, from worst to best."""

    SILENT = 0
    RUNNING = 1
    """The server responds, but has no quorum or is lagging, so it can serve only stale reads."""
    READY = 2
    TRANSFERRING = 3
    """The server is ready, and requests are waiting for chunk transfers between members."""


Probe: TypeAlias = Callable[[str], Awaitable[Answer]]
"""Sends ``GET PROBE_TARGET`` to the server with the given URL."""


async def _health(answer: Answer) -> Health:
    """Classify the response to a probe. Anything unexpected, such as a proxy's error page, counts as silence."""
    try:
        lines = (await read_body(answer, _PROBE_BYTES_MAX, RaftfsError)).splitlines()
    finally:
        answer.close()
    if lines[-1:] not in ([b"ok"], [b"not ok"]):
        return Health.SILENT
    # A node with a full disk is not ready, but still serves reads.
    if not all(line.startswith(b"[-] disk:") for line in lines[:-1]):
        return Health.RUNNING
    return Health.TRANSFERRING if TRANSFERRING in answer.headers else Health.READY


class Liveness:
    """Runs and caches the liveness probes of one client or frontend. It must be used from a single event loop."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._running: dict[str, asyncio.Task[Health]] = {}
        self._last: dict[str, tuple[float, Health]] = {}  # server → (time, result)

    def __repr__(self) -> str:
        return f"<Liveness, probing {sorted(self._running)}>"

    @property
    def is_transferring(self) -> bool:
        """True if a server has recently reported ``ProbeResult.TRANSFERRING``."""
        since_s = asyncio.get_running_loop().time() - _TRANSFERRING_S
        return any(health is Health.TRANSFERRING and at_s > since_s for at_s, health in self._last.values())

    def check(self, server: str, fresh_s: float, timeout_s: float, report: Callable[[float, Health], None]) -> None:
        """Call ``report`` with the time and result of a probe, reusing a result that is less than ``fresh_s`` old."""
        loop = asyncio.get_running_loop()
        last = self._last.get(server)
        if last is not None and loop.time() - last[0] < fresh_s:
            report(*last)
            return
        if server not in self._running:
            self._running[server] = loop.create_task(self._run(server, timeout_s))
        self._running[server].add_done_callback(partial(_report, report))

    async def _run(self, server: str, timeout_s: float) -> Health:
        try:
            async with asyncio.timeout(timeout_s):
                health = await _health(await self._probe(server))
        except (*ATTEMPT_ERRORS, RaftfsError):
            return Health.SILENT
        finally:
            del self._running[server]
        self._last[server] = asyncio.get_running_loop().time(), health
        return health

    async def close(self) -> None:
        running = list(self._running.values())
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


def _report(report: Callable[[float, Health], None], probe: asyncio.Task[Health]) -> None:
    if not probe.cancelled():
        report(probe.get_loop().time(), probe.result())


class Heartbeat:
    """A context manager that probes a server while one response is awaited. Times are in event loop time.

    Whenever a probe's result is at least ``needed``, ``extend`` is called with a new timeout, ``silence_s`` after that
    probe. ``deadline_s`` is the deadline of the whole request. ``on_transfer`` is called whenever the server reports a
    chunk transfer. ``moved_s`` returns when the request last made progress, which postpones the next probe.
    """

    __slots__ = ("_begun_s", "_extend", "_latest_s", "_liveness", "_moved_s", "_needed", "_on_transfer", "_server",
                 "_silence_s", "_timer")  # fmt: skip

    def __init__(
        self, liveness: Liveness, server: str, silence_s: float, needed: Health, deadline_s: float,
        extend: Callable[[float], None], *, on_transfer: Callable[[], None] | None = None,
        moved_s: Callable[[], float] = lambda: 0.0,
    ) -> None:  # fmt: skip
        self._begun_s = now_s = asyncio.get_running_loop().time()
        self._on_transfer, self._moved_s = on_transfer, moved_s
        self._latest_s = now_s + max(silence_s, (deadline_s - now_s) * _SHARE_OF_DEADLINE)
        self._liveness, self._server, self._silence_s = liveness, server, silence_s
        self._needed, self._extend = needed, extend
        self._timer: asyncio.TimerHandle | None = None  # None outside of the context

    def __enter__(self) -> None:
        self._schedule()

    def __exit__(self, *_: object) -> None:
        assert self._timer is not None
        self._timer.cancel()
        self._timer = None

    def _schedule(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._silence_s / _PROBES_PER_SILENCE, self._check)

    def _check(self) -> None:
        fresh_s = self._silence_s / _PROBES_PER_SILENCE / 2
        if asyncio.get_running_loop().time() - self._moved_s() < fresh_s:
            self._schedule()
        else:
            self._liveness.check(self._server, fresh_s, self._silence_s, self._note)

    def _note(self, probed_s: float, health: Health) -> None:
        if self._timer is None:
            return
        if health is Health.TRANSFERRING and probed_s - max(self._begun_s, self._moved_s()) < _TRANSFER_S_MAX:
            self._latest_s = max(self._latest_s, probed_s + self._silence_s)
            if self._on_transfer is not None:
                self._on_transfer()
        if health >= self._needed:
            self._extend(min(probed_s + self._silence_s, self._latest_s))
        self._schedule()


def postpone(timeout: asyncio.Timeout, deadline_s: float, until_s: float) -> None:
    """Move a timeout to ``until_s``, but not past ``deadline_s``. Serves as the ``extend`` of a ``LivenessWatch``."""
    if not timeout.expired():
        timeout.reschedule(min(until_s, deadline_s))
