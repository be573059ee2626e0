"""Finds the entries of a history that a policy keeps, but that a keeping job has yet to copy; see ``keeping_jobs``."""

import sqlite3
from contextlib import suppress
from typing import NamedTuple

from raftfs.common import paths
from raftfs.errors import Pruned
from raftfs.server.state.queries.path_history import Removal, VersionSpan, history_position
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.history_policies import find_history_policy
from raftfs.server.state.version_tables.kept_versions import find_kept_data, has_keeping_jobs
from raftfs.server.state.version_tables.locked_versions import origin_of


class _PendingRange(NamedTuple):
    """The entries of a path that ended at or after the revision ``first``, beneath the position ``before``."""

    first: int
    before: int


def has_jobs_around(db: sqlite3.Connection, directory: str) -> bool:
    """Return True if a job runs in, above or below a directory."""
    if not has_keeping_jobs(db):
        return False
    top = directory.rstrip("/")
    if db.execute("SELECT 1 FROM keeping_job WHERE path >= ? AND path < ?", (f"{top}/", f"{top}0")).fetchone():
        return True
    query = "SELECT 1 FROM keeping_job WHERE path = ?"
    return any(db.execute(query, (one,)).fetchone() for one in (directory, *paths.ancestors(directory)))


class PendingEntries:
    """The pending entries of one path. They may include some that the limits of the policy will then delete."""

    def __init__(self, db: sqlite3.Connection, path: str) -> None:
        self._db = db
        self._path = path
        self._ranges = self._load_ranges() if has_keeping_jobs(db) else []

    def __contains__(self, entry: VersionSpan | Removal) -> bool:
        end = entry.revision if isinstance(entry, Removal) else entry.until
        if end is None or not any(one.first <= end and history_position(entry) < one.before for one in self._ranges):
            return False
        return isinstance(entry, Removal) or not self._has_data_elsewhere(entry, end)

    def may_include(self, end: int) -> bool:
        """Return True if a job may still keep an entry that ended at this revision."""
        return any(one.first <= end for one in self._ranges)

    def _load_ranges(self) -> list[_PendingRange]:
        stored = find_history_policy(self._db, paths.split(self._path)[0])
        if stored is None or not stored.policy.keeps_anything:
            return []
        ranges = []
        for directory in paths.ancestors(self._path):
            key = paths.relative_to(self._path, directory)
            jobs = self._db.execute("SELECT first, after, before FROM keeping_job WHERE path = ?", (directory,))
            for first, after, before in jobs.fetchall():
                if key > after:
                    ranges.append(_PendingRange(first, INTEGER_MAX))
                elif key == after and before is not None:
                    ranges.append(_PendingRange(first, before))
        return ranges

    def _has_data_elsewhere(self, span: VersionSpan, until: int) -> bool:
        """Return True if the version's data is kept already, or if it ended only because its metadata changed."""
        origin = origin_of(span.version)
        if find_kept_data(self._db, self._path, origin) is not None:
            return True
        with suppress(Pruned):
            following = namespace.find(self._db, self._path, until)
            return following is not None and origin_of(following) == origin
        return False
