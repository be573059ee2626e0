"""The paths of past versions. A row does not know its path, so a path is first guessed or nominated, then verified."""

import sqlite3
from collections import defaultdict
from typing import Final, NamedTuple

import msgspec

from raftfs.common import paths
from raftfs.server.state.queries.events import Change
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE

_NAME_AT_SQL: Final = f"""
    SELECT parent, name, inode, rev_from, {INTEGER_MAX}, 0, 0 FROM dirent
    WHERE parent = :parent AND name = :name AND rev_from <= :at UNION ALL
    SELECT * FROM (SELECT * FROM dirent_past WHERE parent = :parent AND name = :name AND rev_from <= :at
        ORDER BY rev_from DESC LIMIT 1) WHERE rev_to > :at"""


class NameRow(NamedTuple):
    """A row of ``dirent_past``, or of ``dirent`` if ``rev_to`` is INTEGER_MAX."""

    parent: int
    name: str
    inode: int
    rev_from: int
    rev_to: int
    ended_ms: int
    gone: int


def names_at(db: sqlite3.Connection, path: str, revision: int) -> list[NameRow]:
    """Return the row of each name on a path, or none if the path did not exist at ``revision``."""
    names = []
    parent = ROOT_INODE
    for name in paths.components(path):
        row = db.execute(_NAME_AT_SQL, {"parent": parent, "name": name, "at": revision}).fetchone()
        if row is None:
            return []
        names.append(NameRow(*row))
        parent = names[-1].inode
    return names


def had_path_throughout(db: sqlite3.Connection, inode: int, path: str, first: int, last: int) -> bool:
    """Return True if the history shows that a file had this path at all revisions from ``first`` to ``last``."""
    names = names_at(db, path, first)
    return bool(names) and names[-1].inode == inode and all(name.rev_to > last for name in names)


class PathGuesser:
    """Guesses from the events, as far as they are retained. Valid for one command."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._read_events: set[int] = set()
        self._by_revision = defaultdict[int, set[str]](set)  # of the version that a change describes
        self._before_renames = defaultdict[int, set[str]](set)  # likewise

    def guess(self, inode: int, rev_from: int, rev_to: int) -> set[str]:
        """Return the paths at which a version was forgotten, written, replaced or deleted."""
        self._read_event(rev_from)
        self._read_event(rev_to)
        forgotten = self._db.execute("SELECT path FROM forgotten WHERE inode = ? AND revision = ?", (inode, rev_from))
        return {path for (path,) in forgotten} | self._by_revision[rev_from] | self._by_revision[rev_to]

    def guess_before_rename(self, rev_from: int, named_at: int) -> set[str]:
        """Return where a version was before it got a name at the revision ``named_at``, if that was a rename."""
        self._read_event(named_at)
        return self._before_renames[rev_from]

    def _read_event(self, revision: int) -> None:
        (last,) = self._db.execute("SELECT min(revision) FROM event WHERE revision >= ?", (revision,)).fetchone()
        if last is None or last in self._read_events:
            return
        self._read_events.add(last)
        (changes,) = self._db.execute("SELECT changes FROM event WHERE revision = ?", (last,)).fetchone()
        for change in msgspec.msgpack.decode(changes, type=list[Change]):
            self._by_revision[change.revision].add(change.path)
            if change.kind == "renamed" and change.source is not None:
                self._before_renames[change.revision].add(change.source)
