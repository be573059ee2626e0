"""Keeps revisions and fencing tokens from repeating when a cluster takes the place of another.

The other cluster may have used numbers that no copy knows of, so both counters skip a wide gap. They also never restart
below the time in microseconds, because two clusters that are restored from one backup would skip to the same number.
That still leaves them below 2^53, which every JSON parser reads exactly.

A restore sends ``SkipCounters``, and a promotion skips in its own transaction. A recovery is recognized by the leap in
the term of its log entry. That entry has no time, so two recoveries from the same log skip to the same number.
"""

import sqlite3

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Result, SkipCounters
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.subtree_changes import start_subtree_changes


def load_highest_fencing_token(db: sqlite3.Connection) -> int:
    row = db.execute("SELECT seq FROM sqlite_sequence WHERE name = 'lease'").fetchone()
    return 0 if row is None else int(row[0])


def skip_used_numbers(db: sqlite3.Connection, meta: StateMeta, used: int = 0) -> None:
    """Move both counters past their own values and ``used``. Does nothing before data format 6."""
    gap = meta.rules.recovery_revision_gap
    if not gap:
        return
    highest = max(meta.revision, load_highest_fencing_token(db), used)
    time_us = min(meta.clock_ms, meta.rules.recovery_time_ms_max) * 1000  # the clock may be wrong
    meta.revision = max(highest + gap, time_us)
    db.execute("DELETE FROM sqlite_sequence WHERE name = 'lease'")
    db.execute("INSERT INTO sqlite_sequence VALUES ('lease', ?)", (meta.revision,))
    if meta.format >= Since.SUBTREE_CHANGES:
        start_subtree_changes(db, meta.revision)


def skip_counters(db: sqlite3.Connection, meta: StateMeta, command: SkipCounters) -> Result:
    check_range("the highest used number", command.used, 0, meta.rules.followed_revision_max)
    lowest = min(meta.revision, load_highest_fencing_token(db))
    if lowest < command.used + meta.rules.recovery_revision_gap:  # otherwise this is a repetition
        skip_used_numbers(db, meta, command.used)
    return Result(Code.OK, meta.revision)


def is_recovery_entry(meta: StateMeta, term: int) -> bool:
    """Return True if the next log entry, which has this term, is the one that a quorum recovery has appended."""
    return 0 < meta.rules.recovery_term_gap <= term - meta.applied_term
