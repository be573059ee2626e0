"""The events of the source. A recovery can make it lose changes and give their revisions to others, so before each
connection the replicator checks that the source still has the last event that it knows."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

from raftfs import limits, paths
from raftfs.client import AsyncClient
from raftfs.errors import Conflict, Pruned, Unavailable
from raftfs.markers import Marker
from raftfs.models import WatchEvent

_AHEAD_MAX: Final = 10_000  # changes that are read while the replicator is busy


def lost_changes(revision: int) -> Conflict:
    """Return the error for a source that does not have this revision of a target's marker."""
    return Conflict(
        f"the source has lost changes that the target has, up to revision {revision}, as after a recovery: promote the "
        "target, or let it lose them, too, with --compare"
    )


async def time_of(source: AsyncClient, revision: int) -> int | None:
    """Return the time at which the source got a revision; None if it has dropped the event."""
    if not revision:
        return None
    with suppress(Pruned):
        async with aclosing(source._watch_once(paths.ROOT, revision - 1)) as told:
            async for _, events in told:
                if events:
                    return events[0].time_ms
        raise Unavailable("the connection to the source has ended")
    return None


async def require_kept(source: AsyncClient, revision: int, time_ms: int | None) -> None:
    """Raise Conflict if the source has lost the revision that it got at this time. An earlier time is no loss: the
    source's clock was set back."""
    if await source.revision() < revision or (await time_of(source, revision) or 0) > (time_ms or 0):
        raise lost_changes(revision)


async def has_event(site: AsyncClient, revision: int | None, time_ms: int | None) -> bool:
    """Return True if it is certain that a site has got this revision at this time."""
    if revision is None or await site.revision() < revision:
        return False
    return revision == 0 or await time_of(site, revision) == time_ms


async def events_after(
    source: AsyncClient, revision: int, time_ms: int | None
) -> AsyncGenerator[list[WatchEvent], None]:
    """Yield the events after a revision, which came at this time; an empty list every few seconds without any. Raises
    Pruned, Conflict if the source has lost changes, and the errors of a watch."""
    while True:
        await require_kept(source, revision, time_ms)
        async with aclosing(source._watch_once(paths.ROOT, revision)) as told:
            async for _, events in told:
                if events:
                    revision, time_ms = events[-1].revision, events[-1].time_ms
                yield events
        await asyncio.sleep(limits.CLIENT_RETRY_DELAY_S_MIN)


async def events_until(source: AsyncClient, marker: Marker, goal: int) -> AsyncGenerator[WatchEvent, None]:
    """Yield the events after the revision of a marker, up to a later one. Raises as ``events_after``."""
    async with aclosing(events_after(source, marker.revision or 0, marker.time_ms)) as told:
        async for events in told:
            for event in events:
                if event.revision <= goal:
                    yield event
                if event.revision >= goal:
                    return


async def read_ahead(told: AsyncGenerator[list[WatchEvent], None]) -> AsyncGenerator[list[WatchEvent], None]:
    """Yield the same events, each time all that have arrived while the caller was busy."""
    waiting, changes = list[WatchEvent](), 0
    arrived, taken = asyncio.Event(), asyncio.Event()

    async def read() -> None:
        nonlocal changes
        async with aclosing(told):
            async for events in told:
                waiting.extend(events)
                changes += sum(len(event.changes) for event in events)
                arrived.set()
                if changes >= _AHEAD_MAX:
                    taken.clear()
                    await taken.wait()

    reading = asyncio.create_task(read())
    reading.add_done_callback(lambda _: arrived.set())
    try:
        while True:
            if not reading.done():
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
