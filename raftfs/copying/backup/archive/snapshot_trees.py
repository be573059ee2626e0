"""The trees of a backup's snapshots, each stored as its differences from the next later tree.

The entry of a path in a snapshot is therefore its first difference at or after the snapshot's revision or, if there is
none, its entry in the backup's current tree.
"""

import heapq
import sqlite3
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple, cast

from raftfs.common import paths
from raftfs.copying.backup.archive.manifest import AbsentLine, Difference, EntryLine, decode_line, encode_line


class Transition(NamedTuple):
    """A path that has the entry ``new`` in one tree, and the ``old`` ones in others."""

    old: list[Difference]
    new: Difference


class SnapshotTrees:
    """The differences of all snapshots, in a temporary database that spills to disk. ``revision`` is that of the
    current tree. Methods block."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.bases: dict[int, int] = {}  # a snapshot's revision → that of the tree from which it differs
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute("CREATE TABLE difference (key BLOB, revision INTEGER, line BLOB, PRIMARY KEY (key, revision))")
        self._db.execute("CREATE INDEX by_revision ON difference (revision, key)")

    def add(self, revision: int, lines: Iterable[Difference]) -> None:
        rows = ((_key(line.path), revision, encode_line(line)) for line in lines)
        self._db.executemany("INSERT OR REPLACE INTO difference VALUES (?, ?, ?)", rows)

    def entries(self, revision: int, current: Iterator[EntryLine]) -> Iterator[EntryLine]:
        """Yield the whole tree at ``revision``, given the ``current`` tree."""
        # With min(), SQLite takes the other columns from the row that has the minimum.
        query = "SELECT line, min(revision) FROM difference WHERE +revision >= ? GROUP BY key ORDER BY key"
        differences = (_decode(line) for line, _ in self._db.execute(query, (revision,)))
        merged: Iterator[Difference] = heapq.merge(
            differences, current, key=lambda line: paths.tree_order_key(line.path)
        )
        for _, same_path in groupby(merged, key=lambda line: line.path):
            first = next(same_path)  # the merge is stable, so a difference comes first
            if not isinstance(first, AbsentLine):
                yield first

    def add_current_entries(self, current: Iterable[EntryLine]) -> None:
        """Record what the current tree has at the paths that differ anywhere, which ``transitions`` needs."""
        self.add(self.revision, (line for line in current if self._has_path(line.path)))

    def _has_path(self, path: str) -> bool:
        return self._db.execute("SELECT 1 FROM difference WHERE key = ?", (_key(path),)).fetchone() is not None

    def all_entries_at(self, path: str) -> list[Difference]:
        """Return the entries that a path has in the various trees; none if it is the same in all."""
        rows = self._db.execute("SELECT line FROM difference WHERE key = ?", (_key(path),))
        return [_decode(line) for (line,) in rows]

    def transitions(self, older: int | None, newer: int) -> Iterator[Transition]:
        """Yield the paths that change from the tree ``older`` to the tree ``newer``, in the order of the tree. If
        ``older`` is None, yield those that change from any mixture of trees."""
        start, stop = (0, self.revision + 1) if older is None else (older, newer)
        query = """
            SELECT key, line, (SELECT line FROM difference WHERE key = old.key AND revision >= ? ORDER BY revision)
            FROM difference AS old WHERE revision >= ? AND revision < ? ORDER BY key"""
        rows = self._db.execute(query, (newer, start, stop))
        for _, group in groupby(rows, key=lambda row: row[0]):
            _, old_lines, new_lines = zip(*group, strict=True)
            old = [_decode(line) for line in old_lines]
            new = AbsentLine(old[0].path) if new_lines[0] is None else _decode(new_lines[0])
            yield Transition(old, new)

    def close(self) -> None:
        self._db.close()


def _key(path: str) -> bytes:
    return paths.tree_order_key(path).encode()


def _decode(line: bytes) -> Difference:
    return cast("Difference", decode_line(line))
