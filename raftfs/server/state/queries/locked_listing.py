"""Paginated listing of locked versions."""

import re
import sqlite3
from collections.abc import Iterator
from itertools import islice

from raftfs.common import paths
from raftfs.errors import InvalidRequest
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.queries.path_history import EntryFilter, PathHistory
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.locked_versions import (
    LockedVersion,
    LockedVersionRow,
    rows_of_data,
    select_locked_rows,
    supports_object_lock,
)


def list_locked_versions(
    db: sqlite3.Connection, top: str, cursor: str | None, limit: int, current: int, shows: EntryFilter | None = None
) -> tuple[list[LockedVersion], str | None]:
    """Return a page of the locked versions at or below ``top``, by path and then oldest first, and the next page's
    cursor (None at the end). Versions with the same data are listed once. Any page may be short."""
    position = re.fullmatch(r"([0-9]{1,18})(/.*)", cursor or f"0{top}", re.DOTALL)
    if position is None or not paths.is_inside(position[2], top):
        raise InvalidRequest(f"the cursor does not belong to a listing of the locked versions in {top}")
    if not supports_object_lock(db):
        return [], None
    candidates = _iter_rows(db, top, position[2], int(position[1]), limit)
    if shows is not None:
        history = PathHistory(db, current)
        candidates = (row for row in candidates if shows(row.path, history.span_of_locked_row(row)))
    rows = list(islice(candidates, limit))
    found = [
        LockedVersion(
            namespace.to_stat(row.path, row.version), lock, row.since, row.until, row.read_revision(db, current)
        )
        for row in rows
        if (lock := row.protection.to_object_lock()) != ObjectLock()
        and rows_of_data(db, row.path, row.origin)[-1] == row
    ]
    return found, f"{rows[-1].since}{rows[-1].path}" if len(rows) == limit else None


def _iter_rows(db: sqlite3.Connection, top: str, path: str, since: int, batch: int) -> Iterator[LockedVersionRow]:
    """Yield the rows at or below ``top`` that follow the position ``since`` of ``path``."""
    prefix = top.rstrip("/")
    while True:
        raise_if_read_cancelled()
        rows = select_locked_rows(
            db, "path = :path AND since > :since ORDER BY since LIMIT :limit", path=path, since=since, limit=batch
        )
        rows += select_locked_rows(
            db,
            "path > :after AND path < :end ORDER BY path, since LIMIT :limit",
            after=max(path, f"{prefix}/"),
            end=f"{prefix}0",
            limit=batch - len(rows),
        )
        yield from rows
        if len(rows) < batch:
            return
        path = rows[-1].path
        since = rows[-1].since
