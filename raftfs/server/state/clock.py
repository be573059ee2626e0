"""The command ``SetClock``, which sets the state's time back after wrong clocks had moved it into the future.

The state's time is the latest time of any command so far, so without this command it never goes back. The new time is
that of the members' clocks. Everything with a later date gets the new time as its date: removed files, old versions,
results under idempotency keys, events. So they are kept for their full time from now on. Likewise, snapshots, tokens,
shares and uploads get their full lifetime from now on; leases keep the time that they had left.
"""

from __future__ import annotations

import sqlite3
from typing import Final, NamedTuple

from raftfs.server.state.commands import Code, Result, SetClock
from raftfs.server.state.formats import COMMANDS_SINCE
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import Meta

CLOCKS_SINCE: Final = COMMANDS_SINCE[SetClock]
"""The first data format with ``SetClock``, and with leaps of the members' clocks in envelopes."""

_DATED: Final = {  # table → its columns with dates
    "version": ("created_ms", "modified_ms"),
    "version_past": ("created_ms", "modified_ms", "ended_ms"),
    "dirent_past": ("ended_ms",),
    "directory_gone": ("ended_ms",),
    "outcome": ("time_ms",),
    "event": ("time_ms",),
    "lag": ("time_ms",),
}
_LASTING: Final = ("snapshot", "token", "share")  # tables whose rows have a date, and an end at a fixed time after it


class Dates(NamedTuple):
    """Dates of changes and removals of files around a time, in ms: the last one up to it, and the first one after it.
    0: there is none."""

    last: int
    next: int


def dates_around(db: sqlite3.Connection, time_ms: int) -> Dates:
    """Find the dates around ``time_ms``. Reads the dates of all files."""
    found = db.execute(
        "SELECT max(CASE WHEN date <= :at THEN date END), min(CASE WHEN date > :at THEN date END) FROM"
        " (SELECT modified_ms AS date FROM version UNION ALL SELECT ended_ms FROM dirent_past)",
        {"at": time_ms},
    ).fetchone()
    return Dates(found[0] or 0, found[1] or 0)


class Clock:
    """Carries out ``SetClock``, which does not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: Meta) -> None:
        self._db, self._meta = db, meta

    def set(self, command: SetClock) -> Result:
        check_range("time_ms", command.time_ms, 0, self._meta.rules.clock_ms_max)
        times = {"now": command.time_ms, "was": self._meta.clock_ms}
        if times["now"] < times["was"]:
            for table, columns in _DATED.items():
                dates = ", ".join(f"{column} = min({column}, :now)" for column in columns)
                later = " OR ".join(f"{column} > :now" for column in columns)
                self._db.execute(f"UPDATE {table} SET {dates} WHERE {later}", times)
            for table in _LASTING:
                self._db.execute(
                    f"UPDATE {table} SET expires_at_ms = expires_at_ms - created_ms + :now, created_ms = :now"
                    " WHERE created_ms > :now",
                    times,
                )
            self._db.execute("DELETE FROM minute WHERE start_ms > :now", times)
            self._db.execute("UPDATE upload SET expires_at_ms = min(expires_at_ms, :now + expires_ms)", times)
            self._set_leases(times)
            self._meta.clock_ms = command.time_ms
        return Result(Code.OK, self._meta.revision)

    def _set_leases(self, times: dict[str, int]) -> None:
        """Delete expired leases, so that they stay expired. The others keep the time that they had left, unless they
        may have been acquired before the clocks went wrong: their end is then right or too late, but never too
        early."""
        self._db.execute("DELETE FROM lease WHERE expires_at_ms <= :was", times)
        self._db.execute(
            "UPDATE lease SET expires_at_ms = expires_at_ms - :was + :now, acquired_ms = min(acquired_ms, :now)"
            " WHERE acquired_ms > :now OR :was - :now >= :longest",
            {**times, "longest": self._meta.rules.lease_ms_max},
        )
