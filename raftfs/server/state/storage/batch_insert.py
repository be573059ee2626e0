"""Buffers the rows that commands insert, so that the rows of many commands need only a few SQL statements.

Most commands create files and do not read each other's rows. The buffer is flushed before a command that might read
them, and at the end of the entry.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from functools import cache
from itertools import chain
from typing import Any, Final

from raftfs.server.state.storage.name_prefetch import NamesAhead

_COLUMNS: Final = {"content": 2, "version": 8, "dirent": 4, "event": 4, "outcome": 5}
_ROWS_AT_ONCE: Final = 32  # one multi-row INSERT is much cheaper than several single-row ones


class NewRows:
    """Rows waiting to be inserted. Call ``flush`` before reading a table in ``_COLUMN_COUNTS``, unless ``names`` (the
    buffered files, as (parent, name)) or ``keys`` (the buffered idempotency keys) shows that the read is unaffected.
    ``prefetcher`` looks up all other names."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._rows: dict[str, list[Sequence[Any]]] = {table: [] for table in _COLUMNS}
        self.names = set[tuple[int, str]]()
        self.keys = set[str]()
        self.ahead = NamesAhead(db)
        self.inserted = 0

    def add(self, table: str, row: Sequence[Any]) -> None:
        self._rows[table].append(row)

    def insert(self) -> None:
        for table, rows in self._rows.items():
            for at in range(0, len(rows), _ROWS_AT_ONCE):
                several = rows[at : at + _ROWS_AT_ONCE]
                self._db.execute(_insertion(table, len(several)), [*chain.from_iterable(several)])
            self.inserted += len(rows)
            rows.clear()
        self._forget()

    def discard(self) -> None:
        """Drop the buffered rows, because their commands were rolled back."""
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
