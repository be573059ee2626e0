"""Replicates what replaying events does not: older versions, locks, permanent deletions, and exact times.

It trails the replication of files, and finds the paths to compare in the source's events, in its feed of other changes,
and in the standby's list of uncompared subtrees. Each comparison can be repeated, and is recorded afterwards.
"""

import logging
import math
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass, field
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, decode_versioning, is_bucket_path
from raftfs.common.protocol.replication import OLDEST_CHANGE
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.replication.batch import (
    SINGLE_ENTRY_KINDS,
    changed_paths,
    is_replicated,
    outermost_paths,
    overlap,
    replicated_changes,
)
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.directory_times import copy_all_directory_times, copy_directory_times
from raftfs.copying.replication.history.ordinary_versions import OrdinaryVersions
from raftfs.copying.replication.history.version_comparison import VersionComparison
from raftfs.copying.replication.history.version_cursor import VersionCursor
from raftfs.copying.replication.target import Standby
from raftfs.errors import NotFound, Pruned, Unavailable
from raftfs.models import Change
from raftfs.models.replication import VersionChanges

log = logging.getLogger(__name__)

VERSION_COMPARISON_PATHS: Final = 2000  # whose versions a replicator compares before it applies events again

_GROUP_PATHS_MAX: Final = 250  # whose histories are in memory together
_TREES_MAX: Final = 50  # no further events are read while so many subtrees are uncompared
_SURPLUS_RETRY_S: Final = 86_400.0  # by then, a lock may have ended


@dataclass
class _Changed:
    """The ``files`` and ``trees`` whose versions may have changed, and the ``directories`` whose times may have. Each
    file has the number of its changes."""

    files: Counter[str] = field(default_factory=Counter)
    trees: set[str] = field(default_factory=set)
    directories: set[str] = field(default_factory=set)
    buckets: set[str] = field(default_factory=set)  # whose configuration may have changed

    def add(self, change: Change, versioned: Sequence[str]) -> None:
        for path in changed_paths(change):
            self.directories.update(paths.ancestors(path))
            if change.type == "file":
                if is_replicated(path, versioned):
                    self.files[path] += 1
                continue
            self.directories.add(path)
            if is_bucket_path(path) and overlap(path, versioned):
                self.buckets.add(path)
            if change.change not in SINGLE_ENTRY_KINDS:
                self.trees.update(overlap(path, versioned))


class VersionReplicator:
    """``has_backlog``: ``advance`` has more to do."""

    def __init__(self, reader: SourceReader, target: Standby) -> None:
        self._reader = reader
        self._target = target
        self.has_backlog = False
        self._missing_retried_s = -math.inf
        self._surplus_retried_s = -math.inf

    @property
    def needs_start(self) -> bool:
        return VersionCursor.of(self._target.marker) is None

    async def start(self) -> None:
        """Call this after a comparison of the trees. If there is no cursor yet, schedule all versions."""
        if self.needs_start:
            # The deletions during the initial copy or before a failback concern versions that the standby has.
            await self._restart(self._target.marker.bookmark.revision, OLDEST_CHANGE)

    async def _restart(self, reached: StoreRevision, position: str) -> None:
        source, target = self._reader.source, self._target
        async with AsyncExitStack() as stack:
            with suppress(Pruned):  # one pruned file prevents this, but leaves the directories readable
                await stack.enter_async_context(pinned_revision(source, reached))
            with suppress(Pruned):
                await copy_all_directory_times(RemoteTree(source, reached, pruned=[]), target)
        cursor = VersionCursor(reached, position)
        progress = target.with_uncompared(target.marker.paths)
        if progress.own_turn != target.marker.turn and target.marker.turn > 1:  # an earlier release has swapped roles
            progress.own_until = target.status.newest
            progress.own_turn = target.marker.turn
            progress.shared_until = 0
        await target.commit(target.copy_marker_with(version_cursor=str(cursor)), progress=progress)

    async def catch_up(self, reached: StoreRevision, versioned: Sequence[str]) -> None:
        """Like ``advance``, until everything is compared."""
        await self.advance(reached, versioned)
        while self.has_backlog:
            await self.advance(reached, versioned)

    async def advance(self, reached: StoreRevision, versioned: Sequence[str]) -> None:
        """Compare a limited number of paths in the directories ``versioned``, recent changes first. The standby must
        have the files of the source revision ``reached``. Raises Pruned if the source no longer has those."""
        target = self._target
        self.has_backlog = False
        cursor = VersionCursor.of(target.marker)
        if cursor is None:
            return
        versioned = outermost_paths(versioned)
        changed = _Changed()
        ordinary = OrdinaryVersions(self._reader, target, versioned)
        feed = None
        try:
            feed = await read_changes(self._reader.source, after=cursor.position, until=str(reached))
            revision = await self._read_events(cursor.revision, reached, versioned, changed)
        except Pruned:
            log.info("comparing all versions, because the source no longer retains the list of their changes")
            position = cursor.position
            if feed is None:
                position = OLDEST_CHANGE
                if cursor.position == OLDEST_CHANGE:  # the source, which may be upgraded after its standby, rejects it
                    position = (await read_changes(self._reader.source)).cursor
                await ordinary.withhold_all_deleted()
            await self._restart(reached, position)
            self.has_backlog = True
            return
        for bucket in sorted(changed.buckets):
            if await self._has_versioning_begun(bucket, cursor.revision):
                changed.trees.update(overlap(bucket, versioned))
        files = sorted({*changed.files, *(path for path in feed.paths if is_replicated(path, versioned))})
        event_counts = {}
        if revision == reached:  # otherwise the histories also have the entries of later events
            event_counts = {path: changed.files[path] for path in changed.files.keys() - feed.paths}

        comparison = VersionComparison(self._reader, target, reached)
        for start in range(0, len(files), _GROUP_PATHS_MAX):
            await comparison.compare(files[start : start + _GROUP_PATHS_MAX], event_counts)
        await ordinary.withhold_deleted(feed.paths)
        directories = [path for path in changed.directories if is_replicated(path, target.marker.paths)]
        await copy_directory_times(self._reader, target, directories, reached)
        uncompared = target.with_uncompared([*changed.trees, *self._find_due_retries()]).uncompared
        await self._compare_trees(comparison, uncompared, reached, versioned)

        # The cursor advances only now, and in one commit with the remaining work. After an interruption, paths are
        # compared again, so no permanent deletion is missed.
        marker = target.copy_marker_with(version_cursor=str(VersionCursor(revision, feed.cursor)))
        progress = target.progress.model_copy()
        progress.uncompared = uncompared
        progress.missing_versions = comparison.missing.entries
        progress.surplus_versions = comparison.surplus.entries
        if progress != target.progress:
            await target.commit(marker, progress=progress)
        elif marker != target.marker:
            await target.commit(marker)
        self.has_backlog = bool(uncompared) or feed.has_more or revision < reached

    async def _has_versioning_begun(self, bucket: str, after: StoreRevision) -> bool:
        """From then on, the source hides the versions of earlier buckets with this name."""
        try:
            versioning = decode_versioning((await self._reader.source.stat(bucket)).metadata)
        except NotFound, MalformedSetting:
            return False
        return versioning.status is not None and versioning.predates(after)

    async def _read_events(
        self, after: StoreRevision, reached: StoreRevision, versioned: Sequence[str], changed: _Changed
    ) -> StoreRevision:
        """Add the changes of a limited number of events, and return the revision of the last. Raises Pruned."""
        free_trees = _TREES_MAX - len(self._target.progress.uncompared)
        if after >= reached or free_trees <= 0:
            return after
        async with aclosing(self._reader.source._watch_until_disconnect(paths.ROOT, after)) as stream:
            async for position, events in stream:
                for event in events:
                    if event.revision > reached:
                        return reached
                    for change in replicated_changes(event, self._target.marker.paths):
                        changed.add(change, versioned)
                    count = len(changed.files) + len(changed.directories)
                    if count >= VERSION_COMPARISON_PATHS or len(changed.trees) >= free_trees:
                        return event.revision
                if position.revision >= reached:
                    return reached
        raise Unavailable("the connection to the source was closed")

    def _find_due_retries(self) -> list[str]:
        """Return the paths at which an earlier comparison has left differences, if it is time to try again."""
        progress = self._target.progress
        now_s = time.monotonic()
        due = []
        if now_s > self._missing_retried_s + limits.SKIPPED_FILE_RETRY_S_MAX:
            self._missing_retried_s = now_s
            due += progress.missing_versions
        if now_s > self._surplus_retried_s + _SURPLUS_RETRY_S:
            self._surplus_retried_s = now_s
            due += progress.surplus_versions
        return [one.path for one in due if one.path not in progress.uncompared]

    async def _compare_trees(
        self,
        comparison: VersionComparison,
        uncompared: dict[str, str],
        reached: StoreRevision,
        versioned: Sequence[str],
    ) -> None:
        """Work on ``uncompared`` for a while, and update it. The latest entries go first, as they are mostly small."""
        deadline_s = time.monotonic() + limits.LAG_REPORT_S / 2
        while uncompared:
            top, after = next(reversed(uncompared.items()))
            if not after:
                comparison.start_tree(top)
            group = await self._list_paths(overlap(top, versioned), after, reached)
            await comparison.compare(group)
            if len(group) < _GROUP_PATHS_MAX:
                del uncompared[top]
            else:
                uncompared[top] = group[-1]
            if time.monotonic() > deadline_s:
                return

    async def _list_paths(self, directories: Sequence[str], after: str, reached: StoreRevision) -> list[str]:
        """Return the next paths that have older versions or a lock in either cluster, directory by directory. Start
        again if the directory of the path ``after`` is no longer among them."""
        first = next((path for path in directories if after and paths.is_inside(after, path)), "")
        found = []
        for directory in sorted(path for path in directories if path >= first):
            behind = after if directory == first else None
            originals = await _list_histories(self._reader.source, directory, reached, behind, None)
            # Without an end, each call would search the rest of a standby that has no old versions yet.
            last = originals[-1] if _is_group_complete(originals) else None
            copies = await _list_histories(self._target.client, directory, None, behind, last)
            for path in sorted({*originals, *copies}):
                found.append(path)
                if _is_group_complete(found):
                    return found
        return found


async def _list_histories(
    client: AsyncClient, directory: str, revision: StoreRevision | None, after: str | None, until: str | None
) -> list[str]:
    """Return one group of the paths that have older versions or a lock."""
    found = []
    histories = export_versions(
        client, directory, revision=revision, after=after, until=until, newest=1, page_entries=_GROUP_PATHS_MAX + 1
    )
    async with aclosing(histories):
        async for history in histories:
            found.append(history.path)
            if _is_group_complete(found):
                break
    return found


def _is_group_complete(group: Sequence[str]) -> bool:
    return len(group) >= _GROUP_PATHS_MAX and not path_too_long_message(group[-1])  # it has to be a valid cursor


async def read_changes(client: AsyncClient, **query: str) -> VersionChanges:
    return await client._fetch_json(Request("GET", "/v1/follow/changes", query=query), VersionChanges)
