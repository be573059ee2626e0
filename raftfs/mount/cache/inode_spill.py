"""Spills idle inodes that the kernel still references to an unnamed temporary database, which uses 2 MiB of memory.

Asking the kernel to forget them instead would detach any mount points and working directories among them.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Sequence
from typing import NamedTuple

from raftfs.models import Entry
from raftfs.mount.cache.inodes import Node
from raftfs.mount.store_client import Seen

log = logging.getLogger(__name__)


class Shelved(NamedTuple):
    """The database row of an ``Inode``. ``parent`` is the node ID of its directory, or 0 if it was unlinked. ``entry``
    (as JSON) and ``revision`` come from ``Inode.observed``."""

    number: int
    parent: int
    name: str
    entry: str
    revision: int
    inode: int
    is_current: bool
    lookups: int
    moved_revision: int
    names_revision: int
    cached_revision: int
    changed_ns: int
    kept_s: float

    @classmethod
    def of(cls, node: Node) -> Shelved:
        return cls(
            node.number, 0 if node.parent is None else node.parent.number, node.name, node.entry.model_dump_json(),
            node.seen.revision, node.inode, node.is_current, node.lookups, node.moved_revision, node.names_revision,
            node.cached_revision, node.changed_ns, node.kept_s,
        )  # fmt: skip

    def node(self, parent: Node | None) -> Node:
        node = Node(self.number, parent, self.name, Seen(Entry.model_validate_json(self.entry), self.revision))
        node.inode, node.is_current, node.lookups = self.inode, bool(self.is_current), self.lookups
        node.moved_revision, node.names_revision = self.moved_revision, self.names_revision
        node.cached_revision, node.changed_ns = self.cached_revision, self.changed_ns
        node.kept_s, node.has_kept_attributes = self.kept_s, True
        return node


class Shelf:
    """A temporary database of idle inodes, created on the first ``put``."""

    def __init__(self) -> None:
        self._db: sqlite3.Connection | None = None
        self._has_failed = False

    def put(self, nodes: Sequence[Shelved]) -> bool:
        """Store these inodes. Return False, and store none, if the write fails, as on a full disk."""
        try:
            if self._db is None:
                self._db = _create()
            with self._db:
                self._db.execute("BEGIN")
                self._db.executemany(f"REPLACE INTO node VALUES ({', '.join('?' * len(Shelved._fields))})", nodes)
        except sqlite3.Error as error:
            if not self._has_failed:
                log.warning(
                    "cannot write to a temporary file, so the metadata of all accessed files stays in memory: %s", error
                )
            self._has_failed = True
            return False
        return True

    def take(self, number: int) -> Shelved | None:
        """Remove and return the inode with this node ID, if any."""
        return self._take("number = ?", number)

    def take_named(self, parent: int, name: str) -> Shelved | None:
        """Remove and return the inode with this name in the directory ``parent``, if any."""
        return self._take("parent = ? AND name = ?", parent, name)

    def _take(self, where: str, *values: int | str) -> Shelved | None:
        if (
            self._db is None
            or (row := self._db.execute(f"SELECT * FROM node WHERE {where}", values).fetchone()) is None
        ):
            return None
        self._db.execute("DELETE FROM node WHERE number = ?", row[:1])
        return Shelved(*row)

    def close(self) -> None:
        if self._db is not None:
            self._db.close()


def _create() -> sqlite3.Connection:
    db = sqlite3.connect("", isolation_level=None)
    db.execute("PRAGMA journal_mode = MEMORY")
    db.execute(f"CREATE TABLE node (number INTEGER PRIMARY KEY, {', '.join(Shelved._fields[1:])})")
    db.execute("CREATE INDEX node_by_name ON node (parent, name)")
    return db
