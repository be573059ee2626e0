"""The source's change feed. After a recovery, the source may have lost changes and reused their revision numbers, so
before each connection the replicator checks that the source still has the history up to the replicator's position."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Diverged, Pruned, Unavailable
from raftfs.models import Bookmark, WatchEvent
from raftfs.models.replication import Marker

_READ_AHEAD_CHANGES_MAX: Final = 10_000  # buffered while the replicator is busy


async def revision_time_ms(source: AsyncClient, revision: StoreRevision) -> int | None:
    """Return the commit time of a source revision, or None if its event has been pruned."""
    if not revision:
        return None
    with suppress(Pruned):
        async with aclosing(source._watch_until_disconnect(paths.ROOT, revision - 1)) as stream:
            async for _, events in stream:
                if events:
                    return events[0].time_ms
        raise Unavailable("the connection to the source was closed")
    return None


async def require_revision_in_history(source: AsyncClient, marker: Marker) -> None:
    """Raise Diverged unless the source has the marker's revision on its timeline or, without one, at its time."""
    revision = marker.revision or StoreRevision(0)
    now = await source.history.bookmark(Bookmark(revision=revision, timeline=marker.timeline))
    if marker.timeline is None and (found_ms := await revision_time_ms(source, revision)) is not None:
        if found_ms > (marker.time_ms or 0):
            raise Diverged.at(revision, now.revision)
        if found_ms != marker.time_ms:  # the source's clock was set back, or this is another cluster
            raise Unavailable(
                f"the timestamp of revision {revision} at the source has changed: verifying the source again"
            )


async def has_marker_revision(cluster: AsyncClient, marker: Marker) -> bool:
    """Return True only if the marker's revision is certainly part of the cluster's history."""
    if marker.revision is None:
        return False
    try:
        await cluster.history.bookmark(marker.bookmark)
    except Diverged:
        return False
    if marker.timeline is not None or marker.revision == 0:
        return True
    return marker.time_ms is not None and await revision_time_ms(cluster, marker.revision) == marker.time_ms


async def events_after(source: AsyncClient, marker: Marker) -> AsyncGenerator[list[WatchEvent]]:
    """Yield the events after the marker's revision, and an empty list every few seconds while idle. Raises Pruned,
    Diverged if the source has lost changes, and the errors of a watch."""
    reached = marker.model_copy()
    while True:
        await require_revision_in_history(source, reached)
        position = Bookmark(revision=reached.revision or 0, timeline=reached.timeline)
        async with aclosing(source._watch_until_disconnect(paths.ROOT, position)) as stream:
            async for _, events in stream:
                if events:
                    reached.revision = events[-1].revision
                    reached.time_ms = events[-1].time_ms
                    reached.timeline = events[-1].timeline
                yield events
        await asyncio.sleep(limits.CLIENT_RETRY_DELAY_S_MIN)


async def events_until(source: AsyncClient, marker: Marker, goal: StoreRevision) -> AsyncGenerator[WatchEvent]:
    """Yield the events after the marker's revision, up to ``goal``. Raises the errors of ``events_after``."""
    async with aclosing(events_after(source, marker)) as stream:
        async for events in stream:
            for event in events:
                if event.revision <= goal:
                    yield event
                if event.revision >= goal:
                    return


async def read_ahead(
    stream: AsyncGenerator[list[WatchEvent]], has_other_work: Callable[[], bool] = lambda: False
) -> AsyncGenerator[list[WatchEvent]]:
    """Read ``stream`` in the background, and yield as one list all events that arrived while the caller was busy. Do
    not wait for events while the caller ``has_other_work``."""
    waiting, changes = list[WatchEvent](), 0
    arrived, taken = asyncio.Event(), asyncio.Event()

    async def read() -> None:
        nonlocal changes
        async with aclosing(stream):
            async for events in stream:
                waiting.extend(events)
                changes += sum(len(event.changes) for event in events)
                arrived.set()
                if changes >= _READ_AHEAD_CHANGES_MAX:
                    taken.clear()
                    await taken.wait()

    reading = asyncio.create_task(read())
    reading.add_done_callback(lambda _: arrived.set())
    try:
        while True:
            if not reading.done() and not has_other_work():
                await arrived.wait()
            if reading.done() and not waiting:
                reading.result()
                return
            events, waiting[:], changes = [*waiting], [], 0
            arrived.clear()
            taken.set()
            yield events
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
