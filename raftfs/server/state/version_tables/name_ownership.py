"""The column ``below.owned_since_ms``: since when a directory's owner has had its name, if not since its creation.

``queries.name_owners`` needs that time for the versions that outlast the names in the history. A directory takes it
over from the one that it replaces or restores, and gets the present time at a name that another one has left.
"""

import sqlite3

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.kept_versions import has_keeping_jobs
from raftfs.server.state.version_tables.retained_versions import next_retained_path


def load_owned_since_ms(db: sqlite3.Connection, directory: VersionRow) -> int:
    if active_format(db) < Since.NAME_OWNERSHIP:
        return directory.created_ms
    row = db.execute("SELECT owned_since_ms FROM below WHERE inode = ?", (directory.inode,)).fetchone()
    return directory.created_ms if row is None or row[0] is None else int(row[0])


def store_owned_since_ms(db: sqlite3.Connection, directory: VersionRow, time_ms: int) -> None:
    if time_ms != load_owned_since_ms(db, directory):
        db.execute(
            "INSERT INTO below (inode, files, bytes, owned_since_ms) VALUES (?, 0, 0, ?)"
            " ON CONFLICT (inode) DO UPDATE SET owned_since_ms = excluded.owned_since_ms",
            (directory.inode, time_ms),
        )


def record_arrival(
    db: sqlite3.Connection,
    meta: StateMeta,
    path: str,
    parent: int,
    directory: VersionRow,
    *,
    replaced: VersionRow | None,
    restored: VersionRow | None,
) -> None:
    """Call this after a directory was moved, copied or restored to a path. ``restored``: what it was at that path."""
    own_ms = load_owned_since_ms(db, restored or directory)
    if replaced is not None:
        since_ms = load_owned_since_ms(db, replaced)
        if restored is not None:
            since_ms = min(since_ms, own_ms)
    elif _has_had_other_owner(db, path, parent, own_ms, is_restored=restored is not None):
        since_ms = meta.clock_ms
    else:
        since_ms = own_ms
    store_owned_since_ms(db, directory, since_ms)


def _has_had_other_owner(db: sqlite3.Connection, path: str, parent: int, own_ms: int, *, is_restored: bool) -> bool:
    row = db.execute(
        "SELECT coalesce(owned_since_ms, created_ms) FROM"
        " (SELECT inode FROM dirent_past WHERE parent = ? AND name = ? ORDER BY rev_from DESC LIMIT 1)"
        " LEFT JOIN version USING (inode) LEFT JOIN below USING (inode)",
        (parent, path.rpartition("/")[2]),
    ).fetchone()
    if row is not None and row[0] is not None:
        return bool(row[0] != own_ms)
    if is_restored:  # from a snapshot, or together with its parent
        return False
    return row is not None or has_keeping_jobs(db) or next_retained_path(db, f"{path}/", f"{path}0") is not None
