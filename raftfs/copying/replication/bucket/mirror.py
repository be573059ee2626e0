"""Updates the changed paths of a bucket to match the source at one revision.

A file becomes an object, and an empty directory an object whose key ends with a slash. Obsolete objects are deleted
last, because they may serve as copy sources. Only those that block a new key are deleted first, for providers with real
directories. A file that cannot be written or deleted is added to the record's failures.
"""

import logging
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, closing, suppress
from functools import partial
from typing import Final

from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.copying.replication.batch import SINGLE_ENTRY_KINDS, changed_paths, is_replicated, outermost_paths
from raftfs.copying.replication.bucket.marker import MARKER_NAME
from raftfs.copying.replication.bucket.objects import (
    ObjectWriter,
    is_key_length_valid,
    object_key_for_path,
    path_for_object_key,
)
from raftfs.copying.replication.bucket.requests import ProviderError
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.contents import UNREADABLE_ERRORS, unreadable_file_message
from raftfs.errors import InvalidRequest, NotFound, PreconditionFailed, Unavailable, UploadNotFound
from raftfs.models import Change

log = logging.getLogger(__name__)

_WRITE_GROUP_FILES: Final = 1000  # written concurrently, up to the job limit
_HEALTH_CHECK_S: Final = 1.0  # interval between checks of a provider that rejects many files


class MirrorPass:
    """Writes and deletes the objects that ``changes`` affect, so that they match the tree ``source``. With ``verify``,
    it also checks the bytes of existing objects."""

    def __init__(self, source: RemoteTree, objects: ObjectWriter, changes: Sequence[Change], *, verify: bool) -> None:
        self._source = source
        self._objects = objects
        self._bucket = objects.bucket
        self._stored = objects.stored
        self._jobs = objects.reader.jobs
        self._changes = changes
        self._verify = verify
        # A copy, because the record may be saved before this pass has retried the skipped files that it clears.
        self._failures = self._stored.record.failures()
        self._moves: dict[str, list[tuple[int, str]]] = {}  # new path → (index of the change, old path)
        for number, change in enumerate(changes):
            if change.source is not None:
                self._moves.setdefault(change.path, []).append((number, change.source))
        self._created = {change.path for change in changes if change.change == "created"}

    async def run(self) -> None:
        single = {one.path for one in self._changes if one.type == "file"}
        single -= {one.path for one in self._changes if one.type != "file" or one.change not in SINGLE_ENTRY_KINDS}
        trees = outermost_paths(path for one in self._changes if one.path not in single for path in changed_paths(one))
        roots = set(trees)
        single = {path for path in single if path not in roots and roots.isdisjoint(paths.ancestors(path))}
        self._failures.clear(roots)
        for path in single:
            self._failures.discard(path)
        with closing(sqlite3.connect("")) as db:  # a temporary file: memory does not grow with the tree
            db.execute("CREATE TABLE key (key TEXT PRIMARY KEY, is_wanted INTEGER) WITHOUT ROWID")
            # Every listed key starts as obsolete, so all trees must be marked before the first deletion. An error while
            # reading the source ends the pass.
            await for_each(
                trees,
                lambda path: self._run_recording_failure(path, lambda _: self._load_bucket_keys_into_db(db, path)),
                self._jobs,
            )
            await for_each(trees, lambda path: self._mark_wanted_and_blocking_keys(db, path), self._jobs)
            await for_each(_iter_keys_with_mark(db, -1), self._delete_object, 1)
            await for_each(sorted(single), self._write_object_if_path_exists, self._jobs)
            for wave in self._group_by_copy_dependencies(trees):
                await for_each(wave, lambda path: self._write_objects_of_subtree(db, path), self._jobs)
            await for_each(
                (key for key in _iter_keys_with_mark(db, 0) if not key.endswith("/")), self._delete_object, self._jobs
            )
            await for_each((key for key in _iter_keys_with_mark(db, 0) if key.endswith("/")), self._delete_object, 1)
        await for_each({paths.split(path)[0] for path in trees}, self._preserve_empty_directory, self._jobs)
        self._stored.record.set_failures(self._failures)

    async def _run_recording_failure(
        self, path: str, work: Callable[[ProviderError | None], Awaitable[object]]
    ) -> None:
        """Run ``work`` for one path, and record a failure instead of raising it, unless it affects the whole provider.
        After a possibly transient error, ``work`` is called once more, with that error as its argument."""
        previous = None
        while True:
            try:
                await work(previous)
            except UNREADABLE_ERRORS as error:
                self._failures.add(path, unreadable_file_message(error))
            except ProviderError as error:
                is_transient = isinstance(error, Unavailable | PreconditionFailed | UploadNotFound)
                if error.operation:  # an outage of the provider must not make the replicator skip files
                    await self._stored.require_bucket_writable(0.0 if is_transient else _HEALTH_CHECK_S)
                if is_transient and previous is None:
                    previous = error
                    continue
                self._failures.add(path, error.detail)
            return

    def _group_by_copy_dependencies(self, trees: Sequence[str]) -> Iterator[list[str]]:
        """Yield groups of subtrees that can be written concurrently. A subtree is overwritten only after the copies
        from it are done, as in a log rotation. In a cycle, a copy finds its source changed and becomes an upload."""
        roots, origins = set(trees), dict[str, set[str]]()

        def root_of(path: str) -> str:
            return next((one for one in (path, *paths.ancestors(path)) if one in roots), path)

        for path in self._moves:
            origins.setdefault(root_of(path), set()).add(root_of(self._path_before_moves(path)))
        waiting = [*trees]
        while waiting:
            needed = {origin for tree in waiting for origin in origins.get(tree, ()) if origin != tree}
            yield [tree for tree in waiting if tree not in needed] or waiting
            waiting = [] if needed.issuperset(waiting) else [tree for tree in waiting if tree in needed]

    async def _load_bucket_keys_into_db(self, db: sqlite3.Connection, path: str) -> None:
        key = object_key_for_path(self._bucket, path)
        reserved = (self._bucket.prefix + MARKER_NAME, self._bucket.prefix)

        def insert(keys: Sequence[str]) -> None:
            db.executemany("INSERT OR IGNORE INTO key VALUES (?, 0)", ((one,) for one in keys if one not in reserved))

        if path != paths.ROOT and await self._objects.reason_key_is_unusable(key):
            return
        if path != paths.ROOT:
            try:
                insert([key] if await self._bucket.head(key) is not None else [])
            except ProviderError:  # a key that the provider rejects can still be the prefix of a listing
                insert([one for one in await anext(self._bucket.list_key_pages(key)) if one == key])
        if is_key_length_valid(below := key if path == paths.ROOT else f"{key}/"):
            async for found in self._bucket.list_key_pages(below):
                insert(found)

    async def _mark_wanted_and_blocking_keys(self, db: sqlite3.Connection, path: str) -> None:
        """Mark the bucket's keys in ``db``: 1 if the source has that path, and -1 if the key must be deleted first
        because it is a file where the source has a directory, or vice versa."""
        if db.execute("SELECT 1 FROM key LIMIT 1").fetchone() is None:
            return
        async with aclosing(self._source._replace(data_since=None).entries(path)) as entries:
            async for entry in entries:
                key = object_key_for_path(self._bucket, entry.path)
                db.execute("UPDATE key SET is_wanted = 1 WHERE key = ?", (key if entry.type == "file" else f"{key}/",))
                blocking = (f"{key}/", f"{key}0") if entry.type == "file" else (key, f"{key}\0")
                db.execute("UPDATE key SET is_wanted = -1 WHERE key >= ? AND key < ?", blocking)

    async def _write_object_if_path_exists(self, path: str) -> None:
        if (entry := await self._source.entry(path)) is not None:
            await self._write_file_object(entry, is_new=path in self._created)

    async def _write_objects_of_subtree(self, db: sqlite3.Connection, path: str) -> None:
        async def write(entry: TreeEntry) -> None:
            key = object_key_for_path(self._bucket, entry.path) + "/" * (entry.type == "directory")
            is_new = db.execute("SELECT 1 FROM key WHERE key = ?", (key,)).fetchone() is None
            if entry.type == "file":
                await self._write_file_object(entry, is_new=is_new)
            elif is_new:
                await self._put_directory_object(entry.path)

        group: list[TreeEntry] = []
        async for entry in self._files_and_empty_directories(path):
            group.append(entry)
            if len(group) >= _WRITE_GROUP_FILES:
                await for_each(group, write, self._jobs)
                group.clear()
        await for_each(group, write, self._jobs)

    async def _files_and_empty_directories(self, path: str) -> AsyncIterator[TreeEntry]:
        last: TreeEntry | None = None
        async with aclosing(self._source.entries(path)) as entries:
            async for entry in entries:
                if last is not None and not paths.is_inside(entry.path, last.path):
                    yield last
                last = entry
        if last is not None:
            yield last

    async def _write_file_object(self, entry: TreeEntry, *, is_new: bool) -> None:
        if reason := path_too_long_message(entry.path):
            return self._failures.add(entry.path, reason)
        revision, old_path = self._source.revision, self._path_before_moves(entry.path)
        write = partial(self._objects.write, entry, revision, old_path, is_new=is_new, verify=self._verify)
        return await self._run_recording_failure(entry.path, lambda error: write(after=error))

    def _path_before_moves(self, path: str) -> str:
        """Return the path that a file had before the renames and copies of this pass."""
        before = len(self._changes)
        while found := [
            (number, source + path.removeprefix(target))
            for target in (path, *paths.ancestors(path))
            for number, source in self._moves.get(target, ())
            if number < before
        ]:
            before, path = max(found)
        return path

    async def _preserve_empty_directory(self, path: str) -> None:
        """Create an object for the nearest existing directory at or above ``path`` if a removal has left it empty."""
        for above in (path, *paths.ancestors(path)):
            if not is_replicated(above, self._stored.record.marker.paths):
                return
            if (entry := await self._source.entry(above)) is not None:
                source, revision = self._source.client, self._source.revision
                if (
                    entry.type == "directory"
                    and not (await source.list_page(above, limit=1, revision=revision)).entries
                ):
                    await self._put_directory_object(above)
                return

    async def _put_directory_object(self, path: str) -> None:
        async def put(_: ProviderError | None) -> None:
            if path != paths.ROOT and not await self._objects.reason_key_is_unusable(
                key := f"{object_key_for_path(self._bucket, path)}/"
            ):
                await self._objects.send_write_under_lease("put_object", Key=key, Body=b"")

        await self._run_recording_failure(path, put)

    async def _delete_object(self, key: str) -> None:
        async def delete(_: ProviderError | None) -> None:
            try:
                with suppress(NotFound):
                    await self._objects.send_write_under_lease("delete_object", Key=key)
            except InvalidRequest as error:
                if not key.endswith("/"):
                    raise
                # MinIO does not version directory objects, so object lock forbids deleting them. No file is affected.
                log.warning("the empty directory %s remains in the bucket: %s", key, error.detail)

        await self._run_recording_failure(path_for_object_key(self._bucket, key), delete)


def _iter_keys_with_mark(db: sqlite3.Connection, mark: int) -> Iterator[str]:
    """Yield the keys in ``db`` that have this ``mark`` (0: obsolete, -1: blocks a new key; see
    ``_mark_wanted_and_blocking_keys``), children before their directories."""
    return (key for (key,) in db.execute("SELECT key FROM key WHERE is_wanted = ? ORDER BY key DESC", (mark,)))
