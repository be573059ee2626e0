"""Read holds: what slow readers still need, as the leader has recorded it.

The hold of a file is a row of ``read_hold`` with its own reference to the content, so the data outlasts every way of
deleting the version. No history lists that row: it serves only reads of its path at its revision.

The hold of a directory is a hidden snapshot whose name has the directory's path; see ``queries.protection``.
"""

import sqlite3
from typing import Final

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import ReadHold
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.tables.namespace import VERSION_COLUMNS, VersionRow

READ_HOLD_PREFIX: Final = "/download-"
"""Begins the name of a directory's hold. Such snapshots are not listed, and do not count towards the snapshot limit."""


def snapshot_name_of(hold: ReadHold) -> str:
    """Before format 9, every hold was that of the root, which therefore has no path in its name."""
    return f"{READ_HOLD_PREFIX}{hold.revision}{hold.path.removesuffix('/')}"


def held_directory(snapshot_name: str) -> str:
    _, _, path = snapshot_name.removeprefix(READ_HOLD_PREFIX).partition("/")
    return paths.ROOT + path


def supports_holds_of_paths(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.HOLDS_OF_PATHS


def load_read_holds(db: sqlite3.Connection) -> set[ReadHold]:
    holds = set()
    for (name,) in db.execute(f"SELECT name FROM snapshot WHERE name GLOB '{READ_HOLD_PREFIX}*'"):
        # The column has a later revision if this one lies within a command.
        revision, _, _ = name.removeprefix(READ_HOLD_PREFIX).partition("/")
        holds.add(ReadHold(held_directory(name), int(revision)))
    if supports_holds_of_paths(db):
        holds.update(ReadHold(*row) for row in db.execute("SELECT path, revision FROM read_hold"))
    return holds


def find_revision_shown_to_hold(db: sqlite3.Connection, revision: int) -> int | None:
    """Return the revision of the tree that a directory's hold at ``revision`` keeps, or None without such a hold. It is
    a later one if ``revision`` lies within a command, which pruning has forgotten."""
    root = snapshot_name_of(ReadHold(paths.ROOT, revision))
    query = "SELECT revision FROM snapshot WHERE name >= ? AND name < ? LIMIT 1"
    row = db.execute(query, (root, f"{root}0")).fetchone()  # "0" follows "/"
    return None if row is None else int(row[0])


def find_held_version(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    if not supports_holds_of_paths(db):
        return None
    query = f"SELECT {VERSION_COLUMNS} FROM read_hold WHERE path = ? AND revision = ?"
    row = db.execute(query, (path, revision)).fetchone()
    return None if row is None else VersionRow(*row)


def is_version_held(db: sqlite3.Connection, version: VersionRow) -> bool:
    query = "SELECT 1 FROM read_hold WHERE content = ? AND rev_from = ?"
    return supports_holds_of_paths(db) and db.execute(query, (version.content, version.rev_from)).fetchone() is not None
