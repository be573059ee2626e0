"""Deduplication of small chunks: finds the chunks that a backup directory already stores in bundles.

The manifest and the tree are both sorted by path, so chunks that are still at the same path are found by reading the
newest manifest in step with the tree. Only after the first miss are all bundled chunks of that backup indexed.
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
    """Maps the digests of small chunks to their bundles and offsets, in a temporary database that spills to disk."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute("CREATE TABLE small (digest TEXT PRIMARY KEY, bundle TEXT, at INTEGER) WITHOUT ROWID")

    def add(self, chunks: Iterable[Chunk]) -> None:
        rows = ((chunk.digest, chunk.bundle, chunk.at) for chunk in chunks)
        self._db.executemany("INSERT OR IGNORE INTO small VALUES (?, ?, ?)", rows)

    def add_existing(self, chunks: Iterable[Chunk], is_there: Callable[[str], bool]) -> None:
        """Add the chunks whose bundles still exist, calling ``exists`` once per bundle instead of once per chunk."""
        is_there = lru_cache(limits.BACKUP_BUNDLES_KNOWN_MAX)(is_there)
        self.add(chunk for chunk in chunks if is_there(chunk.bundle))

    def find(self, digest: str, length: int) -> Chunk | None:
        row = self._db.execute("SELECT bundle, at FROM small WHERE digest = ?", (digest,)).fetchone()
        return None if row is None else Chunk(digest, length, row[0], row[1])

    def close(self) -> None:
        self._db.close()


class BundleCatalog:
    """Locates the small chunks already stored in a backup directory, including those of an interrupted backup."""

    def __init__(self, target: BackupDirectory | None = None) -> None:
        self.revision = 0  # of the newest backup; 0 without one
        self._stack = ExitStack()
        self.index = self._stack.enter_context(closing(BundleIndex()))
        self._newest: tuple[BackupDirectory, str] | None = None  # the newest backup, until it is fully indexed
        self._contents: Iterator[tuple[str, list[Chunk]]] = iter(())  # the rest of the newest manifest
        self._next: tuple[str, list[Chunk]] | None = None  # the file that was read but not yet compared
        self._matches: dict[str, Chunk] = {}  # needed chunks that the newest manifest lists at the current paths
        if target is not None:
            try:
                with suppress(FileNotFoundError), target.unfinished.open("rb") as left:
                    self.index.add_existing(_find_undamaged(target, manifest.read_unfinished(left)), target.has_object)
                self._open(target)
            except BaseException:  # such as DataTooNew
                self.close()
                raise

    def _open(self, target: BackupDirectory) -> None:
        """Open the newest manifest. A corrupt one is ignored, which only costs downloads; ``verify`` reports it."""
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
        """Remember the chunks in ``digests`` that the newest manifest lists up to ``path``. With ``more``, further
        chunks of that file follow, so stop before it."""
        self._matches, end = {}, path_key(path)
        while self._next is not None and (key := path_key(self._next[0])) <= end and not (more and key == end):
            for chunk in self._next[1]:
                if chunk.digest in wanted and chunk.bundle and self._has_bundle(chunk.bundle):
                    self._matches[chunk.digest] = chunk
            self._next = next(self._contents, None)

    def find(self, digest: str, length: int) -> Chunk | None:
        """Return a chunk with its bundle and offset, or None if the backup directory does not have it."""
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
    """Yield the chunks whose data is really in their bundles. An unfinished manifest has no digest to prove that."""
    bundle, data = "", b""
    for chunk in chunks:
        if chunk.bundle != bundle:
            bundle, data = chunk.bundle, b""
            with suppress(NotFound, CorruptData, OSError):
                data = target.read_object(bundle)
        if blake3(data[chunk.at : chunk.at + chunk.length]).hexdigest() == chunk.digest:
            yield chunk
