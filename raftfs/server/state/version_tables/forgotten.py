"""The ``forgotten`` table: versions and deletions that are hidden from the history of a path.

The row of a forgotten version often has to stay for a while: a client may be reading it, a snapshot includes it, or
another path had the same file. A deletion has no row of its own, but is implied by the preceding version, which may
stay. So this table lists, by path and revision, what the history must omit. ``inode`` is set if the version's row must
be deleted as soon as it is no longer needed, and 0 otherwise.
"""

import sqlite3
from typing import Final, NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format

INVARIANTS: Final = {
    "A row hides only the past: from its revision up to, at most, the next revision.": """
        SELECT path, revision FROM forgotten WHERE until NOT BETWEEN revision AND (SELECT revision + 1 FROM meta)""",
    "A row that names an inode for deletion never names a row of `version`.": """
        SELECT path, revision FROM forgotten f JOIN version v ON v.inode = f.inode AND v.rev_from = f.revision""",
    "A reinstated version has both `back` and `since`, and did not return before its position.": """
        SELECT path, revision FROM forgotten WHERE (back = 0) != (since = 0) OR back < since""",
}


def has_forgotten_rows(db: sqlite3.Connection) -> bool:
    if active_format(db) < Since.FORGETTING:
        return False
    return bool(db.execute("SELECT EXISTS (SELECT 1 FROM forgotten)").fetchone()[0])


class HiddenHistoryEntry(NamedTuple):
    """A version or deletion that is hidden from a path's history up to the revision ``until``. If the version became
    current again because later ones were forgotten, ``reinstated_at`` is the revision at which it did, and ``since`` is
    the revision at which it originally appeared at the path. Otherwise both are 0."""

    until: int
    reinstated_at: int
    since: int


def has_forgotten_entries(db: sqlite3.Connection, path: str) -> bool:
    return db.execute("SELECT 1 FROM forgotten WHERE path = ? LIMIT 1", (path,)).fetchone() is not None


def find_forgotten_entry(db: sqlite3.Connection, path: str, revision: int) -> HiddenHistoryEntry | None:
    """Return what the history of a path hides of the version or deletion with this revision, if anything."""
    query = "SELECT max(until), max(back), max(since) FROM forgotten WHERE path = ? AND revision = ? GROUP BY revision"
    row = db.execute(query, (path, revision)).fetchone()
    return None if row is None else HiddenHistoryEntry(*row)


def find_last_reinstatement(db: sqlite3.Connection, path: str, before: int) -> int:
    """Return the last revision at which a version with a position below ``before`` became current again, or 0."""
    query = "SELECT coalesce(max(back), 0) FROM forgotten WHERE path = ? AND revision < ?"
    return int(db.execute(query, (path, before)).fetchone()[0])


def add_forgotten_version(
    db: sqlite3.Connection,
    path: str,
    revision: int,
    until: int,
    *,
    inode: int = 0,
    reinstated_at: int = 0,
    since: int = 0,
) -> None:
    db.execute(
        "INSERT INTO forgotten VALUES (:path, :revision, :inode, :until, :back, :since)"
        " ON CONFLICT (path, revision, inode) DO UPDATE"
        " SET until = max(until, :until), back = max(back, :back), since = max(since, :since)",
        {"path": path, "revision": revision, "inode": inode, "until": until, "back": reinstated_at, "since": since},
    )


def pop_pending_deletion(db: sqlite3.Connection, inode: int, revision: int) -> bool:
    """Delete the ``forgotten`` row that marks a version for deletion. Return True if there was one."""
    return db.execute("DELETE FROM forgotten WHERE inode = ? AND revision = ?", (inode, revision)).rowcount > 0


_OBSOLETE_SQL: Final = (
    "until <= (SELECT min(oldest, COALESCE((SELECT min(revision) FROM snapshot), oldest)) FROM pruning)"
)


def has_obsolete_forgotten_rows(db: sqlite3.Connection) -> bool:
    """Return True if the table has rows for versions that no retained revision or snapshot includes any more."""
    return bool(db.execute(f"SELECT EXISTS (SELECT 1 FROM forgotten WHERE {_OBSOLETE_SQL})").fetchone()[0])


def delete_obsolete_forgotten_rows(db: sqlite3.Connection, limit: int) -> int:
    """Delete up to ``limit`` rows that ``has_obsolete_forgotten_rows`` would find, and return the number deleted."""
    return db.execute(
        "DELETE FROM forgotten WHERE (path, revision, inode) IN"
        f" (SELECT path, revision, inode FROM forgotten WHERE {_OBSOLETE_SQL} ORDER BY until LIMIT ?)",
        (limit,),
    ).rowcount
