"""Deduplication of small chunks: finds the chunks that a backup directory already stores in bundles.

No index is stored. A full comparison indexes the whole previous backup, and an incremental backup only the paths that
have changed or were copied.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final

from blake3 import blake3

from raftfs.common.disk.private_files import open_private
from raftfs.copying.backup.archive import manifest
from raftfs.copying.backup.archive.manifest import BackupChunk, BodyLine, ChunksLine, ManifestReader
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.errors import CorruptData, NotFound

BACKUP_BUNDLES_KNOWN_MAX: Final = 10_000  # objects that a backup remembers as present

_CACHE_KIB: Final = 16 * 1024


class BundledChunkCatalog:
    """Maps the digests of small chunks to their bundles and offsets, in a temporary database that spills to disk. It
    starts with the chunks of an interrupted backup. Methods block."""

    def __init__(self, target: BackupDirectory | None = None) -> None:
        self._target = target
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
        self._db.execute("CREATE TABLE small (digest BLOB PRIMARY KEY, bundle BLOB, at INTEGER) WITHOUT ROWID")
        if target is None:
            return
        self._has_bundle = lru_cache(BACKUP_BUNDLES_KNOWN_MAX)(target.has_object)
        for path in (target.bundle_journal, target.unfinished_manifest):  # earlier releases wrote no journal
            with suppress(FileNotFoundError), path.open("rb") as file:
                self._add(_chunks_intact_in_bundles(target, manifest.chunks_in_unfinished_file(file)))

    def add_new_bundle(self, chunks: list[BackupChunk]) -> None:
        """Also list the chunks in the journal, so that the next backup finds them if this one is interrupted."""
        self._add(chunks)
        if self._target is not None:
            with open_private(self._target.bundle_journal, "ab") as file:
                # The first newline ends a line that an earlier backup may have left incomplete.
                file.write(b"\n" + b"".join(map(manifest.encode_line, manifest.split_long_line(ChunksLine(chunks)))))

    def add_lines(self, lines: Iterable[BodyLine]) -> None:
        """Add the chunks of verified lines of an earlier backup, if their bundles still exist."""
        chunks = (chunk for line in lines for chunk in manifest.chunks_of(line))
        self._add(chunk for chunk in chunks if chunk.bundle and self._has_bundle(chunk.bundle))

    def add_backup(self, name: str) -> bool:
        """Add all chunks of a backup. Return False if it is corrupt, which only costs downloads."""
        assert self._target is not None
        try:
            with self._target.open_manifest(name) as file:
                for _ in ManifestReader(file, name).outline():  # only the trailer proves that the lines are intact
                    pass
                file.seek(0)
                self.add_lines(manifest.expand_segments(self._target.read_object, ManifestReader(file, name).outline()))
        except CorruptData:
            return False
        return True

    def _add(self, chunks: Iterable[BackupChunk]) -> None:
        rows = ((bytes.fromhex(chunk.digest), bytes.fromhex(chunk.bundle), chunk.offset) for chunk in chunks)
        self._db.executemany("INSERT OR IGNORE INTO small VALUES (?, ?, ?)", rows)

    def find(self, digest: str, length: int) -> BackupChunk | None:
        """Return a chunk with its bundle and offset, or None if it is not known to be in the backup directory."""
        row = self._db.execute("SELECT bundle, at FROM small WHERE digest = ?", (bytes.fromhex(digest),)).fetchone()
        if row is None:
            return None
        bundle, offset = row
        return BackupChunk(digest, length, bundle.hex(), offset)

    def close(self) -> None:
        self._db.close()


def _chunks_intact_in_bundles(target: BackupDirectory, chunks: Iterable[BackupChunk]) -> Iterator[BackupChunk]:
    """Yield the chunks whose bundled data matches their digest; an unfinished file does not guarantee that."""
    bundle, data = "", b""
    for chunk in chunks:
        if chunk.bundle != bundle:
            bundle, data = chunk.bundle, b""
            with suppress(NotFound, CorruptData, OSError):
                data = target.read_object(bundle) if manifest.is_digest(bundle) else b""
        if data and blake3(data[chunk.offset : chunk.offset + chunk.length]).hexdigest() == chunk.digest:
            yield chunk
