"""Maps times to revisions, so that a read can specify a time instead of a revision.

Events have exact timestamps, but cover only recent changes. The ``minute`` table has a row for each minute in which the
tree changed, for the whole retained history. A time older than the events is therefore rounded down to its minute.
"""

import sqlite3
from bisect import bisect_right
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.tables.clock_rewinds import load_clock_rewind

_MINUTE_MS: Final = 60_000


def record_minute_start_revision(db: sqlite3.Connection, clock_ms: int, revision: int) -> int:
    """Record the revision at the start of the current minute, unless already recorded. Return the minute's end time."""
    db.execute("INSERT OR IGNORE INTO minute VALUES (?, ?)", (_minute_start_ms(clock_ms), revision))
    return _minute_start_ms(clock_ms) + _MINUTE_MS


def prune_minute_index(db: sqlite3.Connection, oldest: int) -> None:
    """Delete the rows of the minutes before the revision ``oldest``. Keep the last of them, so that times at which
    ``oldest`` was current can still be resolved."""
    retained = db.execute(
        "SELECT start_ms FROM minute WHERE revision > ? ORDER BY start_ms LIMIT 1", (oldest,)
    ).fetchone()
    if retained:
        db.execute(
            "DELETE FROM minute WHERE start_ms < (SELECT max(start_ms) FROM minute WHERE start_ms < ?)", retained
        )


def find_revision_at_time(db: sqlite3.Connection, time_ms: int, rules: Rules) -> int:
    """Return the revision that was current at ``time_ms``, or at the start of its minute if the events do not reach
    back that far. Raises Pruned if neither is known."""
    current, clock_ms = db.execute("SELECT revision, clock_ms FROM meta").fetchone()
    version = active_format(db)
    oldest = db.execute("SELECT since FROM event ORDER BY revision LIMIT 1").fetchone()
    first = int(current if oldest is None else oldest[0])  # the event that produced this revision is pruned

    rewind = load_clock_rewind(db)

    def event_time_ms(revision: int) -> int:
        query = "SELECT time_ms FROM event WHERE revision >= ? ORDER BY revision LIMIT 1"
        found_ms = int(db.execute(query, (revision,)).fetchone()[0])
        if rewind is not None and revision <= rewind.revision:  # its time may not be corrected yet
            return min(found_ms, rewind.time_ms)
        return found_ms

    later = bisect_right(range(first + 1, current + 1), time_ms, key=event_time_ms)
    if later or not first:
        return first + later
    if version >= Since.MINUTES and (found := _revision_at_minute(db, time_ms, current)) is not None:
        return found
    if time_ms < clock_ms - rules.event_age_ms_max or current - first >= rules.events_max:
        raise Pruned("the revision at that time is no longer known; look up a revision in the file's history instead")
    return first


def _revision_at_minute(db: sqlite3.Connection, time_ms: int, current: int) -> int | None:
    """Return the revision at the start of the minute of ``time_ms``, or None if that precedes all known minutes."""
    first = db.execute("SELECT start_ms, revision FROM minute ORDER BY start_ms LIMIT 1").fetchone()
    start = _minute_start_ms(time_ms)
    if first is None or (start < first[0] and first[1]):
        return None
    next_one = db.execute(
        "SELECT revision FROM minute WHERE start_ms >= ? ORDER BY start_ms LIMIT 1", (start,)
    ).fetchone()
    return current if next_one is None else int(next_one[0])


def _minute_start_ms(time_ms: int) -> int:
    return time_ms - time_ms % _MINUTE_MS
