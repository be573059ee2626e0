"""The ``history_policy`` table: for how long the directory at a path keeps noncurrent versions.

A policy belongs to a path, so replacing or recreating a directory does not remove it. Only the deletion of its
top-level directory *ends* it: it then keeps nothing new, and is deleted once that directory can no longer be restored.

The row of a bucket also has ``deleted_at``, the revision at which the bucket was last deleted, unless it has returned
since. What ended up to then belongs to the *former bucket*, and not to a new one with the same name. Restoring,
renaming or copying a directory to that name clears it, because that may be the old bucket. The revision is local, so it
is not exported; a standby follows its source's export instead.
"""

import sqlite3
from typing import Any, NamedTuple

from raftfs.common import paths
from raftfs.common.buckets import bucket_of
from raftfs.server.state.commands import HistoryPolicy
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.version_tables.kept_versions import supports_kept_versions


class StoredHistoryPolicy(NamedTuple):
    """The ``policy`` of the directory ``path``, and when it ended, if it has."""

    path: str
    policy: HistoryPolicy
    ended_ms: int | None = None


def select_history_policies(db: sqlite3.Connection, clauses: str, **parameters: Any) -> list[StoredHistoryPolicy]:
    """Return the rows that the SQL after WHERE selects."""
    if not supports_kept_versions(db):
        return []
    rows = db.execute(f"SELECT path, age_s, versions, ended_ms FROM history_policy WHERE {clauses}", parameters)
    return [
        StoredHistoryPolicy(path, HistoryPolicy(age_s, versions), ended_ms) for path, age_s, versions, ended_ms in rows
    ]


def list_history_policies_in(db: sqlite3.Connection, directory: str) -> list[StoredHistoryPolicy]:
    """Return the policies at and below a path, even ended ones, sorted by path."""
    top = directory.rstrip("/")
    clauses = "path = :top OR (path >= :top || '/' AND path < :top || '0') ORDER BY path"  # "0" follows "/"
    return select_history_policies(db, clauses, top=top)


def find_history_policy(db: sqlite3.Connection, path: str) -> StoredHistoryPolicy | None:
    """Return the nearest policy at or above ``path`` that has not ended, if any."""
    for directory in (path, *paths.ancestors(path)):
        if found := select_history_policies(db, "path = :path AND ended_ms IS NULL", path=directory):
            return found[0]
    return None


def load_bucket_deletion(db: sqlite3.Connection, path: str) -> int:
    """Return ``deleted_at`` for the bucket that contains ``path``, or 0 if it has no former bucket."""
    if not supports_kept_versions(db):
        return 0
    row = db.execute("SELECT deleted_at FROM history_policy WHERE path = ?", (bucket_of(path),)).fetchone()
    return 0 if row is None else int(row[0])


class HistoryPolicies:
    """All policies, cached so that commands need no query."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self.reload()

    def reload(self) -> None:
        self.by_path = {one.path: one for one in select_history_policies(self._db, "TRUE")}

    def nearest(self, path: str, *, or_ended_since_ms: int = INTEGER_MAX) -> HistoryPolicy | None:
        """Return the policy for the versions of the file at ``path``, if any. Policies that ended before the given time
        do not count; by default, no ended one does."""
        if not self.by_path:
            return None
        for directory in paths.ancestors(path):
            stored = self.by_path.get(directory)
            if stored is not None and (stored.ended_ms is None or stored.ended_ms >= or_ended_since_ms):
                return stored.policy
        return None

    def store(self, stored: StoredHistoryPolicy) -> None:
        row = (stored.path, stored.policy.age_s, stored.policy.versions, stored.ended_ms)
        self._db.execute(
            "INSERT INTO history_policy (path, age_s, versions, ended_ms) VALUES (?, ?, ?, ?)"
            " ON CONFLICT (path) DO UPDATE"
            " SET age_s = excluded.age_s, versions = excluded.versions, ended_ms = excluded.ended_ms",
            row,
        )
        self.by_path[stored.path] = stored

    def set_bucket_deletion(self, bucket: str, revision: int) -> None:
        self._db.execute("UPDATE history_policy SET deleted_at = ? WHERE path = ?", (revision, bucket))

    def delete(self, path: str) -> None:
        self._db.execute("DELETE FROM history_policy WHERE path = ?", (path,))
        self.by_path.pop(path, None)
