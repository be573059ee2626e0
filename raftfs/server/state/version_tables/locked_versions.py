"""The tables of object lock: ``lock_configuration`` and ``locked_version``. ``object_lock`` decides what they contain.

A ``locked_version`` row is a complete copy of a version as it was at a path, with its own reference to the content.
Pruning knows nothing of it; reads and listings fall back on it when the history no longer has the version.

A lock belongs to the data at a path, which ``origin`` identifies. If the same data gets new metadata or returns to the
path, there are two rows with the same lock: the version that was locked first, and the latest one.
"""

import sqlite3
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Stat
from raftfs.server.state.object_lock_records import ObjectLock, ObjectLockConfiguration, Retention, RetentionMode
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.revision_spans import last_revision_before_command
from raftfs.server.state.version_tables.kept_versions import KeptRow, find_import_address
from raftfs.server.state.version_tables.version_ids import prune_delete_marker_ids, supports_version_ids

INVARIANTS: Final = {
    "Each row lies at or below a directory of `lock_configuration`.": """
        SELECT id FROM locked_version l
        WHERE NOT EXISTS (SELECT 1 FROM lock_configuration WHERE instr(l.path || '/', path || '/') = 1)""",
    "Within a path, no two rows have the same position, and at most one is current.": """
        SELECT path FROM locked_version GROUP BY path
        HAVING count(DISTINCT since) < count(*) OR count(*) - count(until) > 1""",
    "A current row has the inode, revision and content of a row of `version`, and no delete marker.": """
        SELECT id FROM locked_version l WHERE until IS NULL AND (removed_at IS NOT NULL
            OR NOT EXISTS (SELECT 1 FROM version WHERE (inode, rev_from, content) = (l.inode, l.rev_from, l.content)))
        """,
    "Any other row ended after its position, and no later than its delete marker.": """
        SELECT id FROM locked_version WHERE until <= since OR removed_at < until""",
    "The data of one origin has at most two rows at a path, and they have the same lock.": """
        SELECT path, origin FROM locked_version GROUP BY path, origin HAVING count(*) > 2
        OR count(DISTINCT json_array(mode, retain_until_ms, steady_end_ms, default_from_ms, legal_hold)) > 1""",
}


BELOW_SQL: Final = "path > rtrim(:top, '/') || '/' AND path < rtrim(:top, '/') || '0'"  # "0" follows "/"
_NEWEST_NOT_IMPORTED_SQL: Final = """id = (
    SELECT id FROM (
        SELECT id, origin FROM locked_version WHERE path = :path AND since <= :at ORDER BY since DESC LIMIT 100000) AS l
    WHERE NOT EXISTS (SELECT 1 FROM kept_version WHERE origin = l.origin AND path = :path AND read_at IS NOT NULL))"""
"""The revisions of an imported row are only a position; see ``KeptRow.read_at``."""


class Protection(NamedTuple):
    """The lock columns of a row. A retention ends once the state's time has reached ``retain_until_ms`` and steady time
    has reached ``steady_end_ms``. ``default_from_ms``: when a default retention began; None for a requested date."""

    mode: RetentionMode | None = None
    retain_until_ms: int = 0
    steady_end_ms: int = 0
    default_from_ms: int | None = None
    legal_hold: bool = False

    def remaining_ms(self, now_ms: int, steady_ms: int) -> int:
        return max(0, self.retain_until_ms - now_ms, self.steady_end_ms - steady_ms)

    def is_active(self, now_ms: int, steady_ms: int) -> bool:
        return bool(self.legal_hold or self.remaining_ms(now_ms, steady_ms))

    def to_object_lock(self) -> ObjectLock:
        return ObjectLock(self.mode and Retention(self.mode, self.retain_until_ms), bool(self.legal_hold))


class LockedVersionRow(NamedTuple):
    """A row of ``locked_version``. The path had ``version`` during the revisions [``since``, ``until``); ``until`` is
    None if it still has. ``removed_at``: the revision of the first deletion of the path after that, if any."""

    id: int
    path: str
    origin: int
    since: int
    until: int | None
    ended_ms: int | None
    removed_at: int | None
    removed_ms: int | None
    version: VersionRow
    protection: Protection

    def read_revision(self, db: sqlite3.Connection, current: int) -> int:
        """Return a revision at which a read of the path finds this version."""
        if self.until is None:
            return current
        return find_import_address(db, self.path, self.origin) or last_revision_before_command(db, self.until)


class LockedVersion(msgspec.Struct, frozen=True):
    """A version that was at ``stat.path`` during the revisions [``since``, ``until``), with its lock. It is readable at
    the revision ``at``."""

    stat: Stat
    lock: ObjectLock
    since: int
    until: int | None
    at: int


def has_locked_versions(db: sqlite3.Connection) -> bool:
    return supports_object_lock(db) and db.execute("SELECT 1 FROM locked_version LIMIT 1").fetchone() is not None


def supports_object_lock(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.OBJECT_LOCK


def load_object_lock_configurations(db: sqlite3.Connection) -> list[ObjectLockConfiguration]:
    """Return all lock configurations, sorted by path."""
    rows = db.execute("SELECT * FROM lock_configuration ORDER BY path") if supports_object_lock(db) else ()
    return [_configuration_from_row(*row) for row in rows]


def find_object_lock_configuration(db: sqlite3.Connection, path: str) -> ObjectLockConfiguration | None:
    """Return the configuration of the directory at or above ``path`` in which object lock is enabled, if any."""
    if not supports_object_lock(db):
        return None
    query = "SELECT * FROM lock_configuration WHERE path IN (SELECT value FROM json_each(?))"
    row = db.execute(query, (msgspec.json.encode([*path_and_ancestors(path)]).decode(),)).fetchone()
    return None if row is None else _configuration_from_row(*row)


def path_and_ancestors(path: str) -> Iterator[str]:
    """Yield a path and its ancestors other than the root."""
    while len(path) > len(paths.ROOT):
        yield path
        path = path.rpartition("/")[0]


def _configuration_from_row(path: str, *default: object) -> ObjectLockConfiguration:
    return msgspec.convert((path, default if default[0] else None), ObjectLockConfiguration)


def select_locked_rows(db: sqlite3.Connection, clauses: str, **parameters: Any) -> list[LockedVersionRow]:
    """Return the rows that the SQL after WHERE selects."""
    rows = db.execute(f"SELECT * FROM locked_version WHERE {clauses}", parameters).fetchall()
    return [_locked_version_from_row(row) for row in rows]


def _locked_version_from_row(row: tuple[Any, ...]) -> LockedVersionRow:
    version_start = LockedVersionRow._fields.index("version")
    protection_start = version_start + len(VersionRow._fields)
    version = VersionRow(*row[version_start:protection_start])
    protection = Protection(*row[protection_start : protection_start + len(Protection._fields)])
    return LockedVersionRow._make((*row[:version_start], version, protection))


def origin_of(version: VersionRow) -> int:
    """Return the revision at which a version's data was written."""
    return namespace.decode_record(version.metadata).contents_rev or version.rev_from


def rows_of_data(db: sqlite3.Connection, path: str, origin: int) -> list[LockedVersionRow]:
    """Return the rows of the data that was written at the revision ``origin``, oldest first."""
    return select_locked_rows(db, "origin = :origin AND path = :path ORDER BY +since", path=path, origin=origin)


def rows_of_revision(db: sqlite3.Connection, path: str, revision: int) -> list[LockedVersionRow]:
    return select_locked_rows(db, "rev_from = :revision AND path = :path ORDER BY id", path=path, revision=revision)


def newest_row(db: sqlite3.Connection, path: str) -> LockedVersionRow | None:
    return next(iter(select_locked_rows(db, "path = :path ORDER BY since DESC LIMIT 1", path=path)), None)


def iter_rows_of_path(db: sqlite3.Connection, path: str, before: int) -> Iterator[LockedVersionRow]:
    """Yield the rows of a path that started before the revision ``before``, newest first."""
    clauses = "path = :path AND since < :before ORDER BY since DESC LIMIT 32"
    while rows := select_locked_rows(db, clauses, path=path, before=before):
        raise_if_read_cancelled()
        yield from rows
        before = rows[-1].since


def next_locked_path(db: sqlite3.Connection, start: str, stop: str) -> str | None:
    """Return the first path in [``start``, ``stop``) that has a row, if any."""
    raise_if_read_cancelled()
    query = "SELECT min(path) FROM locked_version WHERE path >= ? AND path < ?"
    found: str | None = db.execute(query, (start, stop)).fetchone()[0]
    return found


def find_locked_version_at(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    """Return the locked version that the path had at ``revision``, or else the one that was written then."""
    if not supports_object_lock(db):
        return None
    clauses = "path = :path AND since <= :at ORDER BY since DESC LIMIT 1"
    before = select_locked_rows(db, clauses, path=path, at=revision)
    if before and find_import_address(db, path, before[0].origin):
        before = select_locked_rows(db, _NEWEST_NOT_IMPORTED_SQL, path=path, at=revision)
    found = [row for row in before if _was_current_at(db, row, revision)]
    found = found or rows_of_revision(db, path, revision) or rows_of_data(db, path, revision)
    return found[0].version if found else None


def _was_current_at(db: sqlite3.Connection, row: LockedVersionRow, revision: int) -> bool:
    """``revision`` must not precede the row's position."""
    if row.until is not None and revision >= row.until:
        return False
    if active_format(db) < Since.LOCK_GAPS:
        return True
    query = "SELECT 1 FROM locked_version WHERE id = :id AND gap_from <= :at AND :at < gap_to"
    return db.execute(query, {"id": row.id, "at": revision}).fetchone() is None


def find_end_of_gap(db: sqlite3.Connection, path: str, revision: int) -> int:
    """Return the last revision at which the locked version with this revision became current again, or 0."""
    query = "SELECT coalesce(max(gap_to), 0) FROM locked_version WHERE rev_from = ? AND path = ?"
    return int(db.execute(query, (revision, path)).fetchone()[0])


def delete_positioned_row(db: sqlite3.Connection, contents: ContentRefCounts, kept: KeptRow) -> None:
    """Call this when a kept row is deleted. Without it, a position in a locked row would pass for a revision. The lock
    has ended by then, or the same data has a newer row."""
    if kept.read_at is not None:
        for row in rows_of_data(db, kept.path, kept.origin):
            if row.since == kept.since and row.until is not None:
                delete_locked_row(db, contents, row)


def is_version_locked(db: sqlite3.Connection, path: str, origin: int, now_ms: int, steady_ms: int) -> bool:
    """Return True if the data written at the revision ``origin`` has a legal hold or a retention at ``path``."""
    return any(row.protection.is_active(now_ms, steady_ms) for row in rows_of_data(db, path, origin))


def delete_locked_row(db: sqlite3.Connection, contents: ContentRefCounts, row: LockedVersionRow) -> None:
    db.execute("DELETE FROM locked_version WHERE id = ?", (row.id,))
    contents.release(row.version.content)
    release_delete_marker_id(db, row.removed_at)


def release_delete_marker_id(db: sqlite3.Connection, removed_at: int | None) -> None:
    """Delete the ID of a marker that a row no longer retains, unless the history or another row still has it."""
    if removed_at is not None and supports_version_ids(db):
        (oldest,) = db.execute("SELECT oldest FROM pruning").fetchone()
        prune_delete_marker_ids(db, removed_at - 1, min(removed_at, oldest))
