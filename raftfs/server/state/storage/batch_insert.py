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

from raftfs.server.state.storage.name_prefetch import NamePrefetcher

_COLUMN_COUNTS: Final = {"content": 2, "version": 8, "dirent": 4, "event": 4, "outcome": 5}
_ROWS_PER_INSERT: Final = 32  # one multi-row INSERT is much cheaper than several single-row ones


class InsertBuffer:
    """Rows waiting to be inserted. Call ``flush`` before reading a buffered table (see ``_COLUMN_COUNTS``). A lookup
    needs no flush if it is not in ``names`` (buffered files, as (parent, name)) or ``keys`` (buffered idempotency
    keys); ``prefetcher`` serves such name lookups."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._rows: dict[str, list[Sequence[Any]]] = {table: [] for table in _COLUMN_COUNTS}
        self.names = set[tuple[int, str]]()
        self.keys = set[str]()
        self.prefetcher = NamePrefetcher(db)
        self.flushed_rows = 0

    def add(self, table: str, row: Sequence[Any]) -> None:
        self._rows[table].append(row)

    def flush(self) -> None:
        for table, rows in self._rows.items():
            for at in range(0, len(rows), _ROWS_PER_INSERT):
                batch = rows[at : at + _ROWS_PER_INSERT]
                self._db.execute(_insert_sql(table, len(batch)), [*chain.from_iterable(batch)])
            self.flushed_rows += len(rows)
            rows.clear()
        self._clear_lookup_caches()

    def discard(self) -> None:
        for rows in self._rows.values():
            rows.clear()
        self._clear_lookup_caches()

    def _clear_lookup_caches(self) -> None:
        self.names.clear()
        self.keys.clear()
        self.prefetcher.invalidate()


@cache
def _insert_sql(table: str, rows: int) -> str:
    row = f"({', '.join('?' * _COLUMN_COUNTS[table])})"
    return f"INSERT INTO {table} VALUES {', '.join([row] * rows)}"
