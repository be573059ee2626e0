"""Buffers the rows that commands insert and the names that they delete, so that many commands share SQL statements.

Most commands create or delete files and do not read each other's rows. The buffer is flushed before a command that
might read them, and before the commit. Entries of plain writes share it; all others begin and end with it empty.
"""

import sqlite3
from collections.abc import Sequence
from functools import cache
from itertools import chain
from typing import Any, Final

from raftfs.server.state.tables.name_prefetch import BATCH_MAX, NamePrefetcher, execute_with_list

_COLUMN_COUNTS: Final = {
    "content": 2,
    "version": 8,
    "dirent": 4,
    "dirent_past": 7,
    "removal": 2,
    "event": 4,
    "name_end": 4,
    "outcome": 5,
    "authorship (revision, author, delayed)": 3,
}
_ROWS_PER_INSERT: Final = 32  # one multi-row INSERT is much cheaper than several single-row ones
_DELETE_NAMES: Final = "DELETE FROM dirent WHERE parent = ? AND name IN"


class InsertBuffer:
    """Rows waiting to be inserted. Call ``flush`` before reading a buffered table (see ``_COLUMN_COUNTS``). A lookup
    needs no flush if it is not in ``names`` (created or deleted files, as (parent, name)) or ``keys`` (buffered
    idempotency keys); ``prefetcher`` serves such name lookups."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._rows: dict[str, list[Sequence[Any]]] = {table: [] for table in _COLUMN_COUNTS}
        self._deleted_names: dict[int, list[str]] = {}  # by parent
        self.names = set[tuple[int, str]]()
        self.keys = set[str]()
        self.prefetcher = NamePrefetcher(db)
        self.flushed_rows = 0

    def add(self, table: str, row: Sequence[Any]) -> None:
        self._rows[table].append(row)

    def retire_name(self, parent: int, name: str, inode: int, since: int, until: int, now_ms: int) -> None:
        """Like ``namespace.retire_name``, for a deleted file that had this name in the revisions [since, until)."""
        self._deleted_names.setdefault(parent, []).append(name)
        self.names.add((parent, name))
        self.add("dirent_past", (parent, name, inode, since, until, now_ms, 1))

    def flush(self) -> None:
        if any(self._rows.values()):  # a deleted name has a row too
            self._write_rows()
        self._clear_names_and_keys()

    def _write_rows(self) -> None:
        for parent, names in self._deleted_names.items():
            for at in range(0, len(names), BATCH_MAX):
                execute_with_list(self._db, _DELETE_NAMES, (parent,), names[at : at + BATCH_MAX])
            self.flushed_rows += len(names)
        for table, rows in self._rows.items():
            if not rows:
                continue
            for at in range(0, len(rows), _ROWS_PER_INSERT):
                batch = rows[at : at + _ROWS_PER_INSERT]
                self._db.execute(_insert_sql(table, len(batch)), [*chain.from_iterable(batch)])
            self.flushed_rows += len(rows)
            rows.clear()

    def discard(self) -> None:
        for rows in self._rows.values():
            rows.clear()
        self._clear_names_and_keys()

    def _clear_names_and_keys(self) -> None:
        self._deleted_names.clear()
        self.names.clear()
        self.keys.clear()
        self.prefetcher.invalidate()


@cache
def _insert_sql(table: str, rows: int) -> str:
    row = f"({', '.join('?' * _COLUMN_COUNTS[table])})"
    return f"INSERT INTO {table} VALUES {', '.join([row] * rows)}"
