"""Finds the small contents that a directory of backups already has.

Manifest and tree are both in path order. So contents that are still at the same path are found by reading the newest
manifest beside the tree. Only when one is not found there, all contents of that backup are put into an index.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from functools import lru_cache

from blake3 import blake3

from raftfs import limits
from raftfs.backup import manifest
from raftfs.backup.manifest import Chunk, path_key
from raftfs.backup.store import BackupDirectory
from raftfs.errors import CorruptData, NotFound


class BundleIndex:
    """Maps digests of small contents to their places: a temporary database, which stays in memory while it is small."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute("CREATE TABLE small (digest TEXT PRIMARY KEY, bundle TEXT, at INTEGER) WITHOUT ROWID")

    def add(self, chunks: Iterable[Chunk]) -> None:
        rows = ((chunk.digest, chunk.bundle, chunk.at) for chunk in chunks)
        self._db.executemany("INSERT OR IGNORE INTO small VALUES (?, ?, ?)", rows)

    def add_existing(self, chunks: Iterable[Chunk], is_there: Callable[[str], bool]) -> None:
        """Add the contents of a manifest whose bundles still exist. ``is_there`` is called once for each bundle, not
        for each content."""
        is_there = lru_cache(limits.BACKUP_BUNDLES_KNOWN_MAX)(is_there)
        self.add(chunk for chunk in chunks if is_there(chunk.bundle))

    def find(self, digest: str, length: int) -> Chunk | None:
        """Return a content with its place, or None if the index does not have it."""
        row = self._db.execute("SELECT bundle, at FROM small WHERE digest = ?", (digest,)).fetchone()
        return None if row is None else Chunk(digest, length, row[0], row[1])

    def close(self) -> None:
        self._db.close()


class BundleCatalog:
    """The small contents in a directory of backups, including those of an interrupted backup."""

    def __init__(self, target: BackupDirectory | None = None) -> None:
        self.revision = 0  # of the newest backup; 0 without one
        self._stack = ExitStack()
        self.index = self._stack.enter_context(closing(BundleIndex()))
        self._newest: tuple[BackupDirectory, str] | None = None  # the newest backup, until the index has all of it
        self._contents: Iterator[tuple[str, list[Chunk]]] = iter(())  # of the newest manifest, from _next on
        self._next: tuple[str, list[Chunk]] | None = None  # path and chunks that were read, and not yet compared
        self._matches: dict[str, Chunk] = {}  # wanted contents that the newest manifest has at the present paths
        if target is not None:
            try:
                with suppress(FileNotFoundError), target.unfinished.open("rb") as left:
                    self.index.add_existing(_find_undamaged(target, manifest.read_unfinished(left)), target.has_object)
                self._open(target)
            except BaseException:  # such as DataTooNew
                self.close()
                raise

    def _open(self, target: BackupDirectory) -> None:
        """Begin to read the newest manifest. A damaged one is ignored here, so that more data is fetched; ``verify``
        reports it."""
        names = target.names()
        if not names:
            return
        file = self._stack.enter_context(target.open_manifest(names[-1]))
        with suppress(CorruptData):
            if manifest.is_whole(file):
                reader = manifest.Reader(file, names[-1])
                self.revision, self._newest = reader.head.revision, (target, names[-1])
                self._has_bundle = lru_cache(limits.BACKUP_BUNDLES_KNOWN_MAX)(target.has_object)
                self._contents = reader.contents()
                self._next = next(self._contents, None)

    def read_up_to(self, path: str, wanted: Collection[str], *, more: bool) -> None:
        """Read the newest manifest up to this path, and note the contents that have one of the wanted digests.
        ``more``: further chunks of this file follow, so stop before it."""
        self._matches, end = {}, path_key(path)
        while self._next is not None and (key := path_key(self._next[0])) <= end and not (more and key == end):
            for chunk in self._next[1]:
                if chunk.digest in wanted and chunk.bundle and self._has_bundle(chunk.bundle):
                    self._matches[chunk.digest] = chunk
            self._next = next(self._contents, None)

    def find(self, digest: str, length: int) -> Chunk | None:
        """Return a content with its place, or None if the directory does not have it."""
        found = self._matches.get(digest) or self.index.find(digest, length)
        if found is None and self._newest is not None:
            (target, name), self._newest = self._newest, None
            with target.open_manifest(name) as file:
                self.index.add_existing(manifest.Reader(file, name).bundled(), self._has_bundle)
            found = self.index.find(digest, length)
        return found

    def close(self) -> None:
        self._stack.close()


def _find_undamaged(target: BackupDirectory, chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Iterate over the chunks that are really in their bundles. An unfinished manifest has no digest that would prove
    it."""
    bundle, data = "", b""
    for chunk in chunks:
        if chunk.bundle != bundle:
            bundle, data = chunk.bundle, b""
            with suppress(NotFound, CorruptData, OSError):
                data = target.read_object(bundle)
        if blake3(data[chunk.at : chunk.at + chunk.length]).hexdigest() == chunk.digest:
            yield chunk
