"""Replays events although the source has pruned some of their versions, so that the standby gets all the others.

A path whose version is pruned keeps its earlier state, and is *outdated* until a later change replaces it. The source
never had such a tree, so the standby is hidden meanwhile. Changes are then applied by comparison, because repeating
them needs files that the standby may lack. ``Marker.goal`` records how far that has come.
"""

from collections.abc import Sequence
from contextlib import aclosing, suppress
from itertools import pairwise
from typing import Final

from raftfs.client.export_pages import PrunedTreeEntry
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import feed
from raftfs.copying.replication.batch import (
    DirtyPath,
    EventBatch,
    Removers,
    changed_paths,
    is_large_rename_or_copy,
    is_replicated,
    outermost_paths,
    split_into_batches,
)
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.copying.replication.files import replay
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.step import ReplicationStep
from raftfs.copying.replication.target import Standby
from raftfs.errors import Pruned
from raftfs.models import Change, WatchEvent
from raftfs.models.replication import FailedPath

_GROUP_CHANGES_MAX: Final = 10_000  # in memory together
_ATTEMPTS_MAX: Final = 10  # of a comparison during which the source prunes further files


class GapReplay:
    """Advances a standby at most to the source revision ``goal``, which the caller has pinned so that it is complete.
    ``retained`` and ``kept`` are as in ``split_into_batches``."""

    def __init__(
        self, reader: SourceReader, target: Standby, goal: StoreRevision, retained: int, kept: Sequence[str]
    ) -> None:
        self._reader = reader
        self._target = target
        self._goal = goal
        self._retained = retained
        self._kept = kept
        self._roots = target.marker.paths
        self._outdated = SkippedFileList(self._roots)  # everywhere else, the standby has all changes so far
        self._has_uncompared = False  # the source may still have the current versions of outdated paths
        self._removers = Removers()  # of the changes that are not compared yet
        self._failures = target.failures()  # stored only when the standby becomes visible

    async def run(self) -> None:
        """Return when the standby is visible and past the first gap. Raises Pruned if events are missing."""
        marker = self._target.marker
        assert marker.revision is not None
        assert marker.revision < self._goal
        resumed = marker.revision
        if self._target.status.is_hidden:  # an interrupted step can have changed anything
            resumed = min(marker.goal or resumed, self._goal)
            self._postpone(self._roots)

        group: list[WatchEvent] = []
        changes = 0
        async with aclosing(feed.events_until(self._reader.source, marker, self._goal)) as events:
            async for event in events:
                if event.revision < resumed:
                    continue
                if changes >= _GROUP_CHANGES_MAX:
                    await self._apply_group(group)
                    if not self._outdated.entries:
                        return
                    group = []
                    changes = 0
                # The comparison at ``resumed`` covers that event, whose renames must not be repeated.
                group.append(event.model_copy(update={"changes": []}) if event.revision == resumed else event)
                changes += len(event.changes)
        await self._apply_group(group)
        if self._target.marker.revision != self._goal:
            raise Pruned(f"revision {self._goal} is no longer complete")

    async def _apply_group(self, events: Sequence[WatchEvent]) -> None:
        events = await replay.prepare_events(self._reader, self._target, events)
        stops = await self._find_stops(events)
        for batch in split_into_batches(events, self._roots, self._retained, stops, self._kept):
            if not self._outdated.entries:
                with suppress(Pruned):
                    await replay.apply_batch(self._reader, self._target, batch)
                    continue
                self._failures = self._target.failures()
            await self._apply_by_comparison(batch)

    async def _find_stops(self, events: Sequence[WatchEvent]) -> set[StoreRevision]:
        """Return the revisions at which a batch must end."""
        # A rename is repeated before the comparison, so the files that it moves must have arrived.
        stops = {one.revision for one, later in pairwise(events) if any(map(is_large_rename_or_copy, later.changes))}
        # The first readable revision has the versions that were written earlier, but replaced later. That also applies
        # to the revision at which an interrupted step is resumed.
        low = 0
        high = len(events)
        while low < high:
            middle = (low + high) // 2
            if await self._is_readable(events[middle].revision):
                high = middle
            else:
                low = middle + 1
        if low < len(events):
            stops.add(events[low].revision)
        return stops

    async def _is_readable(self, revision: StoreRevision) -> bool:
        """Return False if the whole revision has expired."""
        try:
            await self._reader.source.list_page(paths.ROOT, limit=1, revision=revision, skip_pruned=True)
        except Pruned:
            return False
        return True

    async def _apply_by_comparison(self, batch: EventBatch) -> None:
        event = batch.last_event
        assert event is not None
        for change in batch.changes:
            if len(self._removers) < _GROUP_CHANGES_MAX:
                self._removers.add(change)
            if is_large_rename_or_copy(change):
                await replay.try_replay_rename_or_copy(self._target, change, event.revision)
        items = self._select_paths(batch.changes, event.revision)
        for _ in range(_ATTEMPTS_MAX):
            if not await self._is_readable(event.revision):
                break
            with suppress(Pruned):
                await self._compare(items, event)
                return
        self._postpone([item.last.path for item in items])

    def _select_paths(self, changes: Sequence[Change], revision: StoreRevision) -> list[DirtyPath]:
        """Return what to compare, parents first. New attributes of a directory do not concern its subtree."""
        directories: dict[str, Change] = {}
        trees: list[str] = []
        for change in changes:
            if (change.change, change.type) == ("metadata", "directory"):
                directories[change.path] = change
            else:
                trees += changed_paths(change)
        if self._has_uncompared or revision == self._goal:
            trees += [one.path for one in self._outdated.entries]
        trees = outermost_paths(trees)
        outside = [change for path, change in sorted(directories.items()) if not is_replicated(path, trees)]
        items = [DirtyPath("metadata", revision, change) for change in outside]
        return items + [DirtyPath("tree", revision, Change(change="reset", path=path)) for path in trees]

    async def _compare(self, items: Sequence[DirtyPath], event: WatchEvent) -> None:
        """Copy what the source still has of these paths, and show the result unless a path is outdated."""
        target = self._target
        trees = {item.last.path for item in items if item.kind == "tree"}
        pruned: list[PrunedTreeEntry] = []
        step = ReplicationStep(self._reader, target, event.revision)
        step.removers = self._removers
        step.failures = self._failures
        step.failures.clear(trees)
        await replay.add_changes_to_step(step, items, pruned)
        self._outdated.clear(trees)
        self._mark_outdated([one.path for one in pruned])
        if self._outdated.entries:
            await step.commit_partial_step()
        else:
            await step.finish(target.marker_for_revision(event.revision, event.time_ms, event.timeline))
        self._has_uncompared = False
        self._removers = Removers()

    def _postpone(self, trees: Sequence[str]) -> None:
        """Have these subtrees compared together with the next batch."""
        self._mark_outdated(trees)
        self._has_uncompared = True

    def _mark_outdated(self, trees: Sequence[str]) -> None:
        for path in trees:
            if self._outdated.find_at_or_above(path) is None:
                self._outdated.add_entry(FailedPath(path=path, reason="pruned"))
