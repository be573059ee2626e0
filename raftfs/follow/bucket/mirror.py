"""Makes changed paths of a bucket as the source has them at one revision.

A file is an object, and an empty directory one whose key ends with a slash. Objects that have to go are deleted last,
as others may be copied from them; only those go first that are in the way, for providers that have real directories.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import aclosing, closing
from typing import Final

from raftfs import paths
from raftfs.client.transfer import each
from raftfs.client.tree import TreeEntry
from raftfs.errors import TooLarge
from raftfs.follow.batch import OF_ONE_ENTRY, changed_paths, is_followed, outermost
from raftfs.follow.bucket.marker import NAME, Record
from raftfs.follow.bucket.objects import Objects, has_room, key_of
from raftfs.follow.bucket.requests import Bucket
from raftfs.follow.comparing import Side
from raftfs.models import Change

log = logging.getLogger(__name__)

_GROUP: Final = 1000  # files that are written at the same time, as far as the jobs allow
_LEFT_OUT_MAX: Final = 100


class Mirror:
    """One pass for some ``changes``, which end at the revision of ``source``."""

    def __init__(
        self, source: Side, bucket: Bucket, objects: Objects, record: Record, changes: Sequence[Change], jobs: int
    ) -> None:
        self._source, self._bucket, self._objects, self._record, self._jobs = source, bucket, objects, record, jobs
        self._changes = changes
        self._moves: dict[str, list[tuple[int, str]]] = {}  # path → when and from where something came there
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
        left_out = self._record.left_out
        for path in [path for path in left_out if path in single or is_followed(path, trees)]:
            del left_out[path]
        with closing(sqlite3.connect("")) as db:  # a temporary file: memory does not grow with the tree
            db.execute("CREATE TABLE key (key TEXT PRIMARY KEY, is_wanted INTEGER) WITHOUT ROWID")
            await each(trees, lambda path: self._list(db, path), self._jobs)
            await each(trees, lambda path: self._mark_wanted(db, path), self._jobs)
            await each(_unwanted(db, -1), self._delete, 1)
            await each(sorted(single), self._write_single, self._jobs)
            await each(trees, lambda path: self._write_tree(db, path), self._jobs)
            await each((key for key in _unwanted(db, 0) if not key.endswith("/")), self._delete, self._jobs)
            await each((key for key in _unwanted(db, 0) if key.endswith("/")), self._delete, 1)
        await each({paths.split(path)[0] for path in trees}, self._keep_directory, self._jobs)

    async def _list(self, db: sqlite3.Connection, path: str) -> None:
        """Note the keys at and below a path."""
        key = key_of(self._bucket, path)
        if path != paths.ROOT and has_room(key) and await self._bucket.head(key) is not None:
            db.execute("INSERT OR IGNORE INTO key VALUES (?, 0)", (key,))
        if has_room(below := key if path == paths.ROOT else f"{key}/"):
            async for found in self._bucket.keys(below):
                db.executemany("INSERT OR IGNORE INTO key VALUES (?, 0)", zip(found))
        db.execute("DELETE FROM key WHERE key IN (?, ?)", (self._bucket.prefix + NAME, self._bucket.prefix))

    async def _mark_wanted(self, db: sqlite3.Connection, path: str) -> None:
        """Mark the keys that the source has with 1, and those in the way of others with -1."""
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
        try:
            await self._objects.write(entry, self._source.revision, self._came_from(entry.path), is_new=is_new)
        except TooLarge as error:
            log.error("%s is NOT in the bucket as it is now: %s", entry.path, error.detail)
            if len(self._record.left_out) < _LEFT_OUT_MAX:
                self._record.left_out[entry.path] = error.detail

    def _came_from(self, path: str) -> str:
        """Return the path that a file had before the renames and copies."""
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
        """Give the directory of something that is gone an object, if it is empty now."""
        for above in (path, *paths.above(path)):
            if not is_followed(above, self._record.marker.paths):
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
        if path != paths.ROOT and has_room(key := f"{key_of(self._bucket, path)}/"):
            await self._objects.change("put_object", Key=key, Body=b"")

    async def _delete(self, key: str) -> None:
        await self._objects.change("delete_object", Key=key)


def _unwanted(db: sqlite3.Connection, mark: int) -> Iterator[str]:
    """Yield the keys with a mark, each before the directory that it is in."""
    return (key for (key,) in db.execute("SELECT key FROM key WHERE is_wanted = ? ORDER BY key DESC", (mark,)))
