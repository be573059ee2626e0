"""The ``SetClock`` command, which rewinds the state's time after wrong clocks have moved it into the future.

The state's time is the latest timestamp of any command, so nothing else can decrease it. Later timestamps of deleted
files, old versions, stored results and events are clamped to the new time, which restarts their retention period.
Snapshots, tokens, shares and uploads likewise get their full lifetime from now on; leases keep their remaining time.
The tables whose size has no limit are corrected in steps; see ``tables.clock_rewinds``.
"""

import sqlite3
from typing import Final, NamedTuple

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Result, SetClock
from raftfs.server.state.lifecycle.ages import rewind_lifecycle_times
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.clock_rewinds import start_clock_rewind
from raftfs.server.state.tables.settings import load_settings

_EXPIRING_TABLES: Final = ("snapshot", "token", "share")  # their rows expire a fixed time after their creation


class NearestChangeTimes(NamedTuple):
    """The times in ms of the last file change or deletion up to a given time, and of the first after it; 0 if none."""

    last: int
    next: int


def find_nearest_change_times(db: sqlite3.Connection, time_ms: int) -> NearestChangeTimes:
    """Return the times of the file changes just before and after ``time_ms``. Scans all files."""
    found = db.execute(
        "SELECT max(CASE WHEN date <= :at THEN date END), min(CASE WHEN date > :at THEN date END) FROM"
        " (SELECT modified_ms AS date FROM version UNION ALL SELECT ended_ms FROM dirent_past)",
        {"at": time_ms},
    ).fetchone()
    return NearestChangeTimes(found[0] or 0, found[1] or 0)


class SetClockHandler:
    """Handles the ``SetClock`` command, which does not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta

    def set(self, command: SetClock) -> Result:
        check_range("time_ms", command.time_ms, 0, self._meta.rules.clock_ms_max)
        times = {"now": command.time_ms, "was": self._meta.clock_ms}
        if times["now"] < times["was"]:
            self._clamp("lag", "time_ms", times)
            for table in _EXPIRING_TABLES:
                self._db.execute(
                    f"UPDATE {table} SET expires_at_ms = expires_at_ms - created_ms + :now, created_ms = :now"
                    " WHERE created_ms > :now",
                    times,
                )
            if self._meta.format >= Since.STEADY_TIME:  # for locks that were extended while the clocks were ahead
                self._db.execute(
                    "UPDATE snapshot SET expires_at_ms = min(expires_at_ms, ?) WHERE steady_end_ms IS NOT NULL",
                    (command.time_ms + self._meta.rules.snapshot_lock_s_max * 1000,),
                )
            if self._meta.format >= Since.SIGN_IN:  # for keys that were extended while the clocks were ahead
                self._db.execute(
                    "UPDATE token SET expires_at_ms = min(expires_at_ms, ?) WHERE kind = 'key'",
                    (command.time_ms + load_settings(self._db, self._meta.rules)["personal_key_s"] * 1000,),
                )
            self._db.execute("DELETE FROM minute WHERE start_ms > :now", times)
            self._adjust_leases_for_rewind(times)
            if self._meta.format >= Since.BACKUP_REPORTS:
                self._clamp("backup", "started_ms", times)
            if self._meta.format >= Since.TOKEN_USE:
                self._clamp("token", "used_ms", times)
            rewind_lifecycle_times(self._db, self._meta, command.time_ms)
            self._meta.clock_ms = command.time_ms
            start_clock_rewind(self._db, self._meta)
        return Result(Code.OK, self._meta.revision)

    def _clamp(self, table: str, column: str, times: dict[str, int]) -> None:
        self._db.execute(f"UPDATE {table} SET {column} = :now WHERE {column} > :now", times)

    def _adjust_leases_for_rewind(self, times: dict[str, int]) -> None:
        """Before the clock is rewound, delete expired leases and shift the others so that they keep their remaining
        time. A lease that may predate the clock error keeps its expiry, which is correct or late, but never early."""
        self._db.execute("DELETE FROM lease WHERE expires_at_ms <= :was", times)
        self._db.execute(
            "UPDATE lease SET expires_at_ms = expires_at_ms - :was + :now, acquired_ms = min(acquired_ms, :now)"
            " WHERE acquired_ms > :now OR :was - :now >= :longest",
            {**times, "longest": self._meta.rules.lease_ms_max},
        )
