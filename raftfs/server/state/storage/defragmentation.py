"""Defragmentation: moves the rows of half-empty database pages into fewer pages, so that the file can shrink.

SQLite merges pages only when they are less than a third full, so deleting every second tiny file frees no page. A step
deletes a range of rows and reinserts them, and is rolled back if that frees nothing.
"""

from typing import Any, Final

from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.repacking import ReclaimStepBudget

DEFRAGMENT_PRUNED_PERCENTS: Final = 5  # rows that are pruned between two defragmentations, when space is short
DEFRAGMENT_ROWS_MAX: Final = 2000  # in one step

_PER_FILE_TABLES: Final = (("content", ("id",)), ("version", ("inode",)), ("dirent", ("parent", "name")))
"""The tables with one row per file, each with its primary key, which consists of its first columns."""


class Defragmenter:
    """Makes one pass over the tables after startup, and another whenever many rows have been pruned."""

    def __init__(self, db: StateConnection) -> None:
        self._db = db
        self._table_index, self._last_key = 0, tuple[Any, ...]()  # the position of the current pass
        self._scanned_rows = 0  # since the last pass started

    def step(self, budget: ReclaimStepBudget) -> bool:
        """Defragment one batch of rows. Return False if there is nothing to do. Raises raw SQLite errors."""
        if self._table_index == len(_PER_FILE_TABLES):
            if self._db.pruned_rows * 100 <= self._scanned_rows * DEFRAGMENT_PRUNED_PERCENTS:
                return False
            self._table_index = self._scanned_rows = self._db.pruned_rows = 0
        table, key = _PER_FILE_TABLES[self._table_index]
        columns, marks = ", ".join(key), ", ".join("?" * len(key))
        later = f"({columns}) > ({marks})" if self._last_key else "1"
        rows = self._read_row_batch(f"SELECT * FROM {table} WHERE {later} ORDER BY {columns}", budget)
        if not rows:
            self._table_index, self._last_key = self._table_index + 1, ()
            return True
        last = rows[-1][: len(key)]
        self._db.execute("BEGIN IMMEDIATE")
        try:
            used = self._used_pages()
            self._db.execute(
                f"DELETE FROM {table} WHERE {later} AND ({columns}) <= ({marks})", (*self._last_key, *last)
            )
            self._db.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * len(rows[0]))})", rows)
            if self._used_pages() < used:
                self._db.execute("COMMIT")
        finally:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")
        self._last_key, self._scanned_rows = last, self._scanned_rows + len(rows)
        return True

    def _read_row_batch(self, query: str, budget: ReclaimStepBudget) -> list[tuple[Any, ...]]:
        rows, size = [], 0
        cursor = self._db.execute(query, self._last_key)
        for row in cursor:
            rows.append(row)
            size += sum(len(value) if isinstance(value, bytes | str) else 8 for value in row)
            if size >= budget.size // 4 or len(rows) >= DEFRAGMENT_ROWS_MAX:  # their pages may be a third full
                break
        cursor.close()
        return rows

    def _used_pages(self) -> int:
        query = "SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count"
        return int(self._db.execute(query).fetchone()[0])
