"""The last change of each directory's names: when an entry was added, removed or renamed in it.

It is stored in the directory's row of ``below``, which such a change updates anyway. It has no history, and creates no
version of the directory.
"""

import sqlite3
from collections.abc import Iterable

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Stat
from raftfs.server.state.storage.schema import StateMeta


def names_changed_ms(db: sqlite3.Connection, inode: int, after: int) -> int:
    """Return the time of a directory's last change of names, or 0 unless it came after the revision ``after``."""
    row = db.execute("SELECT names_ms FROM below WHERE inode = ? AND names_revision > ?", (inode, after)).fetchone()
    return 0 if row is None else int(row[0])


def names_revision(db: sqlite3.Connection, inode: int) -> int:
    """Return the revision of a directory's last change of names, or 0 if there was none since format 6."""
    row = db.execute("SELECT ifnull(names_revision, 0) FROM below WHERE inode = ?", (inode,)).fetchone()
    return 0 if row is None else int(row[0])


def with_names_changed(db: sqlite3.Connection, stat: Stat) -> Stat:
    """Fill in ``names_changed_ms`` if ``stat`` is the current version of a directory. Requires format 6."""
    if not stat.is_directory:
        return stat
    return msgspec.structs.replace(stat, names_changed_ms=names_changed_ms(db, stat.inode, stat.revision))


def with_names_changed_until(db: sqlite3.Connection, stat: Stat, revision: int) -> Stat:
    """Like ``with_names_changed``, for a directory as of a revision. The time is unknown if the names changed later."""
    query = "SELECT names_ms FROM below WHERE inode = ? AND names_revision > ? AND names_revision <= ?"
    row = db.execute(query, (stat.inode, stat.revision, revision)).fetchone()
    return stat if row is None else msgspec.structs.replace(stat, names_changed_ms=row[0])


def store_names_changed(db: sqlite3.Connection, changes: Iterable[tuple[int, int, int]]) -> None:
    """Store the inode of each directory with the revision and the time of its last change of names."""
    db.executemany(
        "INSERT INTO below (inode, files, bytes, names_revision, names_ms) VALUES (?, 0, 0, ?, ?)"
        " ON CONFLICT (inode) DO UPDATE SET names_revision = excluded.names_revision, names_ms = excluded.names_ms",
        changes,
    )


class DirectoryTimes:
    """Collects the changes of log entries, so that a hundred new files in one directory update its row once."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta
        self._changes: dict[int, tuple[int, int]] = {}  # directory → (revision, time)

    def record_change(self, directory: int, time_ms: int | None = None) -> None:
        """Record a change at the current revision. ``time_ms``: when it happened in another cluster."""
        if self._meta.format >= Since.DIRECTORY_TIMES:
            self._changes[directory] = self._meta.revision, time_ms or self._meta.clock_ms

    def last_revision(self, directory: int) -> int:
        """Like ``names_revision``, including the changes that are not flushed yet."""
        if directory not in self._changes:
            return names_revision(self._db, directory)
        revision, _ = self._changes[directory]
        return revision

    def discard(self) -> None:
        self._changes.clear()

    def flush(self) -> None:
        if not self._changes:
            return
        store_names_changed(self._db, [(directory, *change) for directory, change in self._changes.items()])
        self._changes.clear()
