"""Batches the name lookups for the files that one log entry creates or deletes."""

import sqlite3
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Any, Final

from raftfs.common import paths
from raftfs.server.state.tables.namespace import VersionRow

BATCH_MAX: Final = 32
_BATCH_SIZES: Final = (1, 4, 8, 16, BATCH_MAX)  # few sizes, so that their prepared statements stay cached
_LOOKUP: Final = (
    "SELECT name, d.rev_from, v.inode, v.rev_from, size, created_ms, modified_ms, content, content_type, metadata"
    " FROM dirent d CROSS JOIN version v ON v.inode = d.inode WHERE parent = ? AND name IN"
)


def execute_with_list(
    db: sqlite3.Connection, sql: str, parameters: Sequence[Any], values: Sequence[str]
) -> sqlite3.Cursor:
    """Execute a statement that ends with ``IN``, for 1 to BATCH_MAX ``values``."""
    size = next(size for size in _BATCH_SIZES if size >= len(values))
    return db.execute(_append_list(sql, size), (*parameters, *values, *[None] * (size - len(values))))


@cache
def _append_list(sql: str, size: int) -> str:
    return f"{sql} ({', '.join('?' * size)})"


class NamePrefetcher:
    """Prefetches the names that upcoming commands will look up. Call ``invalidate`` before changing any entry
    other than the one that was just looked up."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._expected: dict[str, list[str]] = {}  # directory → names that will be looked up
        self._cache: dict[tuple[int, str], tuple[int, VersionRow] | None] = {}  # (parent, name) → result of ``lookup``

    def expect_paths(self, files: Iterable[str]) -> None:
        """Register the paths that upcoming commands will look up, in approximately this order."""
        self._expected.clear()
        self._cache.clear()
        for path in files:
            parent, name = paths.split(path)
            self._expected.setdefault(parent, []).append(name)
        for names in self._expected.values():
            names.reverse()

    def invalidate(self) -> None:
        self._cache.clear()

    def lookup(self, directory: str, parent: int, name: str) -> tuple[int, VersionRow] | None:
        """Return the revision at which an entry got its name, and its current version; None if there is no such entry.
        ``directory``: the path of ``parent``."""
        if (parent, name) not in self._cache:
            expected = self._expected.get(directory, [])
            names = [*{name, *expected[1 - BATCH_MAX :]}]
            del expected[1 - BATCH_MAX :]
            self._cache.update(dict.fromkeys([(parent, each) for each in names]))
            for row in execute_with_list(self._db, _LOOKUP, (parent,), names):
                self._cache[parent, row[0]] = row[1], VersionRow._make(row[2:])
        return self._cache.pop((parent, name))  # the command may change the entry
