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
from raftfs.backup.manifest import BackupChunk, path_sort_key
from raftfs.backup.store import BackupDirectory
from raftfs.errors import CorruptData, NotFound


class BundledChunkIndex:
    """Maps the digests of small chunks to their bundles and offsets, in a temporary database that spills to disk."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute("CREATE TABLE small (digest TEXT PRIMARY KEY, bundle TEXT, at INTEGER) WITHOUT ROWID")

    def add(self, chunks: Iterable[BackupChunk]) -> None:
        rows = ((chunk.digest, chunk.bundle, chunk.offset) for chunk in chunks)
        self._db.executemany("INSERT OR IGNORE INTO small VALUES (?, ?, ?)", rows)

    def add_if_bundle_exists(self, chunks: Iterable[BackupChunk], exists: Callable[[str], bool]) -> None:
        """Add the chunks whose bundles still exist, calling ``exists`` once per bundle instead of once per chunk."""
        exists = lru_cache(limits.BACKUP_BUNDLES_KNOWN_MAX)(exists)
        self.add(chunk for chunk in chunks if exists(chunk.bundle))

    def find(self, digest: str, length: int) -> BackupChunk | None:
        row = self._db.execute("SELECT bundle, at FROM small WHERE digest = ?", (digest,)).fetchone()
        return None if row is None else BackupChunk(digest, length, row[0], row[1])

    def close(self) -> None:
        self._db.close()


class BundledChunkCatalog:
    """Locates the small chunks already stored in a backup directory, including those of an interrupted backup."""

    def __init__(self, target: BackupDirectory | None = None) -> None:
        self.revision = 0  # of the newest backup; 0 without one
        self._stack = ExitStack()
        self.index = self._stack.enter_context(closing(BundledChunkIndex()))
        self._unindexed: tuple[BackupDirectory, str] | None = None  # the newest backup, until it is fully indexed
        self._remaining: Iterator[tuple[str, list[BackupChunk]]] = iter(())  # the rest of the newest manifest
        self._lookahead: tuple[str, list[BackupChunk]] | None = None  # the file that was read but not yet compared
        self._matches: dict[str, BackupChunk] = {}  # needed chunks that the newest manifest lists at the current paths
        if target is not None:
            try:
                with suppress(FileNotFoundError), target.unfinished_manifest.open("rb") as file:
                    self.index.add_if_bundle_exists(
                        _chunks_intact_in_bundles(target, manifest.chunks_in_unfinished_manifest(file)),
                        target.has_object,
                    )
                self._open_newest_manifest(target)
            except BaseException:  # such as DataTooNew
                self.close()
                raise

    def _open_newest_manifest(self, target: BackupDirectory) -> None:
        """Open the newest manifest. A corrupt one is ignored, which only costs downloads; ``verify`` reports it."""
        names = target.names()
        if not names:
            return
        file = self._stack.enter_context(target.open_manifest(names[-1]))
        with suppress(CorruptData):
            if manifest.matches_trailer_digest(file):
                reader = manifest.ManifestReader(file, names[-1])
                self.revision, self._unindexed = reader.header.revision, (target, names[-1])
                self._has_bundle = lru_cache(limits.BACKUP_BUNDLES_KNOWN_MAX)(target.has_object)
                self._remaining = reader.iter_file_chunk_lists()
                self._lookahead = next(self._remaining, None)

    def scan_manifest_up_to(self, path: str, digests: Collection[str], *, more: bool) -> None:
        """Read the newest manifest up to ``path``, and remember which bundles hold the chunks in ``digests``. Pass
        ``more`` if the next call brings further chunks of the file at ``path``; reading then stops before that file."""
        self._matches, end = {}, path_sort_key(path)
        while (
            self._lookahead is not None
            and (key := path_sort_key(self._lookahead[0])) <= end
            and not (more and key == end)
        ):
            for chunk in self._lookahead[1]:
                if chunk.digest in digests and chunk.bundle and self._has_bundle(chunk.bundle):
                    self._matches[chunk.digest] = chunk
            self._lookahead = next(self._remaining, None)

    def find(self, digest: str, length: int) -> BackupChunk | None:
        """Return a chunk with its bundle and offset, or None if the backup directory does not have it."""
        found = self._matches.get(digest) or self.index.find(digest, length)
        if found is None and self._unindexed is not None:
            (target, name), self._unindexed = self._unindexed, None
            with target.open_manifest(name) as file:
                self.index.add_if_bundle_exists(manifest.ManifestReader(file, name).bundled_chunks(), self._has_bundle)
            found = self.index.find(digest, length)
        return found

    def close(self) -> None:
        self._stack.close()


def _chunks_intact_in_bundles(target: BackupDirectory, chunks: Iterable[BackupChunk]) -> Iterator[BackupChunk]:
    """Yield the chunks whose bundled data matches their digest; an unfinished manifest does not guarantee that."""
    bundle, data = "", b""
    for chunk in chunks:
        if chunk.bundle != bundle:
            bundle, data = chunk.bundle, b""
            with suppress(NotFound, CorruptData, OSError):
                data = target.read_object(bundle)
        if blake3(data[chunk.offset : chunk.offset + chunk.length]).hexdigest() == chunk.digest:
            yield chunk
