"""Finds the deletions that emptied a directory just before it was removed (docs/design/storage.md).

S3 clients and ``rm -r`` delete a tree entry by entry, so the last state of its directory is empty. Nothing records that
these requests belong together. They count as one deletion back to the last write, rename or long pause in the tree.
"""

import heapq
import sqlite3
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state.queries.path_history import NameBinding, is_directory, name_bindings, walk_bindings
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_marks import has_key_attributes
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.revision_spans import last_revision_before_command, last_revision_of_command
from raftfs.server.state.version_tables.locked_versions import origin_of

GRADUAL_DELETION_PAUSE_S: Final = 60  # deletions in a tree that are further apart are not restored together
GRADUAL_DELETION_ROWS_MAX: Final = 200_000  # examined to find where the deletion of a tree began


class DeletedName(NamedTuple):
    """``version``: the entry's last one, or None if that was pruned."""

    path: str
    revision: int
    version: VersionRow | None

    @property
    def is_directory(self) -> bool:
        return self.version is not None and self.version.is_directory


class DeletedKey(NamedTuple):
    """The deletion of the S3 key of a directory that still had entries. The metadata ``changes`` revert it."""

    path: str
    changes: dict[str, str | None]


@dataclass
class GradualDeletion:
    """``before``: the last revision with the whole tree. ``names``: newest first, so each directory precedes its
    entries. ``is_truncated``: the deletion began earlier, but the search has reached its bound."""

    before: int
    names: list[DeletedName] = field(default_factory=list)
    keys: list[DeletedKey] = field(default_factory=list)
    is_truncated: bool = False


class _Change(NamedTuple):
    """The end of a name or, with ``is_key``, of a directory's metadata. The newest change sorts first."""

    order: int
    path: str
    binding: NameBinding
    is_key: bool = False


_NAMES_SQL: Final = (
    "SELECT name, inode, rev_from, rev_to, ended_ms FROM dirent_past WHERE parent = ? AND rev_to > ? AND rev_to < ?"
    " ORDER BY rev_to DESC LIMIT ?"
)


def find_gradual_deletion(db: sqlite3.Connection, path: str, until: int | None = None) -> GradualDeletion | None:
    """Return the deletion that removed the directory ``path`` at the revision ``until``; by default, the last one.
    Return None for a file, and for a directory that was removed with its entries or had been empty anyway."""
    if active_format(db) < Since.REMOVALS:
        return None
    binding = _find_ended_binding(db, path, until)
    if binding is None or not is_directory(db, binding.inode) or not _ended_empty(db, binding):
        return None
    found = _Search(db, path, binding).run()
    return found if len(found.names) > 1 else None


def was_only_for_delete_marker(db: sqlite3.Connection, path: str, until: int | None) -> bool:
    """Return True if no client has seen the directory that was removed at the revision ``until``."""
    if active_format(db) < Since.KEY_COMMANDS:
        return False
    binding = _find_ended_binding(db, path, until)
    return binding is not None and _was_never_visible(db, path, binding)


def _ended_empty(db: sqlite3.Connection, directory: NameBinding) -> bool:
    return not namespace.list_children_at(db, directory.inode, "", 1, directory.until - 1, placeholders=True)


def _find_ended_binding(db: sqlite3.Connection, path: str, until: int | None) -> NameBinding | None:
    if until is None:
        bindings = name_bindings(db, path, all_pruned=True)
    else:
        bindings = (None if is_ancestor else one for one, is_ancestor in walk_bindings(db, path, until))
    for binding in islice(bindings, limits.UNDELETE_ROWS_MAX):
        if binding is None or binding.ended_ms is None:
            continue
        if until is not None or not _was_never_visible(db, path, binding):
            return binding
    return None


def _was_never_visible(db: sqlite3.Connection, path: str, binding: NameBinding) -> bool:
    """Return True if one command created and removed a name. The delete marker of a missing key does that with a file
    and its parents, which it removes in the steps that directly follow."""
    created = last_revision_of_command(db, binding.since)
    if binding.until <= created:
        return True
    marker = _path_removed_at(db, created)
    if marker is None or not paths.is_inside(marker, path):
        return False
    return binding.until - created == marker.count("/") - path.count("/") and _ended_empty(db, binding)


def _path_removed_at(db: sqlite3.Connection, revision: int) -> str | None:
    row = db.execute("SELECT path FROM removal WHERE revision = ?", (revision,)).fetchone()
    return None if row is None else str(row[0])


class _Search:
    """Goes back through the changes in a tree, and enters each subdirectory when it reaches its removal."""

    def __init__(self, db: sqlite3.Connection, path: str, top: NameBinding) -> None:
        self._db = db
        self._changes = [_Change(-top.until, path, top)]  # a heap
        self._found = GradualDeletion(top.until - 1)
        self._last_write = top.since  # of the entries found so far
        self._earliest_ms = top.ended_ms or 0
        self._rows_left = GRADUAL_DELETION_ROWS_MAX

    def run(self) -> GradualDeletion:
        found = self._found
        while self._changes:
            raise_if_read_cancelled()
            change = heapq.heappop(self._changes)
            if not self._continues_deletion(change):
                break
            self._rows_left -= 1
            if self._rows_left < 0:
                found.is_truncated = True
                break
            self._earliest_ms = change.binding.ended_ms or 0
            if change.is_key:
                self._add_key(change)
            elif not _was_never_visible(self._db, change.path, change.binding):
                self._add_name(change)
            found.before = last_revision_before_command(self._db, change.binding.until)
        return found

    def _continues_deletion(self, change: _Change) -> bool:
        ended = change.binding
        if last_revision_before_command(self._db, ended.until) < self._last_write:
            return False
        if self._earliest_ms - (ended.ended_ms or 0) > GRADUAL_DELETION_PAUSE_S * 1000:
            return False
        return change.is_key or _path_removed_at(self._db, ended.until) == change.path  # otherwise it was renamed

    def _add_name(self, change: _Change) -> None:
        name = change.binding
        try:
            version = namespace.version_at(self._db, name.inode, name.until - 1)
        except Pruned:
            version = None
        self._found.names.append(DeletedName(change.path, name.until, version))
        self._last_write = max(self._last_write, name.since)
        if version is None:
            return
        if not version.is_directory:
            self._last_write = max(self._last_write, origin_of(version))
        elif _ended_empty(self._db, name):
            self._enter(change.path, name, version)

    def _enter(self, path: str, directory: NameBinding, version: VersionRow) -> None:
        rows = self._db.execute(_NAMES_SQL, (directory.inode, self._last_write, directory.until, self._rows_left + 1))
        for name, *columns in rows.fetchall():
            ended = NameBinding(*columns)
            heapq.heappush(self._changes, _Change(-ended.until, paths.join(path, name), ended))
        if not has_key_attributes(version):
            query = "SELECT inode, rev_from, rev_to, ended_ms FROM version_past WHERE inode = ? AND rev_to = ?"
            row = self._db.execute(query, (version.inode, version.rev_from)).fetchone()
            if row is not None:
                heapq.heappush(self._changes, _Change(-version.rev_from, path, NameBinding(*row), is_key=True))

    def _add_key(self, change: _Change) -> None:
        key = namespace.version_at(self._db, change.binding.inode, change.binding.since)
        if not has_key_attributes(key):  # only its mode or owner has changed
            return
        remainder = namespace.version_at(self._db, change.binding.inode, change.binding.until)
        removals = dict.fromkeys(namespace.decode_record(remainder.metadata).metadata)
        self._found.keys.append(DeletedKey(change.path, removals | namespace.decode_record(key.metadata).metadata))
