"""Applies the source's changes to a standby: a batch of events, all changes up to a revision, or the result of a tree
comparison. Each is one step, after which the standby marker has the new source revision."""

import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.client import Transaction
from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import PrunedTreeEntry, TreeEntry, decode_page
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.synchronization.tree_comparison import EntryDiff, RemoteTree
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.portable.version_export import read_histories
from raftfs.copying.replication import feed
from raftfs.copying.replication.batch import (
    DirtyPath,
    EventBatch,
    Removers,
    changed_paths,
    is_large_rename_or_copy,
    is_replicated,
    may_change_version_ids,
    outermost_paths,
    replicated_changes,
    with_comparison_of_ids,
)
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import UNREADABLE_ERRORS, SourceReader
from raftfs.copying.replication.files.step import ReplicationStep, repeat_change
from raftfs.copying.replication.target import Standby
from raftfs.errors import (
    AlreadyExists,
    Forbidden,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    ObjectLocked,
    Pruned,
)
from raftfs.models import Bookmark, Change, WatchEvent
from raftfs.models.replication import Marker

TREE_MISMATCH_ERRORS: Final = (NotFound, AlreadyExists, NotADirectory, IsADirectory)
_BULK_READ_FILES_MIN: Final = 4  # fewer small files are read individually
_CHANGED_PATHS_MAX: Final = 5000  # above this, comparing the whole tree is faster


async def prepare_events(reader: SourceReader, target: Standby, events: Sequence[WatchEvent]) -> Sequence[WatchEvent]:
    """Return the events, changed so that applying them gives every version the source's ID."""
    events = await _with_harmless_markers(reader, target, events)
    arrivals = [one for event in events for one in event.changes if may_change_version_ids(one)]
    if not arrivals:
        return events
    versioned = []
    for bucket in {buckets.bucket_of(one.path) or one.path for one in arrivals}:
        with suppress(NotFound, Forbidden):
            if buckets.VERSIONING_KEY in (await reader.source.stat(bucket)).metadata:
                versioned.append(bucket)
    return [with_comparison_of_ids(event, versioned) for event in events]


async def _with_harmless_markers(
    reader: SourceReader, target: Standby, events: Sequence[WatchEvent]
) -> Sequence[WatchEvent]:
    """While versioning is suspended, the permanent deletion of a file looks like a delete marker with the ID null. That
    would replace the standby's null version before it can be withheld, so the marker gets another ID."""

    def leaves_null_marker(change: Change) -> bool:
        return (change.change, change.type, change.version_id) == ("removed", "file", buckets.NULL_ID)

    removed = {one.path for event in events for one in event.changes if leaves_null_marker(one)}
    removed = {path for path in removed if is_replicated(path, target.marker.paths) and not path_too_long_message(path)}
    for path, history in (await read_histories(reader.source, sorted(removed))).items():
        if any(record.version_id == buckets.NULL_ID for record in history.records):
            removed.remove(path)
    if not removed:
        return events
    prepared = [event.model_copy(deep=True) for event in events]
    for event in prepared:
        for change in event.changes:
            if change.path in removed and leaves_null_marker(change):
                change.version_id = f"{buckets.NO_ALIAS:016x}{secrets.token_hex(8)}"
    return prepared


async def apply_batch(reader: SourceReader, target: Standby, batch: EventBatch) -> None:
    """Apply a batch of source events to the standby atomically. Raises Pruned if a needed version is pruned."""
    assert batch.last_event is not None
    # Replaying a rename or copy of a skipped file would spread the standby's stale contents of that file.
    if batch.is_entangled or any(map(target.failures().is_needed_by_change, batch.changes)):
        return await fast_forward_standby(reader, target, batch.last_event.revision)
    step = ReplicationStep(reader, target, batch.last_event.revision)
    step.removers = Removers(batch.changes)
    try:
        await add_changes_to_step(step, batch.items)
        await step.finish(
            target.marker_for_revision(batch.last_event.revision, batch.last_event.time_ms, batch.last_event.timeline)
        )
    except ObjectLocked, InvalidRequest:
        # Object lock on the standby can forbid a move or removal, or limit its size. A comparison works around that.
        if not await target.client.admin.retention.show_all():
            raise
        await fast_forward_standby(reader, target, batch.last_event.revision)
    return None


async def fast_forward_standby(reader: SourceReader, target: Standby, goal: StoreRevision) -> None:
    """Bring the standby to the source revision ``goal`` without intermediate versions: replay the renames and copies of
    large files and directories where possible, then copy what still differs. Raises Pruned if events are missing."""
    marker, named, removers, time_ms, timeline = target.marker, set[str](), Removers(), None, None
    async with aclosing(feed.events_until(reader.source, marker, goal)) as events:
        async for event in events:
            (prepared,) = await prepare_events(reader, target, [event])
            for change in replicated_changes(prepared, marker.paths):
                if len(named) <= _CHANGED_PATHS_MAX:
                    named.update(changed_paths(change))
                    removers.add(change)
                if is_large_rename_or_copy(change):
                    await try_replay_rename_or_copy(target, change, goal)
            time_ms, timeline = event.time_ms, event.timeline
    trees = outermost_paths(named if len(named) <= _CHANGED_PATHS_MAX else marker.paths)
    await _update_subtrees_by_diff(reader, target, trees, target.marker_for_revision(goal, time_ms, timeline), removers)


async def retry_skipped_files(reader: SourceReader, target: Standby) -> None:
    """Try again to copy the files that replication skipped earlier from the source to the standby. Raises Pruned."""
    async with pinned_revision(reader.source, target.marker.revision):
        skipped = [one.path for one in target.failures().entries]
        await target.mark_uncompared(skipped)
        await _update_subtrees_by_diff(reader, target, skipped, target.copy_marker_with(goal=None), Removers())


async def _update_subtrees_by_diff(
    reader: SourceReader, target: Standby, trees: Sequence[str], marker: Marker, removers: Removers
) -> None:
    """Update the standby's subtrees to match the source at the revision of ``marker``, then store that marker."""
    goal = marker.revision
    assert goal is not None
    async with pinned_revision(target.client, target.status.newest):
        step = ReplicationStep(reader, target, goal)
        step.removers = removers
        step.failures.clear(set(trees))
        await add_changes_to_step(step, [DirtyPath("tree", goal, Change(change="reset", path=one)) for one in trees])
        await step.finish(marker)


async def try_replay_rename_or_copy(target: Standby, change: Change, goal: StoreRevision) -> None:
    assert change.source is not None
    txn = Transaction()
    repeat_change(txn, change.model_copy(update={"replaced": True}), target)
    txn._attribute_to(change.author)
    with suppress(*TREE_MISMATCH_ERRORS, InvalidRequest, ObjectLocked):  # the comparison makes up for it
        await target.commit(target.copy_marker_with(goal=goal), txn, is_hidden=True)


async def update_standby_by_full_diff(
    reader: SourceReader,
    target: Standby,
    goal: StoreRevision | None,
    *,
    accepts_loss: bool = False,
    before_writing: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Compare the whole tree, and update the standby to match the source at revision ``goal`` (None for the latest).
    ``before_writing`` is called once that revision is chosen.
    Raises Pruned, and Diverged if the source has lost changes and ``accepts_loss`` is not set."""
    async with pinned_revision(reader.source, goal) as goal, pinned_revision(target.client, target.status.newest):
        known = Bookmark(revision=0) if accepts_loss else target.marker.bookmark
        timeline = (await reader.source._bookmark_at(goal, known)).timeline
        if before_writing is not None:
            await before_writing()
        if target.marker.revision is None:  # a partial initial copy also depends on this timeline
            await target.commit(target.copy_marker_with(goal=goal, timeline=timeline))
        marker, step = target.marker, ReplicationStep(reader, target, goal)
        step.failures.clear([paths.ROOT])
        for root in marker.paths:
            await step.add_subtree_differences(RemoteTree(reader.source, goal, marker.revision or 0), root)
        time_ms = await feed.revision_time_ms(reader.source, goal)
        if time_ms is None:  # the event was pruned, so use a lower bound for its commit time
            await step.commit_partial_step()
            time_ms = max(step.newest_ms, marker.time_ms or 0)
        await reader.source.history.bookmark(Bookmark(revision=goal, timeline=timeline))  # all reads saw one timeline
        await step.finish(target.marker_for_revision(goal, time_ms, timeline))


async def add_changes_to_step(
    step: ReplicationStep, items: Sequence[Change | DirtyPath], pruned: list[PrunedTreeEntry] | None = None
) -> None:
    """Add renames, copies, removals and changed paths to a step. Paths are looked up on both clusters concurrently.
    With a list ``pruned``, the entries that the source has pruned are added to it, and stay as they are."""
    reader = step.reader
    dirty = {at: item for at, item in enumerate(items) if isinstance(item, DirtyPath)}
    written: dict[tuple[str, int | None], TreeEntry] = {}
    with suppress(*UNREADABLE_ERRORS):  # each file is then read individually
        written = await _bulk_read_small_files(step, [item for item in dirty.values() if item.is_small_file_write])
    found: dict[int, EntryDiff | None] = {}

    async def look_up(at: int) -> None:
        item = dirty[at]
        new = written.get((item.last.path, item.last.revision))
        if new is not None:
            found[at] = EntryDiff(new, None, item.revision)
            return
        try:
            found[at] = await _diff_dirty_path(step, item)
        except Pruned:
            if pruned is None:
                raise
            if item.kind == "tree" and await _has_readable_subtree(reader, item):
                found[at] = None
            else:
                pruned.append(PrunedTreeEntry(item.last.path, item.last.type or "file"))

    async def look_up_copy(change: Change) -> None:
        with suppress(Pruned, NotADirectory):
            entry = await RemoteTree(reader.source, step.goal or StoreRevision(0)).entry(change.path)
            if entry is not None and entry.revision == change.revision:
                step.copies[entry.revision] = entry

    await for_each(dirty, look_up, reader.jobs)
    copies = [one for one in items if isinstance(one, Change) and (one.change, one.type) == ("copied", "file")]
    await for_each(copies, look_up_copy, reader.jobs)
    for at, item in enumerate(items):
        if isinstance(item, Change):
            await step.add(item)
            continue
        if at not in found:  # it is pruned
            continue
        source = RemoteTree(reader.source, item.revision, step.target.marker.revision, pruned)
        if (difference := found[at]) is None:
            await step.add_subtree_differences(source, item.last.path)
            continue
        new, old, _ = difference
        if (new or old) and not (new and old and item.kind != "modified" and step.is_replicated(new, old)):
            await step.add(difference)
        if new is None:
            await _add_missing_parent(step, source, item.last.path)


async def _has_readable_subtree(reader: SourceReader, item: DirtyPath) -> bool:
    """Return True if a pruned entry is a directory, of which only the attributes are lost."""
    try:
        await RemoteTree(reader.source, item.revision, pruned=[]).entry(item.last.path)
    except Pruned:
        return False
    return True


async def _bulk_read_small_files(
    step: ReplicationStep, items: Sequence[DirtyPath]
) -> dict[tuple[str, int | None], TreeEntry]:
    """Fetch the small files in ``items`` in bulk to save requests, and return them by path and revision. Return an
    empty dict if there are too few of them, or if too many unrelated revisions lie between theirs."""
    if len(items) < _BULK_READ_FILES_MIN:
        return {}
    first, until = min(one.last.revision or 0 for one in items) - 1, max(one.revision for one in items)
    found: dict[tuple[str, int | None], TreeEntry] = {}
    source = step.reader.source
    for root in step.target.marker.paths if until - first <= 4 * len(items) else ():
        since = first
        while since < until and any(paths.is_inside(one.last.path, root) for one in items):
            query = {"path": root, "since": str(since), "until": str(until)}
            body = await source._transport.send(Request("GET", "/v1/export/written", query=query), read_response)
            page = decode_page(body, source.options.endpoints[0])
            found |= {(entry.path, entry.revision): entry for entry in page.entries}
            since = page.revision if page.revision > since else until
    return found


async def _diff_dirty_path(step: ReplicationStep, item: DirtyPath) -> EntryDiff | None:
    """Return both clusters' entries at a changed path, or None if the whole subtrees have to be compared."""
    path, difference = item.last.path, partial(EntryDiff, revision=item.revision)
    new = await RemoteTree(step.reader.source, item.revision, None if item.kind == "metadata" else 0).entry(path)
    if item.kind != "tree" and (new is None or new.type != item.last.type):
        raise Pruned(f"the version of {path} at revision {item.revision} was permanently deleted at the source")
    if item.kind == "created" or item.is_small_file_write:
        return difference(new, None)
    if item.kind == "modified" and new is not None and new.size > limits.INLINE_BYTES_MAX:
        # The standby may have other chunk boundaries, so the source's old version is the better base for a delta.
        assert step.target.marker.revision is not None
        with suppress(Pruned):
            if (old := await RemoteTree(step.reader.source, step.target.marker.revision).entry(path)) is not None:
                return difference(new, old)
    old = await step.initial_tree.entry(path)
    has_directory = "directory" in (new and new.type, old and old.type)
    return None if item.kind == "tree" and new is not None and has_directory else difference(new, old)


async def _add_missing_parent(step: ReplicationStep, source: RemoteTree, path: str) -> None:
    """Add the parent directory of a file that the source has already removed; it may have been created implicitly."""
    for parent in paths.ancestors(path):
        if not is_replicated(parent, step.target.marker.paths):
            return
        try:
            new = await source._replace(pruned=None).entry(parent)
        except Pruned:
            if source.pruned is None:
                raise
            source.pruned.append(PrunedTreeEntry(parent, "directory"))
            return
        if new is not None:
            if new.type == "directory" and await step.initial_tree.entry(parent) is None:
                await step.add(EntryDiff(new, None, source.revision))
            return
