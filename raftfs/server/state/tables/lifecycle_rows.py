"""Decides which rows of the ``lifecycle`` table are in effect. ``lifecycle.table`` has the rules in them."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any, Final, NamedTuple

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import ROOT_INODE


class Arrival(NamedTuple):
    """An entry, and the revision at which it was created, moved or restored at its path, alone or with a directory."""

    inode: int
    revision: int


_ROOT: Final = Arrival(ROOT_INODE, 0)


def find_arrival(db: sqlite3.Connection, path: str, top: Arrival = _ROOT) -> Arrival | None:
    """Return the entry at a path below the directory ``top``, or None if there is none."""
    inode, arrived = top
    for name in paths.components(path):
        row = db.execute("SELECT inode, rev_from FROM dirent WHERE parent = ? AND name = ?", (inode, name)).fetchone()
        if row is None:
            return None
        inode, arrived = row[0], max(arrived, row[1])
    return Arrival(inode, arrived)


def rows_in_effect(db: sqlite3.Connection, columns: str, clauses: str, *values: object) -> Iterator[Any]:
    """Yield (path, *columns) for the rows whose directory is still at its path."""
    if not has_lifecycle_table(db):
        return
    with closing(db.execute(f"SELECT since, path, {columns} FROM lifecycle WHERE {clauses}", values)) as rows:
        for since, path, *others in rows:
            if (arrival := find_arrival(db, path)) is not None and arrival.revision <= since:
                yield path, *others


def has_lifecycle_table(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.LIFECYCLE


def list_lifecycle_paths_in(db: sqlite3.Connection, top: str) -> list[str]:
    """Return the directories with rules at and below a path other than the root."""
    clauses = "path = ? OR (path >= ? AND path < ?) ORDER BY path"  # "0" follows "/"
    return [path for path, _ in rows_in_effect(db, "version", clauses, top, f"{top}/", f"{top}0")]


def continue_rules(db: sqlite3.Connection, path: str, revision: int) -> None:
    """Let the rules of a path apply to the directory that has arrived there at ``revision``."""
    db.execute("UPDATE lifecycle SET since = ? WHERE path = ?", (revision, path))
