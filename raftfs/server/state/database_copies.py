"""Creates online copies of a state database, and verifies a copy before it replaces a database."""

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability
from raftfs.common.disk.read_errors import find_unreadable_block
from raftfs.common.disk.write_pacing import WriteBehind
from raftfs.compatibility.formats import Since
from raftfs.errors import CorruptData
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.packs import CorruptContent, PackReader, missing_content_location
from raftfs.server.state.storage.page_checksums import (
    FRAME_BYTES,
    PAGE_BYTES,
    WAL_HEADER_BYTES,
    PageChecksums,
    WalState,
    read_wal_state,
    remove_unreadable_wal_index,
    sidecar_path,
)
from raftfs.server.state.storage.schema import (
    SQLITE_ERRORS,
    AppliedLogPosition,
    find_corruption,
    open_reader,
    translate_error_or_abort,
    wal_references_lost_bytes,
)

_STEPS_PER_CHECK: Final = 20_000  # of SQLite's virtual machine: a few thousand rows. Each check waits for the GIL.
_CONTENT_BYTES_PER_CHECK: Final = 256 * 1024


class _CopyPace:
    """Writes the growing copy back at the disk's pace. The kernel would queue all of it ahead of the log."""

    def __init__(self, path: Path, clock: Callable[[], float]) -> None:
        self._path = path
        self._size = 0
        self._write_behind = WriteBehind(self._write_back, clock)

    def check(self) -> None:
        with suppress(OSError):  # the copy is never synced, and is verified instead
            size = os.stat(self._path).st_size
            self._write_behind.add(size - self._size)
            self._size = size

    def _write_back(self) -> None:
        with self._path.open("rb") as file:  # closing it drops SQLite's locks, but the copy has no other user
            portability.write_back(file.fileno())


def copy_database(source: Path, target: Path, clock: Callable[[], float] = lambda: 0.0) -> bool:
    """Copy the database, including the contents of its pack files, into the new file ``target``, without an fsync.

    Return False if some contents are corrupt: the copy marks them as missing, and its recipient fetches them
    separately. Blocks only the calling thread. ``clock`` measures the disk's speed. Raises StorageFull, CorruptData.
    """
    with closing(open_reader(source)) as db, closing(open_reader(source)) as before:
        try:
            # This open transaction prevents the deletion of the packs that the copy initially references.
            before.execute("BEGIN")
            before.execute("SELECT 1 FROM meta").fetchone()
            pace = _CopyPace(target, clock)
            db.set_progress_handler(pace.check, _STEPS_PER_CHECK)
            db.execute("VACUUM INTO ?", (str(target),))
            return _inline_packed_contents(target, before.packs, pace)
        except SQLITE_ERRORS as error:
            raise translate_error_or_abort(source, error) from error


def copy_size_upper_bound(source: Path) -> int:
    return source.stat().st_size + sum(path.stat().st_size for path in PackReader(source).directory.glob("*.pack"))


def estimate_copy_size(source: Path) -> int:
    """Estimate the size of a copy of the database, which has no free pages or dead pack bytes."""
    with closing(open_reader(source)) as db:
        try:
            query = "SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count"
            size: int = db.execute(query).fetchone()[0] * PAGE_BYTES
            if active_format(db) >= Since.PACKS:
                size += db.execute("SELECT COALESCE(sum(live), 0) FROM pack").fetchone()[0]
        except SQLITE_ERRORS as error:
            raise translate_error_or_abort(source, error) from error
    return size


def _inline_packed_contents(copy: Path, packs: PackReader, pace: _CopyPace) -> bool:
    """Replace the pack locations in a copied database with the bytes. Return False if some contents are corrupt."""
    is_complete = True
    with closing(sqlite3.connect(copy, isolation_level=None)) as db:
        if active_format(db) < Since.PACKS:
            return True
        for pragma in ("journal_mode = OFF", "synchronous = OFF"):  # a failed copy is deleted anyway
            db.execute(f"PRAGMA {pragma}")
        db.execute("BEGIN")
        layout = db.execute("SELECT sql FROM sqlite_master WHERE name = 'content'").fetchone()[0]
        db.execute("ALTER TABLE content RENAME TO placed")
        db.execute(layout)

        def inlined_rows() -> Iterator[tuple[int, bytes | int]]:
            nonlocal is_complete
            unchecked_bytes = 0
            for content, stored in db.execute("SELECT id, data FROM placed ORDER BY id"):
                try:
                    data = packs.read(content, stored)
                except CorruptContent:
                    is_complete = False
                    yield content, missing_content_location(stored)
                    continue
                yield content, data
                unchecked_bytes += len(data)
                if unchecked_bytes >= _CONTENT_BYTES_PER_CHECK:
                    unchecked_bytes = 0
                    pace.check()

        db.executemany("INSERT INTO content VALUES (?, ?)", inlined_rows())
        db.execute("DROP TABLE placed")
        db.execute("DELETE FROM pack")
        db.execute("COMMIT")
    return is_complete


def verify_database_copy(path: Path, check: str = "quick_check") -> AppliedLogPosition:
    """Verify a copy with the SQLite pragma named by ``check`` (blocking), and return its applied position. Raises
    CorruptData, DataTooNew or DataTooOld if the copy is unusable."""
    db = open_reader(path)
    try:
        found = find_corruption(db, check)
    except SQLITE_ERRORS as error:
        raise translate_error_or_abort(path, error) from error
    finally:
        db.close()
    if found is not None:
        raise CorruptData(f"{path}: {found}")
    reader = Reader(path)
    try:
        return reader.applied_position()
    finally:
        reader.close()


def verify_offline_database(path: Path) -> AppliedLogPosition | None:
    """Verify a database that is not in use (blocking, read-only), except its packs, and return its applied position.

    Return None if the database file is intact but its WAL is truncated, unreadable or references lost pack bytes: only
    the next start can repair that and find the position. Raises CorruptData (with file and offset), DataTooNew or
    DataTooOld.
    """
    sums = PageChecksums(path)
    remove_unreadable_wal_index(path)
    if (readable_bytes := find_unreadable_block(sidecar_path(path, "-wal"))) is not None:
        if sums.path.exists():
            sums.verify_offline(WalState(b"", max(readable_bytes - WAL_HEADER_BYTES, 0) // FRAME_BYTES))
        return None
    if sums.path.exists() and not sums.has_no_checkpointed_pages():
        db = open_reader(path)
        try:
            db.execute("BEGIN")
            wal = read_wal_state(path)
        except SQLITE_ERRORS as error:
            raise translate_error_or_abort(path, error) from error
        finally:
            db.close()
        if not sums.verify_offline(wal):
            return None
    if wal_references_lost_bytes(path):
        return None
    return verify_database_copy(path, "integrity_check")
