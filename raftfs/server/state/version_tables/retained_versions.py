"""Lookups in both tables whose versions outlast the history: ``kept_versions`` and ``locked_versions``."""

import sqlite3

from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.kept_versions import (
    find_kept_version_at,
    iter_kept_rows,
    next_kept_path,
    supports_kept_versions,
)
from raftfs.server.state.version_tables.locked_versions import (
    find_locked_version_at,
    iter_rows_of_path,
    next_locked_path,
    supports_object_lock,
)
from raftfs.server.state.version_tables.read_holds import supports_holds_of_paths


def retaining_tables(db: sqlite3.Connection) -> list[str]:
    """Return the tables that reference contents apart from the history. Each has a path, rev_from, size and content."""
    tables = ["locked_version"] if supports_object_lock(db) else []
    if supports_kept_versions(db):
        tables += ["kept_version", "withheld_version"]
    if supports_holds_of_paths(db):
        tables.append("read_hold")
    return tables


def find_retained_version_at(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    """Return the version that stands in for the pruned one that the path had at ``revision``, if any."""
    return find_kept_version_at(db, path, revision) or find_locked_version_at(db, path, revision)


def find_last_retained_version(db: sqlite3.Connection, path: str) -> VersionRow | None:
    """Return the newest retained version of a path that is no longer current, if any."""
    if not supports_object_lock(db):
        return None
    locked = next((row for row in iter_rows_of_path(db, path, INTEGER_MAX) if row.until is not None), None)
    kept = None
    if supports_kept_versions(db):
        kept = next((row for row in iter_kept_rows(db, path, INTEGER_MAX) if not row.is_delete_marker), None)
    if kept is not None and (locked is None or kept.since >= locked.since):
        return kept.version
    return None if locked is None else locked.version


def next_retained_path(db: sqlite3.Connection, start: str, stop: str) -> str | None:
    """Return the first path in [``start``, ``stop``) that has a row in either table. Requires format 5."""
    locked = next_locked_path(db, start, stop)
    if not supports_kept_versions(db):
        return locked
    return next_kept_path(db, start, locked or stop) or locked


def retained_size_of_content(db: sqlite3.Connection, content: int) -> int:
    """Return how many bytes of a content retained versions need, either directly or as the base of their patches."""
    query = (
        "SELECT max(coalesce((SELECT max(size) FROM {table} WHERE content = :id), 0), coalesce(("
        "SELECT max(patched.size) FROM series JOIN patched ON patched.series = series.id WHERE base = :id"
        " AND EXISTS (SELECT 1 FROM {table} WHERE content = patched.content)), 0))"
    )
    sizes = [db.execute(query.format(table=table), {"id": content}).fetchone()[0] for table in retaining_tables(db)]
    return int(max(sizes, default=0))
