"""The lag of a target behind its source, counted from the changes that it lacks."""

from __future__ import annotations

import time
from contextlib import aclosing
from typing import NamedTuple

from raftfs import paths
from raftfs.client import AsyncClient
from raftfs.client.storesync import find_cluster_id
from raftfs.errors import Conflict
from raftfs.follow.batch import followed_changes
from raftfs.follow.comparing import present_revision
from raftfs.follow.marker import Marker


class Lag(NamedTuple):
    """The source's changes at the followed paths that the target lacks."""

    seconds: float
    """The age of the oldest such change, by this machine's clock."""
    changes: int
    bytes: int
    """The sizes of the files that these changes have written; fewer bytes may have to travel."""


async def measure_lag(source: AsyncClient, marker: Marker) -> Lag | None:
    """Return how far a target with this marker is behind; None during its first copy. Raises Conflict if it follows
    another store or has more than the source, and Pruned if the source has dropped the changes that it lacks."""
    if marker.source != (source_id := await find_cluster_id(source)):
        raise Conflict(f"the target follows the cluster {marker.source}, not {source_id}")
    if marker.revision is None:
        return None
    newest = await require_not_ahead(source, marker)
    oldest_ms, count, size = None, 0, 0
    if newest > marker.revision:
        async with aclosing(source._watch_revisions(paths.ROOT, marker.revision)) as told:
            async for revision, events in told:
                for event in events:
                    changes = [seen for change in event.changes for seen in followed_changes(change, marker.paths)]
                    oldest_ms = oldest_ms or (event.time_ms if changes else None)
                    count += len(changes)
                    size += sum(change.size or 0 for change in changes if change.change in ("created", "modified"))
                if revision >= newest:
                    break
    return Lag(max(0.0, time.time() - oldest_ms / 1000) if oldest_ms else 0.0, count, size)


async def require_not_ahead(source: AsyncClient, marker: Marker) -> int:
    """Return the source's revision. Raises Conflict if the target has a later one."""
    newest = await present_revision(source)
    if (marker.revision or 0) > newest:
        raise Conflict(
            f"the target has revision {marker.revision} of the source, which has only {newest} by now and must have "
            "lost changes: promote the target, or let it lose them, too, with --compare"
        )
    return newest
