"""Verifies that a cluster is the source named in a marker, and that it still has the history up to the marker.

The source's identity and timeline normally decide this. Markers from older releases or in data format 4 have neither.
The source must then have the marker's event with the same timestamp, or a file that the target has replicated.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.copying.replication import advice, feed
from raftfs.copying.replication.target import Standby, read_status
from raftfs.errors import Diverged, NotADirectory, Pruned
from raftfs.models.replication import FollowStatus, Marker

_SAMPLE_FILES: Final = 200

OriginCheck = Callable[[Sequence[RemoteTree]], Awaitable[bool]]
"""Takes the source's tree at several revisions, and returns False if the target's files came from another cluster."""


def is_marker_source(marker: Marker | None, cluster: FollowStatus) -> bool:
    """Return True if the marker's source has this cluster's ID and, if one is recorded, its identity."""
    if marker is None:
        return False
    return marker.source == cluster.cluster_id and marker.source_identity in (None, cluster.identity)


async def verify_source(
    source: AsyncClient,
    marker: Marker,
    request: advice.FollowArgs,
    origin_check: OriginCheck | None,
    *,
    accepts_loss: bool = False,
) -> Marker:
    """Return the marker with the source's identity and timeline filled in. Raises Conflict if it names another cluster,
    and Diverged if the source has lost changes, unless ``accepts_loss`` is set."""
    status = await read_status(source)
    if not is_marker_source(marker, status):
        raise advice.source_mismatch_error(request, marker, status)
    if (
        marker.source_identity is None
        and origin_check is not None
        and not await feed.has_marker_revision(source, marker)
    ):
        revisions = {marker.revision, marker.goal, status.shown if status.is_hidden else status.newest}
        trees = [RemoteTree(source, one) for one in revisions if one is not None and one <= status.newest]
        if not await origin_check(trees):
            raise advice.source_mismatch_error(request, marker, status)
    completed = marker.model_copy(update={"source_identity": status.identity})
    if accepts_loss:
        return completed
    try:
        timeline = (await source._bookmark_at(marker.bookmark.revision, marker.bookmark)).timeline
    except Diverged:
        raise advice.source_lost_changes_error(request, marker) from None
    if marker.timeline is None and marker.revision is not None:
        # An earlier timestamp does not indicate lost changes, only that the source's clock was set back.
        time_ms = await feed.revision_time_ms(source, marker.revision)
        if time_ms is not None and time_ms > (marker.time_ms or 0):
            raise advice.source_lost_changes_error(request, marker)
        completed.timeline, completed.time_ms = timeline, time_ms or marker.time_ms
    return completed


def make_file_origin_check(target: Standby) -> OriginCheck | None:
    """Return a function that checks whether the standby's files came from a given source. Return None while the
    standby's own files are not yet replaced by the source's."""
    marker = target.marker
    is_own = marker.is_returning or (marker.revision is None and target.status.is_hidden)
    return None if is_own else partial(is_empty_or_from_source, target.newest_tree, marker.paths)


async def walk_files(tree: RemoteTree, roots: Sequence[str]) -> AsyncGenerator[TreeEntry]:
    for root in roots:
        async with aclosing(tree.entries(root)) as entries:
            async for entry in entries:
                if entry.type == "file":
                    yield entry


async def file_versions_at(trees: Sequence[RemoteTree], path: str) -> list[TreeEntry]:
    """Return the file at ``path`` in each of the trees that has one and is not pruned."""
    found = []
    for tree in trees:
        with suppress(Pruned, NotADirectory):
            found.append(await tree.entry(path))
    return [entry for entry in found if entry is not None and entry.type == "file"]


async def is_empty_or_from_source(target: RemoteTree, roots: Sequence[str], source: Sequence[RemoteTree]) -> bool:
    """Return True if the standby has no files, or if they appear to come from ``source`` because at least one has
    exactly the creation time of its counterpart there."""
    is_empty = True
    async with aclosing(walk_files(target, roots)) as files:
        async for file in files:
            if any(theirs.created_ms == file.created_ms for theirs in await file_versions_at(source, file.path)):
                return True
            is_empty = False
    return is_empty


async def is_restored_copy(tree: RemoteTree, roots: Sequence[str], original: Sequence[RemoteTree]) -> bool:
    """Return True if ``tree`` is empty, or if most of its sampled files exist in ``original``, at least one unchanged.
    A restore preserves neither cluster ID, identity nor timestamps, so only the files can show their origin."""
    count = known = unchanged = 0
    async with aclosing(walk_files(tree, roots)) as files:
        async for file in files:
            if paths.components(file.path)[0].startswith(".raftfs"):  # every cluster has these
                continue
            theirs = await file_versions_at(original, file.path)
            count, known = count + 1, known + bool(theirs)
            unchanged += any(one.chunks == file.chunks != [] for one in theirs)
            if count >= _SAMPLE_FILES:
                break
    return not count or (2 * known >= count and unchanged > 0)
