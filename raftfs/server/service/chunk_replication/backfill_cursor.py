"""Saves what backfill knows, so that a restart does not compare all chunk files with the state again.

A cursor is valid only for the data directory, the database file and the placement table for which it was saved, and
only for the slots whose directories no other program has changed (``DirectoryWatch``). An older cursor is as safe as
the newest, because a node itself takes away only chunks that are unreferenced, unassigned or in the quarantine.
"""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftfs.common.disk import fsync
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.server.chunks import DIGEST_BYTES, hash_chunk
from raftfs.server.chunks.directory_watch import DirectoryStamp, DirectoryWatch
from raftfs.server.service.chunk_replication.missing_chunks import SeqRange

CURSOR_FILE: Final = "backfill-cursor"

_log = logging.getLogger(__name__)


class BackfillCursor(msgspec.Struct, frozen=True):
    """Each assigned chunk with a number up to ``scanned_seq`` is stored, quarantined, listed or in the backlog."""

    directory_uuid: str  # changes with a recovery, after which chunk numbers may be used again
    table_number: int
    scanned_seq: int
    listed: list[bytes]
    backlog: list[SeqRange]


class _Record(msgspec.Struct, frozen=True):
    cursor: BackfillCursor
    database_inode: int  # changes when a state snapshot replaces the database, whose numbers may have been wrong
    directories: list[DirectoryStamp]


class LoadedCursor(NamedTuple):
    cursor: BackfillCursor
    changed_slots: set[int]  # the cursor says nothing about these


class CursorFile:
    """All methods block. The file consists of a digest and a ``_Record``, and is also the marker of ``watch``."""

    def __init__(self, data_dir: Path, watch: DirectoryWatch) -> None:
        self._path = data_dir / CURSOR_FILE
        self._database = data_dir / "state.db"
        self._watch = watch
        self._saved: _Record | None = None

    def __repr__(self) -> str:
        return f"<CursorFile {self._path}>"

    def load(self) -> LoadedCursor | None:
        """Return the cursor of an earlier process, or None if there is none that is intact and fits the database."""
        if not self._watch.is_enabled:
            return None
        try:
            marker_ns = self._path.stat().st_mtime_ns
            data = self._path.read_bytes()
            if hash_chunk(data[DIGEST_BYTES:]) != data[:DIGEST_BYTES]:
                return None
            record = msgspec.msgpack.decode(data[DIGEST_BYTES:], type=_Record)
            if record.database_inode != self._database.stat().st_ino:
                return None
        except (OSError, *UNDECODABLE):
            return None
        return LoadedCursor(record.cursor, self._watch.foreign_changes_before_start(record.directories, marker_ns))

    def start_marking(self) -> None:
        """Record the store's own changes from now on. This hides all earlier changes from the next process."""
        self._watch.marker = str(self._path)

    def save(self, cursor: BackfillCursor) -> None:
        if not self._watch.is_enabled:
            return
        try:
            record = _Record(cursor, self._database.stat().st_ino, self._watch.stamps())
            if record != self._saved:
                data = msgspec.msgpack.encode(record)
                fsync.write_durably(self._path, hash_chunk(data) + data)
                self._saved = record
        except OSError as error:
            _log.debug("cannot save the position of backfill: %s", error)
            self.delete()  # it may lack a chunk that the scrub has found missing
        self.start_marking()

    def delete(self) -> None:
        """Make the next process compare all files, unless ``save`` is called again."""
        self._saved = None
        if self._watch.is_enabled:
            with suppress(FileNotFoundError):
                self._path.unlink()
                fsync.sync_directory(self._path.parent)
