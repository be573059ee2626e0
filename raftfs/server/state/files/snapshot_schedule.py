"""The snapshot schedule, which is set by ``snapshot_every_s``, ``snapshot_keep_s`` and ``snapshot_locked``.

Scheduled snapshots count towards no limit, so that no client can prevent them. Their number is bounded because each one
is created at least half an interval after the previous one, and is retained for a limited number of intervals.
A name that is taken gets a suffix, and a snapshot whose expiry a client changes becomes an ordinary one.
"""

import sqlite3
from collections.abc import Mapping
from typing import Final

from raftfs.server.state.commands import Code
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.rules import Rules

_DAY_S: Final = 86_400
_LAST_DATE_S: Final = 253_402_300_799  # the end of the year 9999, after which SQLite's dates are undefined


def require_snapshot_lock_allowed(duration_ms: int, settings: Mapping[str, int], rules: Rules) -> None:
    days, days_max = settings["retention_days_max"], rules.snapshot_lock_s_max // _DAY_S
    if duration_ms > min(days, days_max) * _DAY_S * 1000:
        limit = f"{days} days (the setting retention_days_max)" if days < days_max else f"{days_max} days"
        raise Rejected(Code.INVALID, f"a snapshot can be locked for at most {limit}: choose a shorter retention")


def require_valid_schedule(settings: Mapping[str, int], rules: Rules) -> None:
    if not (every_s := settings.get("snapshot_every_s")):
        return
    keep_s, count_max = settings["snapshot_keep_s"], rules.scheduled_snapshots_max
    if not 2 * every_s <= keep_s <= count_max * every_s:
        raise Rejected(
            Code.INVALID,
            f"a schedule must retain 2 to {count_max} snapshots: with snapshot_every_s={every_s}, set snapshot_keep_s "
            f"to between {2 * every_s} and {count_max * every_s} instead of {keep_s}",
        )
    if settings["snapshot_locked"]:
        require_snapshot_lock_allowed(keep_s * 1000, settings, rules)


def next_snapshot_time_ms(db: sqlite3.Connection, settings: Mapping[str, int], now_ms: int) -> int | None:
    """Return the time at which the next scheduled snapshot is or was due; None if there is no schedule."""
    if not (every_ms := settings.get("snapshot_every_s", 0) * 1000):
        return None
    newest_ms: int | None = db.execute("SELECT max(created_ms) FROM snapshot WHERE is_scheduled").fetchone()[0]
    if newest_ms is None:  # as if the newest one had just expired
        newest_ms = now_ms - settings["snapshot_keep_s"] * 1000
    return max(newest_ms - newest_ms % every_ms + every_ms, newest_ms + every_ms // 2)


def scheduled_snapshot_name(db: sqlite3.Connection, time_ms: int) -> str:
    """Return an unused name such as ``auto-20261226T180000Z``."""
    query = "SELECT strftime('auto-%Y%m%dT%H%M%SZ', ?, 'unixepoch')"
    name = first = str(db.execute(query, (min(time_ms // 1000, _LAST_DATE_S),)).fetchone()[0])
    number = 1
    while db.execute("SELECT 1 FROM snapshot WHERE name = ?", (name,)).fetchone():
        number += 1
        name = f"{first}-{number}"
    return name
