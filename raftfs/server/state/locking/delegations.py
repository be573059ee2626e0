"""Delegations: one lease decides all locks of a file by itself, so that these need no entry of the log.

Meanwhile the state does not know these locks, so it lets no client lock the file (``locks``). The delegate names them
when it gives the delegation back. If its lease ends before, they end with it, as all locks do.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from raftfs.server.state.commands import Delegate, Delegation
from raftfs.server.state.formats import COMMANDS_SINCE
from raftfs.server.state.locking.lock_keys import parse_lock_key

DELEGATIONS_SINCE: Final = COMMANDS_SINCE[Delegate]
"""The data format in which the table was added."""

_ALIVE: Final = "SELECT path, token, number, holder FROM delegation JOIN lease USING (token) WHERE expires_at_ms > ?"


def find_delegation(db: sqlite3.Connection, keys: list[str], now_ms: int) -> Delegation | None:
    """Return the first delegation under one of these keys (``lock_keys``); None if there is none at ``now_ms``."""
    for key in keys:
        if (row := db.execute(f"{_ALIVE} AND path = ?", (now_ms, key)).fetchone()) is not None:
            return _delegation(*row)
    return None


def list_delegations(db: sqlite3.Connection, name: str, token: int, now_ms: int) -> list[Delegation]:
    """Return the delegations of a lease, by key; none if it has ended by the time ``now_ms``."""
    rows = db.execute(f"{_ALIVE} AND name = ? AND token = ? ORDER BY path", (now_ms, name, token))
    return [_delegation(*row) for row in rows]


def _delegation(key: str, token: int, number: int, holder: str) -> Delegation:
    path, inode = parse_lock_key(key)
    return Delegation(path, token, number, holder, inode)
