"""*Steady time*: a count of milliseconds that advances with the state's time, but not with its steps.

Object locks and locked snapshots end by steady time, so setting the clocks does not shorten them. It never decreases,
not even with ``SetClock``. A step cannot be told from a period in which all members were down, so neither counts.

A leader can fail before it has reported a step. Therefore no single command advances steady time by more than
``steady_advance_ms_max``, and while anything is locked, an idle leader proposes a ``Prune`` more often than that.
"""

from __future__ import annotations

import sqlite3

from raftfs.server.state.rules import Rules


def steady_advance_ms(advance_ms: int, rules: Rules) -> int:
    """Return how much of an advance of the state's time, without reported steps, counts as steady time."""
    return max(0, min(advance_ms, rules.steady_advance_ms_max))


def load_steady_ms(db: sqlite3.Connection, now_ms: int, rules: Rules) -> int:
    """Return the steady time that a command with the timestamp ``now_ms`` would see. For readers of format 5 or later;
    commands use ``StateMeta.steady_ms``."""
    steady_ms, clock_ms = db.execute("SELECT steady_ms, clock_ms FROM meta").fetchone()
    return int(steady_ms) + steady_advance_ms(now_ms - clock_ms, rules)


def is_tick_due(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    """Return True if the last command is so old that steady time needs another one in order not to fall behind."""
    return bool(now_ms - db.execute("SELECT clock_ms FROM meta").fetchone()[0] >= rules.steady_advance_ms_max // 4)
