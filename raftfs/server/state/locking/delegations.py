"""Delegations: one lease manages all locks of a file locally, so that they need no log entries.

Meanwhile the state does not know these locks, so it lets no client lock the file (see ``locks``). The delegate reports
its locks when it returns the delegation. If its lease ends first, they end with it, like all locks.
"""

import sqlite3
from typing import Final

from raftfs.server.state.commands import Delegation
from raftfs.server.state.locking.file_lock_keys import parse_file_lock_key

_SELECT_ACTIVE: Final = (
    "SELECT path, token, number, holder FROM delegation JOIN lease USING (token) WHERE expires_at_ms > ?"
)


def find_delegation(db: sqlite3.Connection, keys: list[str], now_ms: int) -> Delegation | None:
    """Return the first delegation under one of these keys (see ``file_lock_keys``) that is active at ``now_ms``, if
    any."""
    for key in keys:
        if (row := db.execute(f"{_SELECT_ACTIVE} AND path = ?", (now_ms, key)).fetchone()) is not None:
            return _delegation_from_row(*row)
    return None


def list_delegations(db: sqlite3.Connection, name: str, token: int, now_ms: int) -> list[Delegation]:
    """Return the delegations of a lease, sorted by key; an empty list if the lease has ended by ``now_ms``."""
    rows = db.execute(f"{_SELECT_ACTIVE} AND name = ? AND token = ? ORDER BY path", (now_ms, name, token))
    return [_delegation_from_row(*row) for row in rows]


def _delegation_from_row(key: str, token: int, number: int, holder: str) -> Delegation:
    path, inode = parse_file_lock_key(key)
    return Delegation(path, token, number, holder, inode)
