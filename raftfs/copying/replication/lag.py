"""Measures the replication lag from the changes that the target lacks, and reports it to both clusters."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.http.request import json_request
from raftfs.client.http.responses import read_response
from raftfs.common import paths
from raftfs.common.protocol.replication import IDENTITY_SEPARATOR
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import replicated_changes
from raftfs.copying.replication.enrollment import Enrollment
from raftfs.copying.replication.left_out import add_omissions
from raftfs.copying.replication.source_check import make_file_origin_check, verify_source
from raftfs.copying.replication.target import Standby, read_status
from raftfs.errors import Diverged, IsADirectory, NotADirectory, NotFound, Pruned, RaftfsError
from raftfs.models.replication import Lag, LagRequest, Marker

log = logging.getLogger(__name__)

_IDENTITY_CHARACTERS: Final = 8


class _PendingEvents(NamedTuple):
    """A summary of unreplicated events, up to ``revision``. ``time_ms`` is the commit time of the first event."""

    revision: StoreRevision
    time_ms: int
    revisions: int
    size: int


class LagMeter:
    """Measures the lag repeatedly, reading each event only once."""

    def __init__(self, source: AsyncClient) -> None:
        self._source, self._read_until, self._start_ms = source, StoreRevision(0), time.time_ns() // 10**6
        self._pending: deque[_PendingEvents] = deque()

    async def measure(self, marker: Marker, target: AsyncClient | None = None) -> Lag:
        """Return the lag of a target with this marker. Without usable events, as during the initial copy, the bytes are
        the size difference between the source and ``target``. Raises Diverged if the source has lost changes."""
        newest = await self._source.revision()
        if marker.revision is not None:
            if marker.revision > newest:
                raise Diverged.at(marker.revision, newest)
            with suppress(Pruned):
                await self._collect_pending_events(marker, newest)
                while self._pending and self._pending[0].revision <= marker.revision:
                    self._pending.popleft()
                return Lag(
                    seconds=_age_s(self._pending[0].time_ms) if self._pending else 0,
                    revisions=sum(one.revisions for one in self._pending),
                    bytes=sum(one.size for one in self._pending),
                )
        size = await _total_bytes(self._source, marker.paths) - (
            0 if target is None else await _total_bytes(target, marker.paths)
        )
        seconds = _age_s(marker.time_ms or self._start_ms)
        return Lag(seconds=seconds, revisions=newest - (marker.revision or 0), bytes=max(0, size))

    async def _collect_pending_events(self, marker: Marker, newest: StoreRevision) -> None:
        if self._read_until > newest:  # the source was rolled back, and the target has accepted that
            self._read_until, self._pending = StoreRevision(0), deque()
        self._read_until = max(self._read_until, marker.revision or StoreRevision(0))
        if self._read_until >= newest:
            return
        async with aclosing(self._source._watch_with_revisions(paths.ROOT, self._read_until)) as stream:
            async for _, events in stream:
                found = list[_PendingEvents]()
                for event in events:
                    if changes := replicated_changes(event, marker.paths):
                        size = sum(one.size or 0 for one in changes if one.change in ("created", "modified"))
                        found.append(
                            _PendingEvents(event.revision, event.time_ms, event.revision - self._read_until, size)
                        )
                    self._read_until = event.revision
                if found:  # aggregated, so that a long lag needs little memory
                    revisions, size = sum(one.revisions for one in found), sum(one.size for one in found)
                    self._pending.append(_PendingEvents(found[-1].revision, found[0].time_ms, revisions, size))
                if self._read_until >= newest:
                    return


def _age_s(time_ms: int) -> float:
    return max(0.0, round(time.time() - time_ms / 1000, 3))


async def _total_bytes(client: AsyncClient, roots: Sequence[str]) -> int:
    size = 0
    for root in roots:
        with suppress(NotFound, NotADirectory, IsADirectory):
            size += (await client.admin.quotas.show(root)).bytes
    return size


async def measure_lag(source: AsyncClient, marker: Marker, target: AsyncClient | None = None) -> Lag:
    """Return the lag of a target with this marker. With ``target``, it also covers what that cluster lacks apart from
    recent changes. Raises Conflict if the marker names another cluster, and Diverged if the source has lost changes."""
    standby = None if target is None else await Standby.load(target)
    request = advice.FollowArgs.from_clients(source, target or "TARGET", marker.paths)
    await verify_source(source, marker, request, None if standby is None else make_file_origin_check(standby))
    lag = await LagMeter(source).measure(marker, target)
    if standby is not None:
        add_omissions(lag, standby.status)
    return lag


def report_name(name: str, identity: str | None) -> str:
    """Return the name of a target in the lag reports of its source, which may have several targets with one name."""
    return name if identity is None else f"{name}{IDENTITY_SEPARATOR}{identity[:_IDENTITY_CHARACTERS]}"


async def report_lag(
    cluster: AsyncClient, source: str, target: str, lag: Lag | None, interruption: str | None = None
) -> None:
    """Send a lag report to a cluster, or the reason of an ``interruption``. With neither, delete the stored report."""
    body = LagRequest(source=source, target=target, lag=lag, interruption=interruption)
    request = json_request("POST", "/v1/follow/lag", body, None)
    await cluster._transport.send(replace(request, ok_statuses=frozenset({204})), read_response)


class LagReporter:
    """Reports the state of a target to the source and, if the target is a cluster, to that."""

    def __init__(self, source: AsyncClient, target: Enrollment) -> None:
        self._source = source
        self._target = target
        self._interruption: str | None = None  # why the last attempts have failed
        self._has_warned = False

    @asynccontextmanager
    async def reporting(self) -> AsyncIterator[None]:
        """Report the lag periodically during the ``with`` block, and once more at its end."""
        meter = LagMeter(self._source)

        async def report_periodically() -> None:
            while True:
                await self._report(meter)
                await asyncio.sleep(limits.LAG_REPORT_S)
                self._interruption = None  # this attempt has lasted

        await self._delete_outdated_reports()
        task = asyncio.create_task(report_periodically())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self._interruption = None
        with suppress(TimeoutError):
            await asyncio.wait_for(self._report(meter), limits.LAG_REPORT_S)

    async def report_interruption(self, error: RaftfsError) -> None:
        self._interruption = error.detail[: limits.FAILURE_REASON_CHARACTERS_MAX]
        await self._send_if_possible(None, self._interruption)

    async def report_divergence(self) -> None:
        await self._send_if_possible(Lag(seconds=0, revisions=0, bytes=0, is_diverged=True))

    def _destinations(self) -> list[tuple[AsyncClient, str]]:
        """Return each cluster that gets reports, with the target's name there."""
        target = self._target
        found = [] if target.cluster is None else [(target.cluster, target.name)]
        return [*found, (self._source, report_name(target.name, target.identity))]

    async def _delete_outdated_reports(self) -> None:
        """A report about an earlier source, or without the target's identity, would keep an alert firing forever."""
        assert self._target.marker is not None
        for cluster, name in self._destinations():
            for one in (await read_status(cluster)).lags:
                if one.target == self._target.name and (one.source, one.target) != (self._target.marker.source, name):
                    await report_lag(cluster, one.source, one.target, None)

    async def _report(self, meter: LagMeter) -> None:
        marker = self._target.marker
        assert marker is not None
        try:
            lag = await meter.measure(marker, self._target.cluster)
            self._target.add_omissions(lag)
            for cluster, name in self._destinations():
                await report_lag(cluster, marker.source, name, lag)
        except RaftfsError as error:
            if not self._has_warned:
                log.warning("could not report the replication lag: %s", error)
            self._has_warned = True
            return
        self._has_warned = False
        if self._interruption is not None:  # the report has cleared it
            await self._send_if_possible(None, self._interruption)

    async def _send_if_possible(self, lag: Lag | None, interruption: str | None = None) -> None:
        """The cause of a failure, which is in the log too, may keep one of the clusters from getting the report."""
        marker = self._target.marker
        if self._target.is_promoted:
            return
        for cluster, name in self._destinations():
            with suppress(RaftfsError, TimeoutError):
                async with asyncio.timeout(limits.LAG_REPORT_S):
                    source = (await read_status(self._source)).cluster_id if marker is None else marker.source
                    await report_lag(cluster, source, name, lag, interruption)
