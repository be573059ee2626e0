"""The column ``below.changed_revision``: the last revision at which anything below a directory changed.

A change is recorded in all directories above it, so the precondition ``unchanged_since`` reads one row, whatever the
size of the tree and however little history is kept. A directory that is moved takes its value along; the revisions of
the names on its new path show that change.
"""

import sqlite3
from collections.abc import Iterable

from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.lifecycle_rows import find_arrival


def load_last_change(db: sqlite3.Connection, path: str) -> int:
    """Return the last revision at which an existing path got its entry, or that entry or one below it changed."""
    arrival = find_arrival(db, path)
    assert arrival is not None, "it exists"
    version = namespace.current_version(db, arrival.inode)
    row = db.execute("SELECT ifnull(changed_revision, 0) FROM below WHERE inode = ?", (arrival.inode,)).fetchone()
    changed_below = 0 if row is None else int(row[0])
    return max(arrival.revision, version.rev_from, changed_below)


def load_oldest_comparable_revision(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT changes_known_after FROM meta").fetchone()[0])


def start_subtree_changes(db: sqlite3.Connection, revision: int) -> None:
    """Call this when changes up to ``revision`` may be missing from the record: those of an earlier format, or those
    that were lost with the cluster whose place this one takes."""
    db.execute("UPDATE meta SET changes_known_after = ?", (revision,))


class SubtreeChanges:
    """Collects the changes of log entries, so that a hundred writes to one directory update its row once."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._revisions: dict[int, int] = {}  # by directory

    def record(self, directories: Iterable[int], revision: int) -> None:
        for directory in directories:
            self._revisions[directory] = revision

    def discard(self) -> None:
        self._revisions.clear()

    def flush(self) -> None:
        if not self._revisions:
            return
        self._db.executemany(
            "INSERT INTO below (inode, files, bytes, changed_revision) VALUES (?, 0, 0, ?)"
            " ON CONFLICT (inode) DO UPDATE SET changed_revision = excluded.changed_revision",
            self._revisions.items(),
        )
        self._revisions.clear()
