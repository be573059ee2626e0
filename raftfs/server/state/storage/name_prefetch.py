"""Batches the name lookups for the files that one log entry creates."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from typing import Final

from raftfs import paths
from raftfs.server.state.storage import namespace

_NAMES_AT_ONCE: Final = 32
_NAMES_FEW: Final = 8
_QUERIES: Final = {
    number: f"SELECT name, inode FROM dirent WHERE parent = ? AND name IN ({', '.join('?' * number)})"
    for number in (_NAMES_FEW, _NAMES_AT_ONCE)
}
_NAMES_MIN: Final = 4  # a smaller batch is slower than individual lookups


class NamesAhead:
    """Prefetches the names that upcoming commands will look up. Call ``invalidate`` before any name changes."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._expected: dict[str, list[str]] = {}  # directory → names that will be looked up
        self._found: dict[tuple[int, str], int | None] = {}  # (parent, name) → inode

    def expect(self, files: Iterable[str]) -> None:
        """Announce the paths that will be looked up, in approximately this order."""
        self._expected.clear()
        self._found.clear()
        for path in files:
            parent, name = paths.split(path)
            self._expected.setdefault(parent, []).append(name)
        for names in self._expected.values():
            names.reverse()

    def forget(self) -> None:
        self._found.clear()

    def lookup(self, directory: str, parent: int, name: str) -> int | None:
        """Like ``namespace.lookup``, but batched. ``directory``: the path of ``parent``."""
        place = parent, name
        if place not in self._found:
            names = self._expected.get(directory, ())
            if len(names) < _NAMES_MIN:
                return namespace.lookup(self._db, parent, name)
            self._find(parent, names[-_NAMES_AT_ONCE:])
            del names[-_NAMES_AT_ONCE:]
            if place not in self._found:
                return namespace.lookup(self._db, parent, name)
        return self._found[place]

    def _find(self, parent: int, names: list[str]) -> None:
        self._found.update(dict.fromkeys([(parent, name) for name in names]))
        number = _NAMES_FEW if len(names) <= _NAMES_FEW else _NAMES_AT_ONCE
        rows = self._db.execute(_QUERIES[number], (parent, *names, *names[:1] * (number - len(names))))
        self._found.update({(parent, name): inode for name, inode in rows})
