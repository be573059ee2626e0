"""The versions of all files that are or were below a directory, in the order of their keys (see ``KeyWalk``), and for
each key the newest first. S3 clients use it to list and delete old versions. Of directories that are keys, only the
present state is listed."""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

import msgspec

from raftfs import limits, paths
from raftfs.server.state.queries.listing import KeyWalk
from raftfs.server.state.queries.path_history import Past, PastVersion, Removal, is_directory, name_bindings
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.cancellation import check_cancelled
from raftfs.server.state.storage.namespace import PRUNED_INODE, Version
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE

_FILE = Version(0, 0, 0, 0, 0, 0, None, None)
_DIRECTORY = _FILE._replace(content=None, metadata=b"")  # the walk yields every directory that has metadata


class KeyHistoryPage(msgspec.Struct, frozen=True):
    """A page of versions. ``removals``: those of the same keys, in the same order; a removal comes before the versions
    that are older. ``after`` and ``before``: arguments for the next page; ``after`` is None at the end. A page may have
    few entries, or none, although there is a next one."""

    entries: list[PastVersion]
    removals: list[Removal]
    after: str | None = None
    before: int | None = None


class _Stay(NamedTuple):
    """The time in which a directory had a path: from revision ``since`` up to, not including, ``until``."""

    inode: int
    since: int
    until: int


class _PastNodes:
    """The tree of all names that ever existed, for a ``KeyWalk``.

    A directory in it stands for all directories that ever had its path, so it has a number of its own instead of an
    inode. An entry counts only if it was in a directory while that had this path. Otherwise two directories that were
    inside each other at different times would make an endless tree.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._directories: list[list[_Stay]] = []  # by number

    def directory(self, stays: list[_Stay]) -> Version:
        """Return a new directory that stands for these."""
        self._directories.append(stays)
        return _DIRECTORY._replace(inode=len(self._directories) - 1)

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, Version]]:
        found: list[tuple[str, Version]] = []
        while len(found) < limit and (names := self._names(inode, after, limit)):
            found += [(name, version) for name in names for version in self.named(inode, name)]
            after = names[-1]
        return found

    def _names(self, directory: int, after: str, limit: int) -> list[str]:
        """Return up to ``limit`` names, from after ``after``, that a directory ever had in it."""
        found: set[str] = set()
        for stay in self._directories[directory]:
            check_cancelled()
            wanted = {**stay._asdict(), "after": after, "limit": limit}
            for table, condition in (("dirent", ""), ("dirent_past", " AND rev_to > :since")):
                rows = self._db.execute(
                    f"SELECT DISTINCT name FROM {table} WHERE parent = :inode AND name > :after AND rev_from < :until"
                    f"{condition} ORDER BY name LIMIT :limit",
                    wanted,
                )
                found.update(name for (name,) in rows)
        return sorted(found)[:limit]

    def named(self, parent: int, name: str) -> list[Version]:
        """Return a file if the name ever meant one, and a directory if it ever meant one."""
        found = [
            _Stay(inode, max(since, stay.since), min(until, stay.until))
            for stay in self._directories[parent]
            for inode, since, until in self._db.execute(
                "SELECT inode, rev_from, :now FROM dirent WHERE parent = :inode AND name = :name UNION ALL"
                " SELECT inode, rev_from, rev_to FROM dirent_past WHERE parent = :inode AND name = :name",
                {"inode": stay.inode, "name": name, "now": INTEGER_MAX},
            )
            if inode != PRUNED_INODE and since < stay.until and until > stay.since
        ]
        directories = [stay for stay in found if is_directory(self._db, stay.inode)]
        files = [_FILE] if len(directories) < len(found) else []
        return files + ([self.directory(directories)] if directories else [])


def read_key_history(
    db: sqlite3.Connection, path: str, prefix: str, after: str, before: int | None, limit: int, current: int
) -> KeyHistoryPage:
    """Return up to ``limit`` versions of files whose keys begin with ``prefix``: those of the keys after ``after``, and
    before them the versions of the key ``after`` that are older than the revision ``before`` (None: none of them)."""
    nodes, past = _PastNodes(db), Past(db, current)
    entries, removals = list[PastVersion](), list[Removal]()

    def add(key: str, older: int | None = None) -> KeyHistoryPage | None:
        """Add the versions of a key, or only those older than a revision. Return the page if it is full, else None."""
        page = past.page(paths.join(path, key), limit - len(entries), older, only_files=True)
        entries.extend(page.entries)
        removals.extend(page.removals)
        if page.next is None and len(entries) < limit:
            return None
        return KeyHistoryPage(entries, removals, key, page.next)

    if before is not None and (full := add(after, before)) is not None:
        return full
    if path == paths.ROOT:
        stays = [_Stay(ROOT_INODE, 0, INTEGER_MAX)]
    else:
        stays = [_Stay(*stay[:3]) for stay in name_bindings(db, path) if stay is not None]
    top = nodes.directory([stay for stay in stays if stay.inode != PRUNED_INODE and is_directory(db, stay.inode)])
    for looked_at, (key, version) in enumerate(KeyWalk(nodes, recursive=True).entries(top.inode, prefix, after)):
        if looked_at >= limits.PAGE_HISTORIES_MAX:
            return KeyHistoryPage(entries, removals, after)
        if not version.is_directory:
            if (full := add(key)) is not None:
                return full
        elif (folder := _present_key(db, paths.join(path, key.removesuffix("/")), current)) is not None:
            entries.append(folder)
            if len(entries) == limit:
                return KeyHistoryPage(entries, removals, key)
        after = key
    return KeyHistoryPage(entries, removals)


def _present_key(db: sqlite3.Connection, path: str, current: int) -> PastVersion | None:
    """Return the directory that is at ``path`` now, if it is a key (see ``KeyWalk``)."""
    found = namespace.find(db, path)
    if found is None or not found.is_directory:
        return None
    if found.metadata is None and not namespace.is_empty(db, found.inode):
        return None
    return PastVersion(namespace.to_stat(path, found), found.rev_from, None, None, False, current)
