"""Ends the public flag of a version when the file, or a directory above it, is moved or deleted.

Moving or restoring a directory changes one row, so it cannot clear the flags below it. Instead, a stored flag counts
only if it is at least as new as every name on its path. Whatever brings a version back gives it a newer name.
Names from before data format 10 end no flag, because the flags were in effect under them.

``namespace.to_stat`` returns the stored flag. Pass the result through ``PublicFlags.apply`` before it leaves the state.
"""

import sqlite3
from functools import cached_property
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Stat
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow

_NAME_AT: Final = (
    "SELECT inode, rev_from FROM dirent WHERE parent = :parent AND name = :name AND rev_from <= :at UNION ALL"
    " SELECT inode, rev_from FROM (SELECT inode, rev_from, rev_to FROM dirent_past WHERE parent = :parent"
    " AND name = :name AND rev_from <= :at ORDER BY rev_from DESC LIMIT 1) WHERE rev_to > :at"
)
_RECORD: Final = (
    "SELECT metadata FROM version WHERE inode = :inode AND rev_from = :revision UNION ALL"
    " SELECT metadata FROM version_past WHERE inode = :inode AND rev_from = :revision"
)


class _Binding(NamedTuple):
    """A path has led to ``inode`` from the revision ``since`` on."""

    inode: int
    since: int


_UNKNOWN: Final = _Binding(namespace.PRUNED_INODE, INTEGER_MAX)  # newer than every version, so it ends every flag


def start_ending_flags(db: sqlite3.Connection, revision: int) -> None:
    """Record that an earlier format wrote the names up to ``revision``."""
    db.execute("UPDATE meta SET names_end_flags_after = ?", (revision,))


class PublicFlags:
    """The flags of the tree at the revision ``at`` (None: now). Use it only while the tree does not change."""

    def __init__(self, db: sqlite3.Connection, at: int | None = None) -> None:
        self._db = db
        self._at = INTEGER_MAX if at is None else at
        self._directories = {paths.ROOT: _Binding(ROOT_INODE, 0)}

    def apply(self, stat: Stat) -> Stat:
        """Return the entry without its flag if that has ended."""
        if stat.is_public and self._has_ended(stat):
            return replace(stat, is_public=False)
        return stat

    def is_set(self, path: str, version: VersionRow) -> bool:
        return self.apply(namespace.to_stat(path, version)).is_public

    def _has_ended(self, stat: Stat) -> bool:
        if self._names_count_after is None or stat.path == paths.ROOT:
            return False
        parent, name = paths.split(stat.path)
        named_at = self._find_child(self._find_directory(parent), name).since
        if named_at <= max(stat.revision, self._names_count_after):
            return False
        row = self._db.execute(_RECORD, {"inode": stat.inode, "revision": stat.revision}).fetchone()
        return row is None or named_at > namespace.decode_record(row[0]).public_since

    @cached_property
    def _names_count_after(self) -> int | None:
        if active_format(self._db) < Since.ENDING_PUBLIC_ACCESS:
            return None
        return int(self._db.execute("SELECT names_end_flags_after FROM meta").fetchone()[0])

    def _find_directory(self, path: str) -> _Binding:
        if path not in self._directories:
            binding = self._directories[paths.ROOT]
            for name in paths.components(path):
                binding = self._find_child(binding, name)
            self._directories[path] = binding
        return self._directories[path]

    def _find_child(self, parent: _Binding, name: str) -> _Binding:
        row = self._db.execute(_NAME_AT, {"parent": parent.inode, "name": name, "at": self._at}).fetchone()
        if row is None:
            return _UNKNOWN
        inode, named_at = row
        return _Binding(inode, max(parent.since, named_at))
