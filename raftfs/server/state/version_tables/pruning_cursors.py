"""The two cursors with which pruning scans the past rows, in the order of the revisions at which the rows ended.

Any number of rows can end at one revision, such as all files of a deleted directory that a snapshot includes. From
format 6 on, a cursor can therefore stop within a revision. Its names come first, then its versions, each by their key.
"""

import heapq
import sqlite3
from itertools import zip_longest
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX

_NAMES: Final = "SELECT rev_from, rev_to, ended_ms, inode, NULL, parent, name, gone FROM dirent_past"
_VERSIONS: Final = "SELECT rev_from, rev_to, ended_ms, inode, content, NULL, NULL, 0 FROM version_past"
_NAMES_AFTER: Final = (
    f"{_NAMES} WHERE (rev_to, parent, name, rev_from) > (?, ?, ?, ?) ORDER BY rev_to, parent, name, rev_from LIMIT ?"
)
_VERSIONS_AFTER: Final = (
    f"{_VERSIONS} WHERE (rev_to, inode, rev_from) > (?, ?, ?) ORDER BY rev_to, inode, rev_from LIMIT ?"
)
_ROWS_OF_REVISIONS: Final = (
    f"{_NAMES} WHERE rev_to > :after AND rev_to <= :until UNION ALL"
    f" {_VERSIONS} WHERE rev_to > :after AND rev_to <= :until ORDER BY rev_to LIMIT :limit"
)


class RowKey(NamedTuple):
    """The primary key of a past row. For a name, ``inode`` is its directory. For a version, ``name`` is None."""

    inode: int
    name: str | None
    rev_from: int


class PastRow(NamedTuple):
    """A row of ``dirent_past`` if ``name`` is set, otherwise of ``version_past``; see ``schema`` for the fields."""

    rev_from: int
    rev_to: int
    ended_ms: int
    inode: int
    content: int | None
    parent: int | None
    name: str | None
    gone: int

    @property
    def key(self) -> RowKey:
        return RowKey(self.inode if self.parent is None else self.parent, self.name, self.rev_from)


class PruningCursor(NamedTuple):
    """All rows that ended up to ``revision`` were scanned, and those of the next revision up to ``row``, if set."""

    revision: int
    row: RowKey | None = None


def load_cursors(db: sqlite3.Connection) -> tuple[PruningCursor, PruningCursor]:
    """Return the cursors of pruning by age and by count."""
    rows = "age_row, count_row" if _stops_within_revisions(db) else "NULL, NULL"
    by_age, by_count, age_row, count_row = db.execute(f"SELECT by_age, by_number, {rows} FROM pruning").fetchone()
    return PruningCursor(by_age, _decode(age_row)), PruningCursor(by_count, _decode(count_row))


def store_cursors(db: sqlite3.Connection, by_age: PruningCursor, by_count: PruningCursor) -> None:
    db.execute("UPDATE pruning SET by_age = ?, by_number = ?", (by_age.revision, by_count.revision))
    if _stops_within_revisions(db):
        db.execute("UPDATE pruning SET age_row = ?, count_row = ?", (_encode(by_age.row), _encode(by_count.row)))


def rescan_after(db: sqlite3.Connection, revision: int, *, only_by_count: bool = False) -> None:
    """Make pruning scan all rows that ended after ``revision`` again."""
    by_age, by_count = load_cursors(db)
    if by_age.revision >= revision and not only_by_count:
        by_age = PruningCursor(revision)
    if by_count.revision >= revision:
        by_count = PruningCursor(revision)
    store_cursors(db, by_age, by_count)


def restart_revision(db: sqlite3.Connection, revision: int) -> None:
    """Call this after adding or marking a row that ended at an earlier ``revision``. A cursor within that revision may
    have passed the row, so it returns to the start of the revision."""
    cursors = load_cursors(db)
    by_age, by_count = (PruningCursor(one.revision) if one.revision + 1 == revision else one for one in cursors)
    if (by_age, by_count) != cursors:
        store_cursors(db, by_age, by_count)


def read_rows_after(db: sqlite3.Connection, cursor: PruningCursor, limit: int) -> list[tuple[PastRow, PruningCursor]]:
    """Return the next ``limit`` rows, each with the cursor that follows it. Before format 6, also return the remaining
    rows of the last revision."""
    if not _stops_within_revisions(db):
        return [(row, PruningCursor(row.rev_to)) for row in _read_whole_revisions(db, cursor.revision, limit)]
    rows = _read_rows(db, cursor, limit + 1)
    found = []
    for row, following in zip_longest(rows[:limit], rows[1 : limit + 1]):
        if following is not None and following.rev_to == row.rev_to:
            found.append((row, PruningCursor(row.rev_to - 1, row.key)))
        else:
            found.append((row, PruningCursor(row.rev_to)))
    return found


def find_next_row(db: sqlite3.Connection, cursor: PruningCursor) -> PastRow | None:
    return next(iter(_read_rows(db, cursor, 1)), None)


def _read_rows(db: sqlite3.Connection, cursor: PruningCursor, limit: int) -> list[PastRow]:
    revision = cursor.revision + 1
    last = cursor.row or RowKey(0, "", 0)  # no directory has this inode
    if last.name is None:
        last_name = (revision + 1, 0, "", 0)
        last_version = (revision, last.inode, last.rev_from)
    else:
        last_name = (revision, last.inode, last.name, last.rev_from)
        last_version = (revision, 0, 0)
    names = map(PastRow._make, db.execute(_NAMES_AFTER, (*last_name, limit)).fetchall())
    versions = map(PastRow._make, db.execute(_VERSIONS_AFTER, (*last_version, limit)).fetchall())
    return list(heapq.merge(names, versions, key=attrgetter("rev_to")))[:limit]  # on a tie, names come first


def _read_whole_revisions(db: sqlite3.Connection, after: int, limit: int) -> list[PastRow]:
    def read(after: int, until: int, limit: int) -> list[PastRow]:
        rows = db.execute(_ROWS_OF_REVISIONS, {"after": after, "until": until, "limit": limit})
        return list(map(PastRow._make, rows))

    rows = read(after, INTEGER_MAX, limit)
    if len(rows) < limit:
        return rows
    last = rows[-1].rev_to
    return [row for row in rows if row.rev_to < last] + read(last - 1, last, -1)


def _stops_within_revisions(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.BOUNDED_STEPS


def _encode(row: RowKey | None) -> bytes | None:
    return None if row is None else msgspec.msgpack.encode(row)


def _decode(data: bytes | None) -> RowKey | None:
    return None if data is None else msgspec.msgpack.decode(data, type=RowKey)
