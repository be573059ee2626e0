"""Paginated listing of locked versions."""

import re
import sqlite3

from raftfs.common import paths
from raftfs.errors import InvalidRequest
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.locked_versions import (
    LockedVersion,
    rows_of_data,
    select_locked_rows,
    supports_object_lock,
)


def list_locked_versions(
    db: sqlite3.Connection, top: str, cursor: str | None, limit: int, current: int
) -> tuple[list[LockedVersion], str | None]:
    """Return a page of the locked versions at or below ``top``, by path and then oldest first, and the next page's
    cursor (None at the end). Versions with the same data are listed once. Any page may be short."""
    position = re.fullmatch(r"([0-9]{1,18})(/.*)", cursor or f"0{top}", re.DOTALL)
    if position is None or not paths.is_inside(position[2], top):
        raise InvalidRequest(f"the cursor does not belong to a listing of the locked versions in {top}")
    if not supports_object_lock(db):
        return [], None
    since, path, prefix = int(position[1]), position[2], top.rstrip("/")
    rows = select_locked_rows(
        db, "path = :path AND since > :since ORDER BY since LIMIT :limit", path=path, since=since, limit=limit
    )
    rows += select_locked_rows(
        db,
        "path > :after AND path < :end ORDER BY path, since LIMIT :limit",
        after=max(path, f"{prefix}/"),
        end=f"{prefix}0",
        limit=limit - len(rows),
    )
    found = [
        LockedVersion(
            namespace.to_stat(row.path, row.version), lock, row.since, row.until, row.read_revision(db, current)
        )
        for row in rows
        if (lock := row.protection.to_object_lock()) != ObjectLock()
        and rows_of_data(db, row.path, row.origin)[-1] == row
    ]
    return found, f"{rows[-1].since}{rows[-1].path}" if len(rows) == limit else None
