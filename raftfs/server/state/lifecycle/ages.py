"""Measures ages for lifecycle rules. Where a time is uncertain, the age is too low, never too high.

Two tables are filled, and only while rules exist. ``lifecycle_step`` has the intervals that the cluster time skipped,
which do not count towards any age. ``lifecycle_hour`` dates a revision every hour: names have a revision but no time,
and the events that could date them are pruned long before most rules apply. Once that table is full, its older rows
are thinned out, so a moved file can expire late by about 1 % of its age. A move that had no event left when the
directory got its rules cannot be dated, and is ignored.

Each gap of over two hours between commands also counts as skipped, since a leader can fail before it reports a step.
"""

import sqlite3

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import ClockStep
from raftfs.server.state.storage.schema import StateMeta


class Ages:
    def __init__(self, db: sqlite3.Connection, now_ms: int) -> None:
        self._db, self._now_ms = db, now_ms
        self._steps = db.execute("SELECT from_ms, until_ms FROM lifecycle_step").fetchall()

    def has_passed(self, start_ms: int, end_ms: int) -> bool:
        """Return True if a period is over, after extending it by the clock steps since its start."""
        return end_ms <= self._now_ms and end_ms <= self._now_ms - sum(
            until_ms - max(from_ms, start_ms) for from_ms, until_ms in self._steps if until_ms > start_ms
        )

    def time_of_revision(self, revision: int) -> int:
        """Return the earliest time at which the revision is known to have existed."""
        found = self._db.execute(
            "SELECT (SELECT time_ms FROM event WHERE revision >= :at ORDER BY revision LIMIT 1),"
            " (SELECT time_ms FROM lifecycle_hour WHERE revision >= :at ORDER BY revision LIMIT 1)",
            {"at": revision},
        ).fetchone()
        return min((one for one in found if one is not None), default=self._now_ms)


def last_undated_revision(db: sqlite3.Connection, meta: StateMeta) -> int:
    """Return the revision that precedes the oldest event."""
    oldest = db.execute("SELECT since FROM event ORDER BY revision LIMIT 1").fetchone()
    return meta.revision if oldest is None else int(oldest[0])


def date_current_revision(db: sqlite3.Connection, meta: StateMeta) -> None:
    last = db.execute("SELECT time_ms FROM lifecycle_hour ORDER BY revision DESC LIMIT 1").fetchone()
    if last is None or meta.clock_ms >= last[0] + meta.rules.lifecycle_interval_ms_max:
        db.execute("INSERT OR IGNORE INTO lifecycle_hour VALUES (?, ?)", (meta.revision, meta.clock_ms))
        if meta.rules.lifecycle_dated_revisions_max:
            _thin_dated_revisions(db, meta)


def _thin_dated_revisions(db: sqlite3.Connection, meta: StateMeta) -> None:
    """Delete a row if there are too many. Its revisions then get the time of the next row, which makes their ages too
    low. So choose the row that leaves the smallest gap in proportion to its age."""
    rows_max = meta.rules.lifecycle_dated_revisions_max
    if not db.execute("SELECT 1 FROM lifecycle_hour LIMIT 1 OFFSET ?", (rows_max,)).fetchone():
        return
    query = "SELECT revision, time_ms FROM lifecycle_hour ORDER BY revision LIMIT ?"
    revisions, times_ms = zip(*db.execute(query, (rows_max + 1,)), strict=True)

    def gap_per_age(position: int) -> float:
        gap_ms: int = times_ms[position + 1] - times_ms[position - 1]
        age_ms: int = meta.clock_ms - times_ms[position - 1]
        return gap_ms / max(age_ms, 1)

    least_needed = min(range(1, rows_max), key=gap_per_age)
    db.execute("DELETE FROM lifecycle_hour WHERE revision = ?", (revisions[least_needed],))


def record_skipped_time(db: sqlite3.Connection, meta: StateMeta, time_ms: int, step: ClockStep | None) -> None:
    """Record the step, if any, by which the state's time is about to advance to ``time_ms``. A leader can fail before
    it reports a step, so a gap that regular passes would not have left counts as one, too."""
    if time_ms - meta.clock_ms > 2 * meta.rules.lifecycle_interval_ms_max:
        skipped = meta.clock_ms, time_ms
    elif step is not None and meta.clock_ms <= step.from_ms:
        skipped = step.from_ms, step.from_ms + step.length_ms
    else:
        return
    if meta.format >= Since.LIFECYCLE and db.execute("SELECT 1 FROM lifecycle LIMIT 1").fetchone():
        db.execute("INSERT INTO lifecycle_step VALUES (NULL, ?, ?)", skipped)
        db.execute(
            "DELETE FROM lifecycle_step WHERE id <= (SELECT max(id) FROM lifecycle_step) - ?",
            (meta.rules.lifecycle_clock_steps_max,),
        )


def rewind_lifecycle_times(db: sqlite3.Connection, meta: StateMeta, now_ms: int) -> None:
    """Clamp all times to ``now_ms``, to which ``SetClock`` rewinds the state's time."""
    if meta.format < Since.LIFECYCLE:
        return
    for statement in (
        "DELETE FROM lifecycle_step WHERE from_ms >= :now",
        "UPDATE lifecycle_step SET until_ms = :now WHERE until_ms > :now",
        "UPDATE lifecycle_hour SET time_ms = :now WHERE time_ms > :now",
        "UPDATE lifecycle SET set_ms = min(set_ms, :now), passed_ms = min(passed_ms, :now),"
        " late_ms = late_ms - due_ms + :now, due_ms = :now WHERE due_ms > :now",
    ):
        db.execute(statement, {"now": now_ms})
