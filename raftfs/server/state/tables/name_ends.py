"""The ``name_end`` table: the revisions at which each path was unlinked, by deletion, rename or replacement.

Names are stored by the inode of their directory, and an S3 prefix is a new directory each time that it was empty. This
table finds the few former directories that matter for a path, so that nothing has to visit them all.

Invariant: if a path lost its inode at a revision after ``load_index_start``, that revision has a row for the path, or a
``TREE`` row for an ancestor. A row may outlast the name that it describes.
"""

import heapq
import sqlite3
from collections.abc import Iterable
from enum import IntEnum
from functools import cached_property

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.namespace import VersionRow, is_directory_empty, path_digest

_OF_KIND = "FROM name_end WHERE directory = ? AND name = ? AND kind = ?"


class Unlinked(IntEnum):
    """What a path referred to when it was unlinked. The values are stored."""

    FILE = 0
    EMPTY_DIRECTORY = 1
    TREE = 2  # a directory with entries, whose paths end without rows of their own


def name_end_row(path: str, kind: Unlinked, revision: int) -> tuple[bytes, str, int, int]:
    return *_key(path), int(kind), revision


def _key(path: str) -> tuple[bytes, str]:
    directory, name = paths.split(path)
    return path_digest(directory), name


def record_name_end(db: sqlite3.Connection, path: str, entry: VersionRow, revision: int) -> None:
    if not entry.is_directory:
        kind = Unlinked.FILE
    elif is_directory_empty(db, entry.inode):
        kind = Unlinked.EMPTY_DIRECTORY
    else:
        kind = Unlinked.TREE
    db.execute("INSERT OR IGNORE INTO name_end VALUES (?, ?, ?, ?)", name_end_row(path, kind, revision))


def supports_name_ends(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.NAME_ENDS


def start_name_ends(db: sqlite3.Connection, revision: int) -> None:
    """Record that the table lacks the history up to ``revision``, which an earlier format wrote."""
    db.execute("UPDATE pruning SET name_ends_after = ?", (revision,))


def load_index_start(db: sqlite3.Connection) -> int:
    """Return the revision after which the table is complete; INTEGER_MAX in a format without it."""
    if not supports_name_ends(db):
        return INTEGER_MAX
    return int(db.execute("SELECT max(oldest, name_ends_after) FROM pruning").fetchone()[0])


def find_unlinked_kinds(db: sqlite3.Connection, path: str) -> set[Unlinked]:
    query = "SELECT min(kind) FROM name_end WHERE directory = ? AND name = ? AND kind > ?"
    key = _key(path)
    kinds = set[Unlinked]()
    kind = -1
    while (kind := db.execute(query, (*key, kind)).fetchone()[0]) is not None:
        kinds.add(Unlinked(kind))
    return kinds


def has_more_former_files(db: sqlite3.Connection, path: str, number: int) -> bool:
    query = f"SELECT 1 {_OF_KIND} LIMIT 1 OFFSET ?"
    return db.execute(query, (*_key(path), int(Unlinked.FILE), number)).fetchone() is not None


def next_unlinked_name(db: sqlite3.Connection, directory: str, after: str) -> str | None:
    """Return the first name after ``after`` that was unlinked from any directory at this path."""
    query = "SELECT name FROM name_end WHERE directory = ? AND name > ? ORDER BY name LIMIT 1"
    row = db.execute(query, (path_digest(directory), after)).fetchone()
    return None if row is None else str(row[0])


def has_old_name_ends(db: sqlite3.Connection, oldest: int) -> bool:
    query = "SELECT 1 FROM name_end WHERE revision <= ? LIMIT 1"
    return supports_name_ends(db) and db.execute(query, (oldest,)).fetchone() is not None


def prune_name_ends(db: sqlite3.Connection, oldest: int, limit: int) -> int:
    """Delete up to ``limit`` rows up to the revision ``oldest``, and return their number."""
    if not supports_name_ends(db):
        return 0
    columns = "revision, directory, name, kind"
    query = f"SELECT {columns} FROM name_end WHERE revision <= ? ORDER BY {columns} LIMIT ?"
    rows = db.execute(query, (oldest, limit)).fetchall()
    db.executemany(f"DELETE FROM name_end WHERE ({columns}) = (?, ?, ?, ?)", rows)
    return len(rows)


class PathEnds:
    """A cursor that moves backwards through the revisions at which a path was unlinked as one of ``kinds``, or, if
    ``with_ancestors``, an ancestor was unlinked with its entries."""

    def __init__(
        self, db: sqlite3.Connection, path: str, kinds: Iterable[Unlinked], *, with_ancestors: bool = True
    ) -> None:
        self._db = db
        self._path = path
        self._kinds = kinds
        self._with_ancestors = with_ancestors

    @cached_property
    def _start(self) -> int:
        return load_index_start(self._db)

    @cached_property
    def _heap(self) -> list[tuple[int, str, Unlinked]]:
        """For each path and kind, the negated revision of the row that was read last."""
        sources = [(self._path, kind) for kind in self._kinds]
        if self._with_ancestors:
            sources += [(path, Unlinked.TREE) for path in paths.ancestors(self._path) if path != paths.ROOT]
        return sorted((-INTEGER_MAX, path, kind) for path, kind in sources)

    def last_until(self, revision: int) -> int:
        """Return the last possible end up to ``revision``, which must not increase between calls. INTEGER_MAX, the end
        of what is current, is possible, and so is every revision that the table does not cover."""
        if revision == INTEGER_MAX or revision <= self._start:
            return revision
        query = f"SELECT coalesce(max(revision), 0) {_OF_KIND} AND revision <= ?"
        while True:
            negated, path, kind = self._heap[0]
            if -negated <= revision:
                return max(-negated, self._start)
            (end,) = self._db.execute(query, name_end_row(path, kind, revision)).fetchone()
            heapq.heapreplace(self._heap, (-end, path, kind))
