"""What a read hold delays, for the status of a cluster. No command depends on this."""

from __future__ import annotations

import sqlite3
from typing import Literal, TypeAlias

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.commands import ReadHold
from raftfs.server.state.queries.row_paths import had_path_throughout
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.read_holds import find_held_version, snapshot_name_of

Delay: TypeAlias = Literal["erasure", "pruning"]


class HoldEffects:
    """Examines the front of the erasure queue, where the delayed versions collect. Requires format 9."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        queue = f"(SELECT * FROM erasure_queue ORDER BY id LIMIT {limits.HOLD_REPORT_ERASURES_MAX}) q"
        is_in_history = "EXISTS (SELECT 1 FROM version_past p WHERE p.inode = q.inode AND p.rev_from = q.revision)"
        self._erasable = set(db.execute(f"SELECT content, revision FROM {queue} WHERE NOT {is_in_history}"))
        self._passed_by_pruning = db.execute(
            f"SELECT path, inode, revision, q.until FROM {queue} JOIN forgotten USING (inode, revision)"
            f" WHERE {is_in_history} AND q.until <= (SELECT by_number FROM pruning)"
        ).fetchall()

    def find_delay(self, hold: ReadHold) -> Delay | None:
        version = find_held_version(self._db, hold.path, hold.revision)
        if version is None:
            return self._find_delay_by_directory(hold)
        return self._find_delay_by_file(hold, version)

    def _find_delay_by_file(self, hold: ReadHold, version: VersionRow) -> Delay | None:
        if (version.content, version.rev_from) in self._erasable:
            return "erasure"
        current = namespace.find(self._db, hold.path)
        is_current = current is not None and current.content == version.content
        return None if is_current else "pruning"

    def _find_delay_by_directory(self, hold: ReadHold) -> Delay | None:
        query = "SELECT revision FROM snapshot WHERE name = ?"
        recorded = self._db.execute(query, (snapshot_name_of(hold),)).fetchone()
        if recorded is None:
            return None
        (revision,) = recorded
        for path, inode, since, until in self._passed_by_pruning:
            if not since <= revision < until:
                continue
            if paths.is_inside(path, hold.path) or not had_path_throughout(self._db, inode, path, revision, revision):
                return "erasure"
        ended = "SELECT 1 FROM version_past WHERE rev_to > :at UNION ALL SELECT 1 FROM dirent_past WHERE rev_to > :at"
        return "pruning" if self._db.execute(f"{ended} LIMIT 1", {"at": revision}).fetchone() else None
