"""Batches the name lookups for the files that one log entry creates."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from typing import Final

from raftfs import paths
from raftfs.server.state.storage import namespace

_LARGE_BATCH: Final = 32
_SMALL_BATCH: Final = 8
_QUERY_BY_BATCH_SIZE: Final = {
    number: f"SELECT name, inode FROM dirent WHERE parent = ? AND name IN ({', '.join('?' * number)})"
    for number in (_SMALL_BATCH, _LARGE_BATCH)
}
_BATCH_MIN: Final = 4  # a smaller batch is slower than individual lookups


class NamePrefetcher:
    """Prefetches the names that upcoming commands will look up. Call ``invalidate`` before any name changes."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._expected: dict[str, list[str]] = {}  # directory → names that will be looked up
        self._cache: dict[tuple[int, str], int | None] = {}  # (parent, name) → inode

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

    def lookup(self, directory: str, parent: int, name: str) -> int | None:
        """Like ``namespace.lookup_inode``, but batched. ``directory``: the path of ``parent``."""
        key = parent, name
        if key not in self._cache:
            names = self._expected.get(directory, ())
            if len(names) < _BATCH_MIN:
                return namespace.lookup_inode(self._db, parent, name)
            self._fetch_batch(parent, names[-_LARGE_BATCH:])
            del names[-_LARGE_BATCH:]
            if key not in self._cache:
                return namespace.lookup_inode(self._db, parent, name)
        return self._cache[key]

    def _fetch_batch(self, parent: int, names: list[str]) -> None:
        self._cache.update(dict.fromkeys([(parent, name) for name in names]))
        number = _SMALL_BATCH if len(names) <= _SMALL_BATCH else _LARGE_BATCH
        rows = self._db.execute(_QUERY_BY_BATCH_SIZE[number], (parent, *names, *names[:1] * (number - len(names))))
        self._cache.update({(parent, name): inode for name, inode in rows})
