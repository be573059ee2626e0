"""Copies the object locks of versions where ``history`` cannot: if only a part of a directory with object lock is
replicated. Versions are matched by path, time and size."""

import asyncio
import logging
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.common.paths import ROOT, is_inside
from raftfs.copying.backup.changed_paths import iter_change_pages, read_latest_cursor
from raftfs.copying.backup.locks import add_protection, iter_locked_versions, missing_protection
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication.batch import is_replicated, outermost_paths, overlap
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.history.ordinary_versions import list_file_versions
from raftfs.copying.replication.target import Standby
from raftfs.errors import (
    InvalidRequest,
    NotADirectory,
    NotFound,
    ObjectLocked,
    Pruned,
    RaftfsError,
    StorageFull,
    TooLarge,
)
from raftfs.models import Entry
from raftfs.models.object_lock import LockedVersion

log = logging.getLogger(__name__)

_REJECTIONS: Final = (InvalidRequest, ObjectLocked, StorageFull, TooLarge)  # never a reason to stop replicating files
_PAUSE_PER_PASS: Final = 3  # in durations of the previous pass, so that many locks do not keep both clusters busy
_CHANGED_PATHS_MAX: Final = 500  # each costs two requests, so more are not worth it


class _Position(NamedTuple):
    """All locks below ``tops`` were copied up to this ``revision`` and ``cursor`` of the source."""

    tops: list[str]
    revision: int
    cursor: str


class ObjectLockMatcher:
    """``omissions``: what the last complete pass could not copy."""

    def __init__(self, reader: SourceReader, target: Standby) -> None:
        self._source = reader.source
        self._jobs = reader.jobs
        self._target = target
        self.omissions = Omissions()
        self._failures = Omissions()  # of the pass in progress
        self._position: _Position | None = None

    @asynccontextmanager
    async def replicating_locks(self) -> AsyncIterator[None]:
        """Call ``replicate_locks`` repeatedly during the ``with`` block, without delaying the replication of files."""

        async def repeat() -> None:
            pause_s = 0.0
            while True:
                await asyncio.sleep(max(pause_s, limits.LAG_REPORT_S / 2))
                started_s = time.monotonic()
                try:
                    await self.replicate_locks()
                except RaftfsError as error:
                    log.info("the replication of object locks is interrupted and will be retried: %s", error)
                pause_s = (time.monotonic() - started_s) * _PAUSE_PER_PASS

        task = asyncio.create_task(repeat())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def replicate_locks(self) -> None:
        """Give each version on the standby at least the retention and legal hold that it has at the source."""
        target = self._target
        roots = target.marker.paths
        if roots == [ROOT]:
            return
        self._failures = Omissions()
        configs = await target.client.admin.retention.show_all()
        tops = []
        for config in configs:
            if not is_replicated(config.path, roots):
                tops += [root for root in roots if is_inside(root, config.path)]
        position = None
        if tops and target.marker.revision is not None:
            position = _Position(tops, target.marker.revision, await read_latest_cursor(self._source))
        for path in tops if position is None else await self._find_changed_paths(position):
            await self._replicate_locks_below(path)
        self._position = None if self._failures else position
        self.omissions = self._failures

    async def _find_changed_paths(self, now: _Position) -> list[str]:
        """Return the paths at or below which locks may have changed since the last pass."""
        last = self._position
        if last is None or last.tops != now.tops or last.revision > now.revision:
            return now.tops
        changed = set[str]()
        try:
            async for page in iter_change_pages(self._source, last.revision, now.revision, last.cursor):
                changed.update(path for path in page.paths if is_replicated(path, now.tops))
                changed.update(path for tree in page.trees for path in overlap(tree, now.tops))
                if len(changed) > _CHANGED_PATHS_MAX or any(map(path_too_long_message, changed)):
                    return now.tops
        except Pruned:
            return now.tops
        return outermost_paths(changed)

    async def _replicate_locks_below(self, top: str) -> None:
        waiting: list[list[LockedVersion]] = []
        theirs, own = (_group_by_path(client, top) for client in (self._source, self._target.client))
        async with aclosing(theirs), aclosing(own):
            present = await anext(own, None)
            async for expected in theirs:
                while present is not None and present[0].path < expected[0].path:
                    present = await anext(own, None)
                copies = present if present is not None and present[0].path == expected[0].path else []
                if unprotected := _find_unprotected(expected, copies):
                    waiting.append(unprotected)
                if len(waiting) >= limits.PAGE_ENTRIES_DEFAULT:
                    await for_each(waiting, self._lock_versions_of_path, self._jobs)
                    waiting.clear()
        await for_each(waiting, self._lock_versions_of_path, self._jobs)

    async def _lock_versions_of_path(self, versions: list[LockedVersion]) -> None:
        client, path = self._target.client, versions[0].path
        history: dict[tuple[int, int], dict[int, Entry]] = {}  # (time, size) → revision of the contents → version
        try:
            with suppress(Pruned):
                for one in await list_file_versions(client, path):
                    history.setdefault((one.modified_ms, one.size), {}).setdefault(one.contents_revision, one)
            for version in versions:
                copies = list(history.get((version.modified_ms, version.size), {}).values())
                with suppress(NotFound, NotADirectory, Pruned):
                    copies = copies or await self._find_current_copy(version)
                    for copy in copies:
                        await add_protection(client, path, copy.revision, copy.object_lock, version.object_lock)
                if not copies and version.revision <= (self._target.marker.revision or 0):
                    self._failures.add("locked version", "the target does not have it", path)
        except _REJECTIONS as error:
            self._failures.add("object lock", error.detail, path)

    async def _find_current_copy(self, version: LockedVersion) -> list[Entry]:
        """Find the copy of a version by its position: a file that the source has copied has another time there."""
        path, target = version.path, self._target
        reached, shown = target.marker.revision, target.status.shown
        if reached is None or not version.revision <= reached <= version.at or target.failures().find_at_or_above(path):
            return []
        if (await self._source.stat(path, at=reached)).revision != version.revision:
            return []
        return [await target.client.stat(path, at=shown)]


async def _group_by_path(client: AsyncClient, top: str) -> AsyncGenerator[list[LockedVersion]]:
    group: list[LockedVersion] = []
    async with aclosing(iter_locked_versions(client, top)) as versions:
        async for version in versions:
            if group and group[0].path != version.path:
                yield group
                group = []
            group.append(version)
    if group:
        yield group


def _find_unprotected(expected: list[LockedVersion], present: list[LockedVersion]) -> list[LockedVersion]:
    """Return the source's locked versions of a path for which the standby lists no copy with a sufficient lock."""
    copies = {(one.modified_ms, one.size): one.object_lock for one in present}
    return [one for one in expected if missing_protection(copies.get((one.modified_ms, one.size)), one.object_lock)]
