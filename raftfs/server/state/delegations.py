"""Delegations: one lease decides all locks of a file by itself, so that these need no entry of the log.

Meanwhile the state does not know these locks, so it lets no client lock the file (``locks``). The delegate names them
when it gives the delegation back. If its lease ends before, they end with it, as all locks do.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from raftfs.server.state.commands import Delegate, Delegation
from raftfs.server.state.versions import COMMANDS_SINCE

DELEGATIONS_SINCE: Final = COMMANDS_SINCE[Delegate]
"""The data format in which the table was added."""

_ALIVE: Final = "SELECT path, token, number, holder FROM delegation JOIN lease USING (token) WHERE expires_at_ms > ?"


def find_delegation(db: sqlite3.Connection, path: str, now_ms: int) -> Delegation | None:
    """Return the delegation of the file at ``path``; None if it has none at the time ``now_ms``."""
    row = db.execute(f"{_ALIVE} AND path = ?", (now_ms, path)).fetchone()
    return None if row is None else Delegation(*row)


def list_delegations(db: sqlite3.Connection, name: str, token: int, now_ms: int) -> list[Delegation]:
    """Return the delegations of a lease, by path; none if it has ended by the time ``now_ms``."""
    rows = db.execute(f"{_ALIVE} AND name = ? AND token = ? ORDER BY path", (now_ms, name, token))
    return [Delegation(*row) for row in rows]
