"""Applies the source's changes to a standby: a batch of events, all changes up to a revision, or the result of a tree
comparison. Each is one step, after which the standby marker has the new source revision."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from raftfs import limits, paths
from raftfs.backup.pin import pinned_revision
from raftfs.client import Transaction
from raftfs.client.api.transfer import each
from raftfs.client.export_pages import TreeEntry, decode_page
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_answer
from raftfs.errors import AlreadyExists, InvalidRequest, IsADirectory, NotADirectory, NotFound, Pruned
from raftfs.follow import feed
from raftfs.follow.batch import Batch, Dirty, changed_paths, followed_changes, is_followed, is_worth_moving, outermost
from raftfs.follow.contents import UNREADABLE, Link
from raftfs.follow.step import Step
from raftfs.follow.target import Target
from raftfs.follow.tree_comparison import Difference, Side, is_same
from raftfs.models import Bookmark, Change
from raftfs.models.replication import Marker

REFUSED: Final = (NotFound, AlreadyExists, NotADirectory, IsADirectory)
_TOGETHER_MIN: Final = 4  # fewer small files are read individually
_TREES_MAX: Final = 5000  # above this, comparing the whole tree is faster


async def make_batch(link: Link, target: Target, batch: Batch) -> None:
    """Apply a batch as one step. Raises Pruned if the source has pruned a version that the batch needs."""
    assert batch.last is not None
    # Repeating such a change would propagate the stale contents that the standby has for a skipped file.
    if batch.is_tangled or any(map(target.failures().is_affected_by, batch.changes)):
        return await skip_to(link, target, batch.last.revision)
    step = Step(link, target, batch.last.revision)
    await _add_items(link, target, step, batch.items)
    await step.finish(target.reached(batch.last.revision, batch.last.time_ms, batch.last.timeline))
    return None


async def skip_to(link: Link, target: Target, goal: int) -> None:
    """Bring the standby to revision ``goal`` without intermediate versions: repeat the renames and copies of large
    files and directories where possible, then compare the changed paths. Raises Pruned if events are missing."""
    marker, named, time_ms, timeline = target.marker, set[str](), None, None
    async with aclosing(feed.events_until(link.source, marker, goal)) as events:
        async for event in events:
            for change in followed_changes(event, marker.paths):
                named.update(changed_paths(change) if len(named) <= _TREES_MAX else ())
                if is_worth_moving(change):
                    await _try_move(target, change, goal)
            time_ms, timeline = event.time_ms, event.timeline
    trees = outermost(named if len(named) <= _TREES_MAX else marker.paths)
    await _compare_trees(link, target, trees, target.reached(goal, time_ms, timeline))


async def retry_failures(link: Link, target: Target) -> None:
    """Compare the paths at which files were skipped. Raises Pruned."""
    async with pinned_revision(link.source, target.marker.revision):
        await _compare_trees(link, target, [one.path for one in target.failures().entries], target.marked(goal=None))


async def _compare_trees(link: Link, target: Target, trees: Sequence[str], marker: Marker) -> None:
    """Update the subtrees to match the source at the revision of ``marker``, then store that marker."""
    goal = marker.revision
    assert goal is not None
    async with pinned_revision(target.client, target.status.newest):
        step = Step(link, target, goal)
        step.failures.clear(set(trees))
        await _add_items(link, target, step, [Dirty("tree", goal, Change(change="reset", path=one)) for one in trees])
        await step.finish(marker)


async def _try_move(target: Target, change: Change, goal: int) -> None:
    assert change.source is not None
    asked = Transaction()
    (asked.rename if change.change == "renamed" else asked.copy)(change.source, change.path, replace=True, parents=True)
    with suppress(*REFUSED, InvalidRequest):  # the move depends on a change that was omitted
        await target.commit(target.marked(goal=goal), asked, is_hidden=True)


async def compare(link: Link, target: Target, goal: int | None, *, accepts_loss: bool = False) -> None:
    """Compare the whole tree, and update the standby to match the source at revision ``goal`` (None for the latest).
    Raises Pruned, and Diverged unless ``accepts_loss`` is set."""
    async with pinned_revision(link.source, goal) as goal, pinned_revision(target.client, target.status.newest):
        known = Bookmark(revision=0) if accepts_loss else target.marker.bookmark
        timeline = (await link.source._bookmark_at(goal, known)).timeline
        if target.marker.revision is None:  # a partial initial copy also depends on this timeline
            await target.commit(target.marked(goal=goal, timeline=timeline))
        marker, step = target.marker, Step(link, target, goal)
        step.failures.clear([paths.ROOT])
        for top in marker.paths:
            await step.add_tree(Side(link.source, goal, marker.revision or 0), top)
        time_ms = await feed.time_of(link.source, goal)
        if time_ms is None:  # the event was pruned, so use a lower bound for its commit time
            await step.save()
            time_ms = max(step.newest_ms, marker.time_ms or 0)
        await link.source.bookmark(Bookmark(revision=goal, timeline=timeline))  # all reads saw one timeline
        await step.finish(target.reached(goal, time_ms, timeline))


async def _add_items(link: Link, target: Target, step: Step, items: Sequence[Change | Dirty]) -> None:
    """Add moves and dirty paths to a step. The dirty paths are first looked up concurrently on both clusters."""
    dirty, tops = {at: item for at, item in enumerate(items) if isinstance(item, Dirty)}, target.marker.paths
    written: dict[tuple[str, int | None], TreeEntry] = {}
    with suppress(*UNREADABLE):  # each file is then read individually
        written = await _read_written(link, target, [item for item in dirty.values() if item.is_small_write])
    found: dict[int, Difference | None] = {}

    async def look(at: int) -> None:
        item = dirty[at]
        new = written.get((item.last.path, item.last.revision))
        found[at] = await _look(link, target, step, item) if new is None else Difference(new, None, item.revision)

    await each(dirty, look, link.jobs)
    for at, item in enumerate(items):
        if isinstance(item, Change):
            await step.add(item)
            continue
        source = Side(link.source, item.revision, target.marker.revision)
        if (difference := found[at]) is None:
            await step.add_tree(source, item.last.path)
            continue
        new, old, _ = difference
        if (new or old) and not (new and old and item.kind != "modified" and is_same(new, old)):
            await step.add(difference)
        if new is None:
            await _add_parent(step, source, item.last.path, tops)


async def _read_written(link: Link, target: Target, wanted: Sequence[Dirty]) -> dict[tuple[str, int | None], TreeEntry]:
    """Return the small files in ``items``, with their data, by path and revision. Return nothing if there are too few
    of them, or too many other revisions in between."""
    if len(wanted) < _TOGETHER_MIN:
        return {}
    first, until = min(one.last.revision or 0 for one in wanted) - 1, max(one.revision for one in wanted)
    found: dict[tuple[str, int | None], TreeEntry] = {}
    for top in target.marker.paths if until - first <= 4 * len(wanted) else ():
        since = first
        while since < until and any(paths.is_inside(one.last.path, top) for one in wanted):
            query = {"path": top, "since": str(since), "until": str(until)}
            body = await link.source._transport.send(Request("GET", "/v1/export/written", query=query), read_answer)
            page = decode_page(body, link.source.options.endpoints[0])
            found |= {(entry.path, entry.revision): entry for entry in page.entries}
            since = page.revision if page.revision > since else until
    return found


async def _look(link: Link, target: Target, step: Step, item: Dirty) -> Difference | None:
    """Return the entries of both clusters at a dirty path, or None if the subtrees have to be compared."""
    path, difference = item.last.path, partial(Difference, revision=item.revision)
    new = await Side(link.source, item.revision, None if item.kind == "metadata" else 0).entry(path)
    if item.kind != "tree" and (new is None or new.type != item.last.type):
        raise Pruned(f"the version of {path} at revision {item.revision} was permanently deleted at the source")
    if item.kind == "created" or item.is_small_write:
        return difference(new, None)
    if item.kind == "modified" and new is not None and new.size > limits.INLINE_BYTES_MAX:
        # The standby may have other chunk boundaries, so the source's old version is the better base for a delta.
        assert target.marker.revision is not None
        with suppress(Pruned):
            if (old := await Side(link.source, target.marker.revision).entry(path)) is not None:
                return difference(new, old)
    old = await step.before.entry(path)
    has_directory = "directory" in (new and new.type, old and old.type)
    return None if item.kind == "tree" and new is not None and has_directory else difference(new, old)


async def _add_parent(step: Step, source: Side, path: str, tops: Sequence[str]) -> None:
    """Add the directory left behind by a file that was created and removed; it may have been created with the file."""
    for parent in paths.above(path):
        if is_followed(parent, tops) and (new := await source.entry(parent)) is not None:
            if new.type == "directory" and await step.before.entry(parent) is None:
                await step.add(Difference(new, None, source.revision))
            return
