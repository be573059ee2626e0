"""Measures the replication lag from the changes that the target lacks, and reports it to both clusters."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from typing import NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import advice
from raftfs.copying.replication.batch import replicated_changes
from raftfs.copying.replication.enrollment import make_file_origin_check
from raftfs.copying.replication.failures import count_skipped_files
from raftfs.copying.replication.source_check import verify_source
from raftfs.copying.replication.target import Standby
from raftfs.errors import Diverged, IsADirectory, NotADirectory, NotFound, Pruned, RaftfsError
from raftfs.models.replication import FailedPath, Lag, LagRequest, Marker

log = logging.getLogger(__name__)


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
    """Return the lag of a target with this marker. Passing ``target`` improves the byte count during the initial copy.
    Raises Conflict if the marker names another cluster, and Diverged if the source has lost replicated changes."""
    origin_check = None if target is None else make_file_origin_check(await Standby.load(target))
    await verify_source(
        source, marker, advice.FollowArgs.from_clients(source, target or "TARGET", marker.paths), origin_check
    )
    return await LagMeter(source).measure(marker, target)


async def has_caught_up(source: AsyncClient, marker: Marker | None, revision: StoreRevision) -> bool:
    """Return True if a target with this marker has all changes up to ``revision``. Raises like ``measure_lag``."""
    if marker is None or marker.revision is None:
        return False
    lag = await measure_lag(source, marker)
    return marker.revision >= revision or not lag.revisions


async def report_divergence(source: AsyncClient, target: AsyncClient | None, name: str, marker: Marker) -> None:
    """Report to both clusters that the source has lost changes. The arguments are as for ``periodic_lag_reports``."""
    for cluster in filter(None, (target, source)):
        with suppress(RaftfsError):
            await report_lag(cluster, marker.source, name, Lag(seconds=0, revisions=0, bytes=0, is_diverged=True))


async def report_lag(cluster: AsyncClient, source: str, target: str, lag: Lag | None) -> None:
    """Send a lag report to a cluster. With ``lag`` None, delete the stored report."""
    request = json_request("POST", "/v1/follow/lag", LagRequest(source=source, target=target, lag=lag), None)
    sent = Request(
        request.method, request.target, frozenset({204}), headers=request.headers, body=request.body, mutation=True
    )
    await cluster._transport.send(sent, read_response)


@asynccontextmanager
async def periodic_lag_reports(
    source: AsyncClient,
    target: AsyncClient | None,
    name: str,
    marker: Callable[[], Marker],
    failures: Callable[[], Iterable[FailedPath] | None],
) -> AsyncIterator[None]:
    """Report the lag to both clusters periodically during the ``with`` block, and once more at its end. ``target`` is
    None for a bucket. ``name`` is the target's cluster ID or URL."""

    meter = LagMeter(source)

    async def report() -> None:
        try:
            lag = await meter.measure(marker(), target)
            lag.failed_files = count_skipped_files(failures())
            for cluster in filter(None, (target, source)):
                await report_lag(cluster, marker().source, name, lag)
        except RaftfsError as error:
            log.debug("could not report the replication lag: %s", error)  # the age of the last report reveals this

    async def report_periodically() -> None:
        while True:
            await report()
            await asyncio.sleep(limits.LAG_REPORT_S)

    task = asyncio.create_task(report_periodically())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    with suppress(TimeoutError):
        await asyncio.wait_for(report(), limits.LAG_REPORT_S)
