"""Looks for the names of an entry's new files in the tree, those of many commands with one query."""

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
_NAMES_MIN: Final = 4  # a query for fewer names costs more than one for each of them


class NamesAhead:
    """Finds names that the next commands will look for. ``forget`` has to be called before names in the tables
    change."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._expected: dict[str, list[str]] = {}  # directory → names that will be asked for
        self._found: dict[tuple[int, str], int | None] = {}  # (parent, name) → inode

    def expect(self, files: Iterable[str]) -> None:
        """Prepare for questions about these paths, in about this order."""
        self._expected.clear()
        self._found.clear()
        for path in files:
            parent, name = paths.split(path)
            self._expected.setdefault(parent, []).append(name)
        for names in self._expected.values():
            names.reverse()

    def forget(self) -> None:
        """Drop what was found, as names change."""
        self._found.clear()

    def lookup(self, directory: str, parent: int, name: str) -> int | None:
        """Return the same as ``namespace.lookup``. ``directory``: the path of ``parent``."""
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
