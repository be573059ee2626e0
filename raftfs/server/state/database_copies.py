"""Creates online copies of a state database, and verifies a copy before it replaces a database."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from raftfs.errors import CorruptData
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.packs import PACKS_SINCE, ContentDamaged, Packs, without_bytes
from raftfs.server.state.storage.page_checksums import PAGE_BYTES, PageSums, read_log
from raftfs.server.state.storage.schema import (
    SQLITE_ERRORS,
    Applied,
    find_damage,
    open_reader,
    refers_to_lost,
    translate,
)


def copy_database(source: Path, target: Path) -> bool:
    """Copy the database into the new file ``target`` without an fsync. Blocks only the calling thread.

    The copy needs no packs, because its rows hold all bytes. Return False if some contents are corrupt: the copy marks
    them as missing, and its recipient fetches them separately. Raises StorageFull, CorruptData.
    """
    with closing(open_reader(source)) as db, closing(open_reader(source)) as before:
        try:
            # This open transaction prevents the deletion of the packs that the copy initially references.
            before.execute("BEGIN")
            before.execute("SELECT 1 FROM meta").fetchone()
            db.execute("VACUUM INTO ?", (str(target),))
            return _fill_in(target, before.packs)
        except SQLITE_ERRORS as error:
            raise translate(source, error) from error


def copied_bytes(source: Path) -> int:
    """Return an upper bound on the size of a copy of the database."""
    return source.stat().st_size + sum(path.stat().st_size for path in Packs(source).folder.glob("*.pack"))


def estimate_copy(source: Path) -> int:
    """Estimate the size of a copy of the database, which has no free pages or dead pack bytes."""
    with closing(open_reader(source)) as db:
        try:
            query = "SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count"
            size: int = db.execute(query).fetchone()[0] * PAGE_BYTES
            if db.execute("PRAGMA user_version").fetchone()[0] >= PACKS_SINCE:
                size += db.execute("SELECT COALESCE(sum(live), 0) FROM pack").fetchone()[0]
        except SQLITE_ERRORS as error:
            raise translate(source, error) from error
    return size


def _fill_in(copy: Path, packs: Packs) -> bool:
    """Replace the pack locations in a copied database with the bytes. Return False if some contents are corrupt."""
    is_complete = True
    with closing(sqlite3.connect(copy, isolation_level=None)) as db:
        if db.execute("PRAGMA user_version").fetchone()[0] < PACKS_SINCE:
            return True
        for pragma in ("journal_mode = OFF", "synchronous = OFF"):  # a failed copy is deleted anyway
            db.execute(f"PRAGMA {pragma}")
        db.execute("BEGIN")
        layout = db.execute("SELECT sql FROM sqlite_master WHERE name = 'content'").fetchone()[0]
        db.execute("ALTER TABLE content RENAME TO placed")
        db.execute(layout)

        def filled() -> Iterator[tuple[int, bytes | int]]:
            nonlocal is_complete
            for content, stored in db.execute("SELECT id, data FROM placed ORDER BY id"):
                try:
                    yield content, packs.read(content, stored)
                except ContentDamaged:
                    is_complete = False
                    yield content, without_bytes(stored)

        db.executemany("INSERT INTO content VALUES (?, ?)", filled())
        db.execute("DROP TABLE placed")
        db.execute("DELETE FROM pack")
        db.execute("COMMIT")
    return is_complete


def check_copy(path: Path, check: str = "quick_check") -> Applied:
    """Verify a copy with the SQLite pragma named by ``check`` (blocking), and return its applied position. Raises
    CorruptData, DataTooNew or DataTooOld if the copy is unusable."""
    db = open_reader(path)
    try:
        found = find_damage(db, check)
    except SQLITE_ERRORS as error:
        raise translate(path, error) from error
    finally:
        db.close()
    if found is not None:
        raise CorruptData(f"{path}: {found}")
    reader = Reader(path)
    try:
        return reader.applied()
    finally:
        reader.close()


def check_state(path: Path) -> Applied | None:
    """Verify a database that is not in use (blocking, read-only), except its packs, and return its applied position.

    Return None if the database file is intact but its WAL is truncated or references lost pack bytes: only the next
    start can repair that and find the position. Raises CorruptData (with file and offset), DataTooNew or DataTooOld.
    """
    sums = PageSums(path)
    if sums.path.exists() and not sums.is_empty():
        db = open_reader(path)
        try:
            db.execute("BEGIN")
            seen = read_log(path)
        except SQLITE_ERRORS as error:
            raise translate(path, error) from error
        finally:
            db.close()
        if not sums.check(seen):
            return None
    if refers_to_lost(path):
        return None
    return check_copy(path, "integrity_check")
