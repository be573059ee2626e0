"""Spills idle inodes that the kernel still references to an unnamed temporary database, which uses 2 MiB of memory.

Asking the kernel to forget them instead would detach any mount points and working directories among them.
"""

import logging
import sqlite3
from collections.abc import Sequence
from typing import NamedTuple

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.store_client import EntryAtRevision
from raftfs.models import Entry

log = logging.getLogger(__name__)


class SpilledInode(NamedTuple):
    """The database row of an ``Inode``. ``parent`` is the node ID of its directory, or 0 if it was unlinked. ``entry``
    (as JSON) and ``revision`` come from ``Inode.observed``."""

    number: int
    parent: int
    name: str
    entry: str
    revision: StoreRevision
    st_ino: int
    is_current: bool
    lookup_count: int
    moved_revision: StoreRevision
    names_revision: StoreRevision
    page_cache_revision: FileRevision
    names_changed_ns: int
    has_local_mtime: bool
    kernel_cached_s: float
    granted_s: float
    attributes_cached_s: float
    old_access_s: float

    @classmethod
    def from_inode(cls, node: Inode) -> SpilledInode:
        return cls(
            node.node_id,
            0 if node.parent is None else node.parent.node_id,
            node.name,
            node.entry.model_dump_json(),
            node.observed.revision,
            node.st_ino,
            node.is_current,
            node.lookup_count,
            node.moved_revision,
            node.names_revision,
            node.page_cache_revision,
            node.names_changed_ns,
            node.has_local_mtime,
            node.kernel_cached_s,
            node.granted_s,
            node.attributes_cached_s,
            node.old_access_s,
        )

    def to_inode(self, parent: Inode | None) -> Inode:
        observed = EntryAtRevision(Entry.model_validate_json(self.entry), self.revision)
        node = Inode(self.number, parent, self.name, observed)
        node.st_ino, node.is_current, node.lookup_count = self.st_ino, bool(self.is_current), self.lookup_count
        node.moved_revision, node.names_revision = self.moved_revision, self.names_revision
        node.page_cache_revision, node.names_changed_ns = self.page_cache_revision, self.names_changed_ns
        node.has_local_mtime = bool(self.has_local_mtime)
        node.kernel_cached_s, node.kernel_has_attributes = self.kernel_cached_s, True
        node.granted_s = self.granted_s
        node.attributes_cached_s = self.attributes_cached_s
        node.old_access_s = self.old_access_s
        return node


class InodeSpillStore:
    """A temporary database of idle inodes, created on the first ``put``. ``bytes_max`` limits its file."""

    def __init__(self) -> None:
        self.bytes_max: int | None = None
        self._db: sqlite3.Connection | None = None
        self._has_failed = False

    @property
    def is_in_use(self) -> bool:
        return self._db is not None

    def put(self, nodes: Sequence[SpilledInode]) -> bool:
        """Store these inodes. Return False, and store none, if the write fails, as on a full disk."""
        try:
            if self._db is None:
                self._db = _create_database(self.bytes_max)
            with self._db:
                self._db.execute("BEGIN")
                self._db.executemany(f"REPLACE INTO node VALUES ({', '.join('?' * len(SpilledInode._fields))})", nodes)
        except sqlite3.Error as error:
            if not self._has_failed:
                log.warning(
                    "cannot write to a temporary file, so the metadata of all accessed files stays in memory: %s", error
                )
            self._has_failed = True
            return False
        return True

    def pop_by_id(self, node_id: int) -> SpilledInode | None:
        return self._pop_where("number = ?", node_id)

    def pop_by_name(self, parent: int, name: str) -> SpilledInode | None:
        return self._pop_where("parent = ? AND name = ?", parent, name)

    def _pop_where(self, where: str, *values: int | str) -> SpilledInode | None:
        if (
            self._db is None
            or (row := self._db.execute(f"SELECT * FROM node WHERE {where}", values).fetchone()) is None
        ):
            return None
        self._db.execute("DELETE FROM node WHERE number = ?", row[:1])
        return SpilledInode(*row)

    def close(self) -> None:
        if self._db is not None:
            self._db.close()


def _create_database(bytes_max: int | None) -> sqlite3.Connection:
    db = sqlite3.connect("", isolation_level=None)
    db.execute("PRAGMA journal_mode = MEMORY")
    db.execute(f"CREATE TABLE node (number INTEGER PRIMARY KEY, {', '.join(SpilledInode._fields[1:])})")
    db.execute("CREATE INDEX node_by_name ON node (parent, name)")
    if bytes_max is not None:
        (page_bytes,) = db.execute("PRAGMA page_size").fetchone()
        db.execute(f"PRAGMA max_page_count = {max(bytes_max // page_bytes, 1)}")
    return db
