"""Prunes the tables that describe unreadable revisions: ``minute``, ``removal``, ``name_end`` and ``marker_id``.

One step of pruning can pass any number of their rows, for example after a year without deletions. From format 6 on,
they are deleted in bounded steps of their own. A row that is left meanwhile changes no read.
"""

import sqlite3

from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.tables.name_ends import has_old_name_ends, prune_name_ends
from raftfs.server.state.version_tables.version_ids import prune_delete_marker_ids


def do_indexes_need_pruning(db: sqlite3.Connection) -> bool:
    if active_format(db) < Since.BOUNDED_STEPS:
        return False
    (oldest,) = db.execute("SELECT oldest FROM pruning").fetchone()
    if has_old_name_ends(db, oldest):
        return True
    return bool(_old_minutes(db, oldest, 1) or _old_removals(db, oldest, 1) or _old_markers(db, oldest, 1))


def prune_indexes(db: sqlite3.Connection, oldest: int, limit: int) -> int:
    """Process up to ``limit`` rows of each table, up to the revision ``oldest``. Return the largest number of rows."""
    minutes = _old_minutes(db, oldest, limit)
    if minutes:
        db.execute("DELETE FROM minute WHERE start_ms <= ?", (minutes[-1],))
    removals = _old_removals(db, oldest, limit)
    if removals:
        db.execute("DELETE FROM removal WHERE revision <= ?", (removals[-1],))
    markers = _old_markers(db, oldest, limit)
    if markers:
        prune_delete_marker_ids(db, markers[0] - 1, markers[-1])
        db.execute("UPDATE pruning SET last_marker = ?", (markers[-1],))
    name_ends = prune_name_ends(db, oldest, limit)
    return max(len(minutes), len(removals), len(markers), name_ends)


def _old_minutes(db: sqlite3.Connection, oldest: int, limit: int) -> list[int]:
    """The last minute before ``oldest`` stays, so that the times at which ``oldest`` was current can be resolved."""
    rows = db.execute("SELECT start_ms, revision FROM minute ORDER BY start_ms LIMIT ?", (limit + 1,)).fetchall()
    return [start_ms for start_ms, revision in rows if revision <= oldest][:-1]


def _old_removals(db: sqlite3.Connection, oldest: int, limit: int) -> list[int]:
    query = "SELECT revision FROM removal WHERE revision <= ? ORDER BY revision LIMIT ?"
    return [revision for (revision,) in db.execute(query, (oldest, limit))]


def _old_markers(db: sqlite3.Connection, oldest: int, limit: int) -> list[int]:
    """Object lock retains some of these rows, so a cursor passes them."""
    query = (
        "SELECT revision FROM marker_id WHERE revision > (SELECT coalesce(last_marker, 0) FROM pruning)"
        " AND revision <= ? ORDER BY revision LIMIT ?"
    )
    return [revision for (revision,) in db.execute(query, (oldest, limit))]
