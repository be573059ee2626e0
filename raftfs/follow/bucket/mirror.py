"""Updates the changed paths of a bucket to match the source at one revision.

A file becomes an object, and an empty directory an object whose key ends with a slash. Obsolete objects are deleted
last, because they may serve as copy sources. Only those that block a new key are deleted first, for providers with real
directories. A file that cannot be written or deleted is added to the record's failures.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, closing, suppress
from functools import partial
from typing import Final

from raftfs import paths
from raftfs.client.api.transfer import each
from raftfs.client.export_pages import TreeEntry
from raftfs.errors import InvalidRequest, NotFound, PreconditionFailed, Unavailable, UploadNotFound
from raftfs.follow.batch import OF_ONE_ENTRY, changed_paths, is_followed, outermost
from raftfs.follow.bucket.marker import NAME, StoredRecord
from raftfs.follow.bucket.objects import Objects, key_fits, key_of, path_of
from raftfs.follow.bucket.requests import Bucket, ProviderError
from raftfs.follow.contents import UNREADABLE, describe_unreadable
from raftfs.follow.failures import too_long
from raftfs.follow.tree_comparison import Side
from raftfs.models import Change

log = logging.getLogger(__name__)

_GROUP: Final = 1000  # written concurrently, up to the job limit
_CHECK_S: Final = 1.0  # interval between checks of a provider that rejects many files


class Mirror:
    """Applies ``changes`` up to the revision of ``source``. With ``verify``, checks the bytes of existing objects."""

    def __init__(
        self, source: Side, bucket: Bucket, objects: Objects, stored: StoredRecord, changes: Sequence[Change],
        jobs: int, *, verify: bool,
    ) -> None:  # fmt: skip
        self._source, self._bucket, self._objects, self._stored, self._jobs = source, bucket, objects, stored, jobs
        self._changes, self._verify = changes, verify
        # A copy, as the record may be saved before this pass has retried the entries that it removes.
        self._failures = stored.record.failures()
        self._moves: dict[str, list[tuple[int, str]]] = {}  # new path → (index of the change, old path)
        for number, change in enumerate(changes):
            if change.source is not None:
                self._moves.setdefault(change.path, []).append((number, change.source))
        self._created = {change.path for change in changes if change.change == "created"}

    async def run(self) -> None:
        single = {one.path for one in self._changes if one.type == "file"}
        single -= {one.path for one in self._changes if one.type != "file" or one.change not in OF_ONE_ENTRY}
        trees = outermost(path for one in self._changes if one.path not in single for path in changed_paths(one))
        tops = set(trees)
        single = {path for path in single if path not in tops and tops.isdisjoint(paths.above(path))}
        self._failures.clear(tops)
        for path in single:
            self._failures.discard(path)
        with closing(sqlite3.connect("")) as db:  # a temporary file: memory does not grow with the tree
            db.execute("CREATE TABLE key (key TEXT PRIMARY KEY, is_wanted INTEGER) WITHOUT ROWID")
            await each(trees, lambda path: self._isolated(path, lambda _: self._list(db, path)), self._jobs)
            await each(trees, lambda path: self._mark_wanted(db, path), self._jobs)
            await each(_unwanted(db, -1), self._delete, 1)
            await each(sorted(single), self._write_single, self._jobs)
            for wave in self._waves(trees):
                await each(wave, lambda path: self._write_tree(db, path), self._jobs)
            await each((key for key in _unwanted(db, 0) if not key.endswith("/")), self._delete, self._jobs)
            await each((key for key in _unwanted(db, 0) if key.endswith("/")), self._delete, 1)
        await each({paths.split(path)[0] for path in trees}, self._keep_directory, self._jobs)
        self._stored.record.set_failures(self._failures)

    async def _isolated(self, path: str, work: Callable[[ProviderError | None], Awaitable[object]]) -> None:
        """Run ``work`` for one path, and record a failure instead of raising it, unless it affects the whole provider.
        After a possibly transient error, ``work`` is called once more, with that error as its argument."""
        previous = None
        while True:
            try:
                await work(previous)
            except UNREADABLE as error:
                self._failures.add(path, describe_unreadable(error))
            except ProviderError as error:
                is_transient = isinstance(error, Unavailable | PreconditionFailed | UploadNotFound)
                if error.operation:
                    await self._stored.check_provider(0.0 if is_transient else _CHECK_S)
                if is_transient and previous is None:
                    previous = error
                    continue
                self._failures.add(path, error.detail)
            return

    def _waves(self, trees: Sequence[str]) -> Iterator[list[str]]:
        """Yield groups of subtrees that can be written concurrently. A subtree is overwritten only after the copies
        from it are done, as in a log rotation. In a cycle, a copy finds its source changed and becomes an upload."""
        tops, origins = set(trees), dict[str, set[str]]()

        def top_of(path: str) -> str:
            return next((one for one in (path, *paths.above(path)) if one in tops), path)

        for path in self._moves:
            origins.setdefault(top_of(path), set()).add(top_of(self._came_from(path)))
        waiting = [*trees]
        while waiting:
            needed = {origin for tree in waiting for origin in origins.get(tree, ()) if origin != tree}
            yield [tree for tree in waiting if tree not in needed] or waiting
            waiting = [] if needed.issuperset(waiting) else [tree for tree in waiting if tree in needed]

    async def _list(self, db: sqlite3.Connection, path: str) -> None:
        key = key_of(self._bucket, path)
        reserved = (self._bucket.prefix + NAME, self._bucket.prefix)

        def note(keys: Sequence[str]) -> None:
            db.executemany("INSERT OR IGNORE INTO key VALUES (?, 0)", ((one,) for one in keys if one not in reserved))

        if path != paths.ROOT and await self._objects.why_unusable(key):
            return
        if path != paths.ROOT:
            try:
                note([key] if await self._bucket.head(key) is not None else [])
            except ProviderError:  # a key that the provider rejects can still be the prefix of a listing
                note([one for one in await anext(self._bucket.keys(key)) if one == key])
        if key_fits(below := key if path == paths.ROOT else f"{key}/"):
            async for found in self._bucket.keys(below):
                note(found)

    async def _mark_wanted(self, db: sqlite3.Connection, path: str) -> None:
        """Set ``is_wanted`` to 1 for the keys that the source has, and to -1 for keys that block one of them."""
        if db.execute("SELECT 1 FROM key LIMIT 1").fetchone() is None:
            return
        async with aclosing(self._source._replace(data_since=None).entries(path)) as entries:
            async for entry in entries:
                key = key_of(self._bucket, entry.path)
                db.execute("UPDATE key SET is_wanted = 1 WHERE key = ?", (key if entry.type == "file" else f"{key}/",))
                way = (f"{key}/", f"{key}0") if entry.type == "file" else (key, f"{key}\0")
                db.execute("UPDATE key SET is_wanted = -1 WHERE key >= ? AND key < ?", way)

    async def _write_single(self, path: str) -> None:
        if (entry := await self._source.entry(path)) is not None:
            await self._write(entry, is_new=path in self._created)

    async def _write_tree(self, db: sqlite3.Connection, path: str) -> None:
        async def write(entry: TreeEntry) -> None:
            key = key_of(self._bucket, entry.path) + "/" * (entry.type == "directory")
            is_new = db.execute("SELECT 1 FROM key WHERE key = ?", (key,)).fetchone() is None
            if entry.type == "file":
                await self._write(entry, is_new=is_new)
            elif is_new:
                await self._make_directory(entry.path)

        group: list[TreeEntry] = []
        async for entry in self._files_and_empty_directories(path):
            group.append(entry)
            if len(group) >= _GROUP:
                await each(group, write, self._jobs)
                group.clear()
        await each(group, write, self._jobs)

    async def _files_and_empty_directories(self, path: str) -> AsyncIterator[TreeEntry]:
        last: TreeEntry | None = None
        async with aclosing(self._source.entries(path)) as entries:
            async for entry in entries:
                if last is not None and not paths.is_inside(entry.path, last.path):
                    yield last
                last = entry
        if last is not None:
            yield last

    async def _write(self, entry: TreeEntry, *, is_new: bool) -> None:
        if reason := too_long(entry.path):
            return self._failures.add(entry.path, reason)
        revision, came_from = self._source.revision, self._came_from(entry.path)
        write = partial(self._objects.write, entry, revision, came_from, is_new=is_new, verify=self._verify)
        return await self._isolated(entry.path, lambda error: write(after=error))

    def _came_from(self, path: str) -> str:
        """Return the path that a file had before the renames and copies of this pass."""
        before = len(self._changes)
        while found := [
            (number, source + path.removeprefix(target))
            for target in (path, *paths.above(path))
            for number, source in self._moves.get(target, ())
            if number < before
        ]:
            before, path = max(found)
        return path

    async def _keep_directory(self, path: str) -> None:
        """Create an object for the nearest existing directory at or above ``path`` if a removal has left it empty."""
        for above in (path, *paths.above(path)):
            if not is_followed(above, self._stored.record.marker.paths):
                return
            if (entry := await self._source.entry(above)) is not None:
                source, revision = self._source.client, self._source.revision
                if (
                    entry.type == "directory"
                    and not (await source.list_page(above, limit=1, revision=revision)).entries
                ):
                    await self._make_directory(above)
                return

    async def _make_directory(self, path: str) -> None:
        async def put(_: ProviderError | None) -> None:
            if path != paths.ROOT and not await self._objects.why_unusable(key := f"{key_of(self._bucket, path)}/"):
                await self._objects.change("put_object", Key=key, Body=b"")

        await self._isolated(path, put)

    async def _delete(self, key: str) -> None:
        async def delete(_: ProviderError | None) -> None:
            try:
                with suppress(NotFound):
                    await self._objects.change("delete_object", Key=key)
            except InvalidRequest as error:
                if not key.endswith("/"):
                    raise
                # MinIO does not version directory objects, so object lock forbids deleting them. No file is affected.
                log.warning("the empty directory %s remains in the bucket: %s", key, error.detail)

        await self._isolated(path_of(self._bucket, key), delete)


def _unwanted(db: sqlite3.Connection, mark: int) -> Iterator[str]:
    """Yield the keys whose ``is_wanted`` equals ``mark``, children before their directories."""
    return (key for (key,) in db.execute("SELECT key FROM key WHERE is_wanted = ? ORDER BY key DESC", (mark,)))
