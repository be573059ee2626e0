"""*Steady time*: a count of milliseconds that advances with the state's time, but not with its steps.

Object locks and locked snapshots end by steady time, so setting the clocks does not shorten them. It never decreases,
not even with ``SetClock``. A step cannot be told from a period in which all members were down, so neither counts.

While anything is locked, the leader reports a step within seconds, but it can fail first. Therefore no single command
advances steady time by more than ``steady_advance_ms_max``, and an idle leader proposes a ``Prune`` more often.
"""

import sqlite3

from raftfs.compatibility.formats import Since
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format


def steady_advance_ms(advance_ms: int, rules: Rules) -> int:
    """Return how much of an advance of the state's time, without reported steps, counts as steady time."""
    return max(0, min(advance_ms, rules.steady_advance_ms_max))


def load_steady_ms(db: sqlite3.Connection, now_ms: int, rules: Rules) -> int:
    """Return the steady time that a command with the timestamp ``now_ms`` would see. For readers of format 5 or later;
    commands use ``StateMeta.steady_ms``."""
    steady_ms, clock_ms = db.execute("SELECT steady_ms, clock_ms FROM meta").fetchone()
    return int(steady_ms) + steady_advance_ms(now_ms - clock_ms, rules)


def is_anything_locked(db: sqlite3.Connection) -> bool:
    """Return True if a version or snapshot depends on steady time."""
    query = "SELECT 1 FROM locked_version UNION ALL SELECT 1 FROM snapshot WHERE steady_end_ms LIMIT 1"
    return active_format(db) >= Since.STEADY_TIME and bool(db.execute(query).fetchone())


def is_tick_due(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    """Return True if the last command is so old that steady time needs another one in order not to fall behind."""
    return bool(now_ms - db.execute("SELECT clock_ms FROM meta").fetchone()[0] >= rules.steady_advance_ms_max // 4)
