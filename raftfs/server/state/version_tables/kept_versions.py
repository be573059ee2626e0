"""The tables of kept versions: ``kept_version`` and ``kept_below``. ``versioning.keeper`` decides what they contain.

A ``kept_version`` row is a complete copy of a noncurrent version, with its own reference to the content, or a delete
marker. Pruning of the history knows nothing of it. A path has one row for each piece of data, with its last metadata.
``kept_below`` has the totals of each directory, by path.
"""

import sqlite3
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftfs.common import paths
from raftfs.common.buckets import prefix_of_alias
from raftfs.compatibility.formats import Since
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables.contents import ContentRefCounts
from raftfs.server.state.tables.namespace import VERSION_COLUMNS, VersionRow
from raftfs.server.state.tables.revision_spans import last_revision_before_command

INVARIANTS: Final = {
    "Within a path, no two rows have the same position, origin, version ID or address.": """
        SELECT path FROM kept_version GROUP BY path HAVING count(DISTINCT since) < count(*)
        OR count(DISTINCT origin) < count(*) OR count(DISTINCT version_id) < count(*)
        OR count(DISTINCT read_at) < count(read_at)""",
    "Each row has a version ID and has ended. A version's position and origin precede its end.": """
        SELECT id FROM kept_version WHERE version_id = '' OR until > (SELECT revision FROM meta)
        OR (content IS NOT NULL AND NOT (since < until AND origin <= rev_from AND rev_from < until))""",
    "A delete marker has no size and no address, and its origin is the revision of the deletion.": """
        SELECT id FROM kept_version WHERE content IS NULL
        AND NOT (size = 0 AND read_at IS NULL AND removed AND origin = until AND rev_from = until AND since <= until)
        """,
    "An address is older than the newest revision, so it never hides the current file.": """
        SELECT id FROM kept_version WHERE read_at >= (SELECT revision FROM meta)""",
    # The two calls of rtrim remove the last name from a path, and turn the root into ''.
    "`kept_below` has the number and size of the kept versions below each directory that has any.": """
        WITH RECURSIVE above (path, size) AS (
            SELECT path, size FROM kept_version WHERE content IS NOT NULL UNION ALL
            SELECT rtrim(rtrim(path, replace(path, '/', '')), '/'), size FROM above WHERE path != ''),
        counted AS (
            SELECT rtrim(rtrim(path, replace(path, '/', '')), '/') AS path, count(*), sum(size) FROM above
            WHERE path != '' GROUP BY 1),
        stored AS (SELECT rtrim(path, '/'), versions, bytes FROM kept_below)
        SELECT * FROM (SELECT * FROM counted EXCEPT SELECT * FROM stored)
        UNION ALL SELECT * FROM (SELECT * FROM stored EXCEPT SELECT * FROM counted)""",
}


_OWN_COLUMNS: Final = "id, path, since, until, ended_ms, removed, origin, version_id, due_ms, read_at"


class KeptRow(NamedTuple):
    """A version that ``path`` had during the revisions [``since``, ``until``), or a delete marker.

    - ``removed``: the version ended with a deletion.
    - ``origin``: the revision at which the data was written. It identifies the row within its path.
    - ``version_id``: never empty. For a version, the ID in its record is the same.
    - ``due_ms``: when the row expires by the policy that applied when it was last examined; None for never.
    - ``read_at``: set if an import has inserted, moved or displaced the version. ``since`` is then only its position
      among the entries of the path, and a read of the path finds the version at exactly this revision.

    A marker has no content, and all its revisions are that of the deletion, except for a position from an import.
    """

    id: int | None
    path: str
    since: int
    until: int
    ended_ms: int
    removed: bool
    origin: int
    version_id: str
    due_ms: int | None
    read_at: int | None
    version: VersionRow

    @property
    def is_delete_marker(self) -> bool:
        return self.version.content is None


def supports_kept_versions(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.KEPT_VERSIONS


def has_kept_versions(db: sqlite3.Connection) -> bool:
    return supports_kept_versions(db) and db.execute("SELECT 1 FROM kept_version LIMIT 1").fetchone() is not None


def has_keeping_jobs(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM keeping_job LIMIT 1").fetchone() is not None


def select_kept_rows(db: sqlite3.Connection, clauses: str, **parameters: Any) -> list[KeptRow]:
    """Return the rows that the SQL after WHERE selects."""
    rows = db.execute(f"SELECT {_OWN_COLUMNS}, {VERSION_COLUMNS} FROM kept_version WHERE {clauses}", parameters)
    own = len(KeptRow._fields) - 1
    return [KeptRow._make((*row[:own], VersionRow._make(row[own:]))) for row in rows.fetchall()]


def _first_row(db: sqlite3.Connection, clauses: str, **parameters: Any) -> KeptRow | None:
    return next(iter(select_kept_rows(db, f"{clauses} LIMIT 1", **parameters)), None)


def find_kept_data(db: sqlite3.Connection, path: str, origin: int) -> KeptRow | None:
    return _first_row(db, "origin = :origin AND path = :path", path=path, origin=origin)


def find_kept_revision(db: sqlite3.Connection, path: str, revision: int) -> KeptRow | None:
    return _first_row(db, "rev_from = :revision AND path = :path", path=path, revision=revision)


def find_kept_position(db: sqlite3.Connection, path: str, position: int) -> KeptRow | None:
    return _first_row(db, "path = :path AND since = :position", path=path, position=position)


def find_kept_id(db: sqlite3.Connection, path: str, version_id: str) -> KeptRow | None:
    """Return the newest row of a path that has this version ID or alias."""
    found = _first_row(db, "path = :path AND version_id = :id ORDER BY +since DESC", path=path, id=version_id)
    prefix = prefix_of_alias(version_id)
    if found is not None or prefix is None:
        return found
    has_prefix = "version_id > :prefix AND version_id < :prefix || 'g' AND length(version_id) = 32"
    return _first_row(db, f"path = :path AND {has_prefix} ORDER BY version_id", path=path, prefix=prefix)


def find_kept_version_at(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    """Return the kept version that the path had at ``revision``, if any."""
    if not supports_kept_versions(db):
        return None
    newest = (
        "SELECT id FROM kept_version INDEXED BY kept_by_span WHERE path = :path AND since <= :at"
        " AND read_at IS NULL AND content IS NOT NULL ORDER BY since DESC LIMIT 1"
    )
    row = _first_row(db, f"id = ({newest})", path=path, at=revision)
    return row.version if row is not None and revision < row.until else None


def find_imported_version_at(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    """Return the version whose ``read_at`` is this revision, if any. It takes precedence over the tree."""
    if not supports_kept_versions(db):
        return None
    row = _first_row(db, "read_at = :at AND path = :path", path=path, at=revision)
    return None if row is None else row.version


def find_import_address(db: sqlite3.Connection, path: str, origin: int) -> int | None:
    """Return the ``read_at`` of some data at a path, if it has one."""
    row = find_kept_data(db, path, origin) if supports_kept_versions(db) else None
    return None if row is None else row.read_at


def read_revision_of(db: sqlite3.Connection, row: KeptRow) -> int:
    """Return a revision at which a read of the path finds this version."""
    return last_revision_before_command(db, row.until) if row.read_at is None else row.read_at


def iter_kept_rows(db: sqlite3.Connection, path: str, before: int) -> Iterator[KeptRow]:
    """Yield the rows of a path that started before the revision ``before``, newest first."""
    limit = 2  # most callers need only the newest rows
    while True:
        raise_if_read_cancelled()
        clauses = "path = :path AND since < :before ORDER BY since DESC LIMIT :limit"
        rows = select_kept_rows(db, clauses, path=path, before=before, limit=limit)
        yield from rows
        if len(rows) < limit:
            return
        before = rows[-1].since
        limit = 64


def oldest_kept_rows(db: sqlite3.Connection, path: str, limit: int) -> list[KeptRow]:
    return select_kept_rows(db, "path = :path ORDER BY since LIMIT :limit", path=path, limit=limit)


def next_kept_path(db: sqlite3.Connection, start: str, stop: str) -> str | None:
    """Return the first path in [``start``, ``stop``) that has a row, if any."""
    raise_if_read_cancelled()
    query = "SELECT min(path) FROM kept_version WHERE path >= ? AND path < ?"
    found: str | None = db.execute(query, (start, stop)).fetchone()[0]
    return found


def has_kept_rows_below(db: sqlite3.Connection, directory: str) -> bool:
    top = directory.rstrip("/")
    return next_kept_path(db, f"{top}/", f"{top}0") is not None  # "0" follows "/"


def load_kept_usage(db: sqlite3.Connection, directory: str) -> tuple[int, int]:
    """Return the number and the total size of the kept versions below a path. Delete markers do not count."""
    row = db.execute("SELECT versions, bytes FROM kept_below WHERE path = ?", (directory,)).fetchone()
    return (0, 0) if row is None else (row[0], row[1])


def insert_kept_row(db: sqlite3.Connection, contents: ContentRefCounts, row: KeptRow) -> None:
    values = (*row[:-1], *row.version)
    placeholders = ", ".join("?" * len(values))
    db.execute(f"INSERT INTO kept_version ({_OWN_COLUMNS}, {VERSION_COLUMNS}) VALUES ({placeholders})", values)
    contents.add_reference(row.version.content)
    _count_row(db, row, 1)


def delete_kept_row(db: sqlite3.Connection, contents: ContentRefCounts, row: KeptRow) -> None:
    if db.execute("DELETE FROM kept_version WHERE id = ?", (row.id,)).rowcount:  # a reference is released only once
        contents.release(row.version.content)
        _count_row(db, row, -1)


def update_kept_row(db: sqlite3.Connection, row: KeptRow, **columns: object) -> None:
    assignments = ", ".join(f"{column} = ?" for column in columns)
    db.execute(f"UPDATE kept_version SET {assignments} WHERE id = ?", (*columns.values(), row.id))


def _count_row(db: sqlite3.Connection, row: KeptRow, sign: int) -> None:
    if row.is_delete_marker:
        return
    directories = list(paths.ancestors(row.path))
    db.executemany(
        "INSERT INTO kept_below VALUES (?, ?, ?)"
        " ON CONFLICT (path) DO UPDATE SET versions = versions + excluded.versions, bytes = bytes + excluded.bytes",
        [(directory, sign, sign * row.version.size) for directory in directories],
    )
    if sign < 0:
        db.executemany("DELETE FROM kept_below WHERE path = ? AND versions = 0", [(each,) for each in directories])
