"""What a read hold delays, for the status of a cluster. No command depends on this."""

import sqlite3
from typing import Final, Literal, TypeAlias

from raftfs.common import paths
from raftfs.server.state.commands import ReadHold
from raftfs.server.state.queries.protection import IS_IN_HISTORY_SQL
from raftfs.server.state.queries.row_paths import PathGuesser, had_path_throughout
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.read_holds import find_held_version, snapshot_name_of

HOLD_REPORT_ERASURES_MAX: Final = 1000  # the oldest pending erasures, whose readers the status names as such
HOLD_REPORT_ROWS_MAX: Final = 200  # changes that one report locates; the others count as within any directory

Delay: TypeAlias = Literal["erasure", "pruning"]

_ENDED_ROWS_SQL: Final = """
    SELECT inode, rev_from, rev_to FROM version_past WHERE rev_to > :at UNION ALL
    SELECT inode, rev_from, rev_to FROM dirent_past WHERE rev_to > :at LIMIT :count"""


class HoldEffects:
    """Examines the front of the erasure queue, where the delayed versions collect. Requires format 9."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._guesser = PathGuesser(db)
        self._rows_left = HOLD_REPORT_ROWS_MAX
        queue = f"(SELECT * FROM erasure_queue ORDER BY id LIMIT {HOLD_REPORT_ERASURES_MAX}) q"
        self._erasable = set(db.execute(f"SELECT content, revision FROM {queue} WHERE NOT {IS_IN_HISTORY_SQL}"))
        self._passed_by_pruning = db.execute(
            f"SELECT path, inode, revision, q.until FROM {queue} JOIN forgotten USING (inode, revision)"
            f" WHERE {IS_IN_HISTORY_SQL} AND q.until <= (SELECT by_number FROM pruning)"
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
        return "pruning" if self._may_have_changed(hold.path, revision) else None

    def _may_have_changed(self, directory: str, revision: int) -> bool:
        """Return False if every version and name of this revision that has ended since was verifiably elsewhere."""
        ended = self._db.execute(_ENDED_ROWS_SQL, {"at": revision, "count": self._rows_left + 1}).fetchall()
        if len(ended) > self._rows_left:
            self._rows_left = 0
            return True
        self._rows_left -= len(ended)
        for inode, rev_from, rev_to in ended:
            if rev_from <= revision and not self._was_elsewhere(inode, rev_from, rev_to, directory, revision):
                return True
        return False

    def _was_elsewhere(self, inode: int, rev_from: int, rev_to: int, directory: str, revision: int) -> bool:
        for path in self._guesser.guess(inode, rev_from, rev_to) | self._guesser.guess_before_rename(rev_from, rev_to):
            if had_path_throughout(self._db, inode, path, revision, revision):
                return not (paths.is_inside(path, directory) or paths.is_inside(directory, path))
        return False
