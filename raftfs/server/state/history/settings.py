"""Cluster-wide settings. They are part of the replicated state, so that all nodes use the same values."""

from __future__ import annotations

import sqlite3

from raftfs.server.state.commands import Code, Result, SetSettings
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta


def load_settings(db: sqlite3.Connection, rules: Rules) -> dict[str, int]:
    stored = dict(db.execute("SELECT name, value FROM setting").fetchall())
    return {name: stored.get(name, setting.default) for name, setting in rules.settings.items()}


class SettingsCommandHandler:
    """Applies ``SetSettings``, which does not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta

    def set(self, command: SetSettings) -> Result:
        known = self._meta.rules.settings
        for name, value in command.values.items():
            if name not in known:
                raise Rejected(Code.INVALID, f"there is no setting {name!r}; the settings are {', '.join(known)}")
            if value is not None:
                check_range(name, value, known[name].low, known[name].high)
        for name, value in sorted(command.values.items()):
            if value is None:
                self._db.execute("DELETE FROM setting WHERE name = ?", (name,))
            else:
                self._db.execute("REPLACE INTO setting VALUES (?, ?)", (name, value))
        # The version limit may be lower now, also for files that never change again, so pruning must rescan all rows.
        self._db.execute("UPDATE pruning SET by_number = min(by_number, oldest)")
        return Result(Code.OK, self._meta.revision)
