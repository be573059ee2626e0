"""Rows that commands add and that wait, so that those of many commands are inserted with few statements.

Most commands make new files, and none of them reads what another one has added. So their rows wait until a command
comes that might read them, or until the entry ends.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from functools import cache
from itertools import chain
from typing import Any, Final

from raftfs.server.state.storage.name_prefetch import NamesAhead

_COLUMNS: Final = {"content": 2, "version": 8, "dirent": 4, "event": 4, "outcome": 5}
_ROWS_AT_ONCE: Final = 32  # an insertion of several rows costs much less than several ones


class NewRows:
    """The rows that wait. No table in ``_COLUMNS`` may be read before ``insert``, except for what ``names`` and
    ``keys`` rule out: the names of waiting files, as (parent, name), and the idempotency keys of waiting outcomes.
    ``ahead``: looks for other names."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._rows: dict[str, list[Sequence[Any]]] = {table: [] for table in _COLUMNS}
        self.names = set[tuple[int, str]]()
        self.keys = set[str]()
        self.ahead = NamesAhead(db)
        self.inserted = 0  # how many rows so far

    def add(self, table: str, row: Sequence[Any]) -> None:
        self._rows[table].append(row)

    def insert(self) -> None:
        """Insert all rows that wait."""
        for table, rows in self._rows.items():
            for at in range(0, len(rows), _ROWS_AT_ONCE):
                several = rows[at : at + _ROWS_AT_ONCE]
                self._db.execute(_insertion(table, len(several)), [*chain.from_iterable(several)])
            self.inserted += len(rows)
            rows.clear()
        self._forget()

    def discard(self) -> None:
        """Drop the rows that wait, as the commands that added them are undone."""
        for rows in self._rows.values():
            rows.clear()
        self._forget()

    def _forget(self) -> None:
        self.names.clear()
        self.keys.clear()
        self.ahead.forget()


@cache
def _insertion(table: str, rows: int) -> str:
    row = f"({', '.join('?' * _COLUMNS[table])})"
    return f"INSERT INTO {table} VALUES {', '.join([row] * rows)}"
