"""Whether a history policy has anything to keep below a path. The leader checks renames with these queries."""

import sqlite3
from itertools import islice
from typing import Final

from raftfs.common import paths
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.kept_versions import has_kept_rows_below

RENAME_CHECK_ROWS_MAX: Final = 32  # per query about the versions below a path; beyond that, the worst is assumed


def has_lasting_kept_rows(db: sqlite3.Connection, directory: str, until_ms: int) -> bool:
    """Return True if one of the first kept rows below a path does not expire before ``until_ms``."""
    row = db.execute(
        "SELECT 1 FROM (SELECT due_ms FROM kept_version WHERE path >= :top || '/' AND path < :top || '0' LIMIT :limit)"
        " WHERE due_ms IS NULL OR due_ms >= :until LIMIT 1",
        {"top": directory, "until": until_ms, "limit": RENAME_CHECK_ROWS_MAX},
    ).fetchone()
    return row is not None


def may_have_versions(db: sqlite3.Connection, directory: str) -> bool:
    """Return True if a path has files or kept versions below it, or versions that a job may yet keep."""
    if has_kept_rows_below(db, directory):
        return True
    found = namespace.find(db, directory)
    if found is not None and db.execute("SELECT 1 FROM below WHERE inode = ? AND files", (found.inode,)).fetchone():
        return True
    return _may_have_job(db, directory) and _may_have_existed(db, directory)


def _may_have_job(db: sqlite3.Connection, directory: str) -> bool:
    jobs = db.execute("SELECT path FROM keeping_job LIMIT ?", (RENAME_CHECK_ROWS_MAX,)).fetchall()
    if len(jobs) == RENAME_CHECK_ROWS_MAX:
        return True
    return any(paths.is_inside(directory, path) or paths.is_inside(path, directory) for (path,) in jobs)


def _may_have_existed(db: sqlite3.Connection, path: str) -> bool:
    bindings = list(islice(name_bindings(db, path), RENAME_CHECK_ROWS_MAX))
    return len(bindings) == RENAME_CHECK_ROWS_MAX or any(binding is not None for binding in bindings)
