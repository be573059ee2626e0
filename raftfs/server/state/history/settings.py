"""Cluster-wide settings. They are part of the replicated state, so that all nodes use the same values."""

import sqlite3

from raftfs.server.state.commands import Code, Result, SetSettings
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.snapshot_schedule import require_valid_schedule
from raftfs.server.state.files.snapshots import Snapshots
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.pruning_cursors import rescan_after


class SettingsCommandHandler:
    """Applies ``SetSettings``, which does not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, snapshots: Snapshots) -> None:
        self._db, self._meta, self._snapshots = db, meta, snapshots

    def set(self, _context: CommandContext, command: SetSettings) -> Result:
        known = self._meta.rules.settings
        for name, value in command.values.items():
            if name not in known:
                raise Rejected(Code.INVALID, f"there is no setting {name!r}; the settings are {', '.join(known)}")
            if value is not None:
                check_range(name, value, known[name].low, known[name].high)
        changed = {name: known[name].default if value is None else value for name, value in command.values.items()}
        require_valid_schedule(load_settings(self._db, self._meta.rules) | changed, self._meta.rules)
        for name, value in sorted(command.values.items()):
            if value is None:
                self._db.execute("DELETE FROM setting WHERE name = ?", (name,))
            else:
                self._db.execute("REPLACE INTO setting VALUES (?, ?)", (name, value))
        # The version limit may be lower now, also for files that never change again, so pruning must rescan all rows.
        (oldest,) = self._db.execute("SELECT oldest FROM pruning").fetchone()
        rescan_after(self._db, oldest, only_by_count=True)
        self._snapshots.create_scheduled_if_due()  # a new schedule protects the files at once
        return Result(Code.OK, self._meta.revision)
