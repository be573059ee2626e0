"""Lists the versions of all current and past files below a directory, in key order (see ``KeyWalk``) and newest first
within a key. S3 clients use it to list and delete old versions. A directory key is listed only in its current state."""

from __future__ import annotations

import heapq
import sqlite3
from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.queries.listing import KeyWalk
from raftfs.server.state.queries.path_history import PastVersion, PathHistory, Removal, is_directory, name_bindings
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_marks import has_key_attributes
from raftfs.server.state.tables.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.version_tables.retained_versions import next_retained_path

_FILE_STUB = VersionRow(0, 0, 0, 0, 0, 0, None, None)
_DIRECTORY_STUB = _FILE_STUB._replace(content=None, metadata=b"")  # has metadata, so that the walk yields it


class KeyHistoryPage(msgspec.Struct, frozen=True):
    """A page of versions in key order. ``removals``: the deletions of the same keys, in the same order; a deletion
    precedes older versions. ``after`` and ``before``: the arguments for the next page; ``after`` is None at the end. A
    page may be short or empty without being the last."""

    entries: list[PastVersion]
    removals: list[Removal]
    after: str | None = None
    before: int | None = None


class _InodeRevisionRange(NamedTuple):
    """The revisions [``since``, ``until``) during which an inode had a given path."""

    inode: int
    since: int
    until: int


class _HistoricalTree:
    """The union of all paths that ever existed, as a tree for a ``KeyWalk``.

    A directory here represents every directory that ever had its path, so it has a synthetic number instead of an
    inode. An entry is included only if it was in a directory while that directory had this path. Otherwise two
    directories that contained each other at different times would form an infinite tree.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._directories: list[list[_InodeRevisionRange]] = []  # indexed by synthetic number

    def add_synthetic_directory(self, spans: list[_InodeRevisionRange]) -> VersionRow:
        self._directories.append(spans)
        return _DIRECTORY_STUB._replace(inode=len(self._directories) - 1)

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, VersionRow]]:
        found: list[tuple[str, VersionRow]] = []
        while len(found) < limit and (names := self._list_names(inode, after, limit)):
            found += [(name, version) for name in names for version in self.entries_named(inode, name)]
            after = names[-1]
        return found

    def _list_names(self, directory: int, after: str, limit: int) -> list[str]:
        """Return up to ``limit`` names after ``after`` that a directory has ever contained."""
        found: set[str] = set()
        for span in self._directories[directory]:
            raise_if_read_cancelled()
            parameters = {**span._asdict(), "after": after, "limit": limit}
            for table, condition in (("dirent", ""), ("dirent_past", " AND rev_to > :since")):
                rows = self._db.execute(
                    f"SELECT DISTINCT name FROM {table} WHERE parent = :inode AND name > :after AND rev_from < :until"
                    f"{condition} ORDER BY name LIMIT :limit",
                    parameters,
                )
                found.update(name for (name,) in rows)
        return sorted(found)[:limit]

    def entries_named(self, parent: int, name: str) -> list[VersionRow]:
        """Return a file stub if the name ever was a file, and a synthetic directory if it ever was a directory. The
        stub has an inode only if the path has never had another."""
        found = [
            _InodeRevisionRange(inode, max(since, span.since), min(until, span.until))
            for span in self._directories[parent]
            for inode, since, until in self._db.execute(
                "SELECT inode, rev_from, :now FROM dirent WHERE parent = :inode AND name = :name UNION ALL"
                " SELECT inode, rev_from, rev_to FROM dirent_past WHERE parent = :inode AND name = :name",
                {"inode": span.inode, "name": name, "now": INTEGER_MAX},
            )
            if inode != PRUNED_INODE and since < span.until and until > span.since
        ]
        directories = [span for span in found if is_directory(self._db, span.inode)]
        if len(found) == 1 and not directories and found[0].until == INTEGER_MAX:
            return [_FILE_STUB._replace(inode=found[0].inode)]
        files = [_FILE_STUB] if len(directories) < len(found) else []
        return files + ([self.add_synthetic_directory(directories)] if directories else [])


def walk_historical_keys(
    db: sqlite3.Connection, path: str, prefix: str, after: str
) -> Iterator[tuple[str, VersionRow]]:
    """Yield each key that exists or existed below ``path``, with a stub that tells files from directories."""
    tree = _HistoricalTree(db)
    if path == paths.ROOT:
        spans = [_InodeRevisionRange(ROOT_INODE, 0, INTEGER_MAX)]
    else:
        spans = [_InodeRevisionRange(*span[:3]) for span in name_bindings(db, path) if span is not None]
    top = tree.add_synthetic_directory(
        [span for span in spans if span.inode != PRUNED_INODE and is_directory(db, span.inode)]
    )
    return KeyWalk(tree, recursive=True).entries(top.inode, prefix, after)


def has_single_entry(db: sqlite3.Connection, stub: VersionRow) -> bool:
    """Return True if the ordinary history of a walked key has nothing but its current file."""
    return bool(stub.inode) and not db.execute("SELECT 1 FROM version_past WHERE inode = ?", (stub.inode,)).fetchone()


def read_key_history(
    db: sqlite3.Connection, path: str, prefix: str, after: str, before: int | None, limit: int, current: int
) -> KeyHistoryPage:
    """Return up to ``limit`` versions of the files whose keys start with ``prefix``. If ``before`` is given, start with
    the versions of the key ``after`` that are older than that revision; then continue with the keys after ``after``."""
    history = PathHistory(db, current)
    entries, removals = list[PastVersion](), list[Removal]()

    def add_versions(key: str, older: int | None = None) -> KeyHistoryPage | None:
        """Add the versions of a key (only those before ``older``, if given). Return the page if it is now full."""
        page = history.read_page(paths.join(path, key), limit - len(entries), older, only_files=True)
        entries.extend(page.entries)
        removals.extend(page.removals)
        if page.next is None and len(entries) < limit:
            return None
        return KeyHistoryPage(entries, removals, key, page.next)

    if before is not None and (full := add_versions(after, before)) is not None:
        return full
    for scanned, (key, version) in enumerate(iter_all_keys(history, db, path, prefix, after)):
        if scanned >= limits.PAGE_HISTORIES_MAX:
            return KeyHistoryPage(entries, removals, after)
        if not version.is_directory:
            if (full := add_versions(key)) is not None:
                return full
        elif (directory := _find_listed_directory(db, paths.join(path, key.removesuffix("/")), current)) is not None:
            entries.append(directory)
            if len(entries) == limit:
                return KeyHistoryPage(entries, removals, key)
        after = key
    return KeyHistoryPage(entries, removals)


def iter_all_keys(
    history: PathHistory, db: sqlite3.Connection, path: str, prefix: str, after: str
) -> Iterator[tuple[str, VersionRow]]:
    """Like ``walk_historical_keys``, including the keys that only retained versions still have. In a bucket with
    versioning, any of them can have versions, whatever its policy keeps."""
    keys = walk_historical_keys(db, path, prefix, after)
    if not history.has_retained_versions:
        return keys
    merged = heapq.merge(keys, iter_retained_keys(db, path, prefix, after), key=itemgetter(0))
    return (next(same) for _, same in groupby(merged, key=itemgetter(0)))


def iter_retained_keys(db: sqlite3.Connection, path: str, prefix: str, after: str) -> Iterator[tuple[str, VersionRow]]:
    """Yield the keys after ``after`` that have locked or kept versions."""
    top = path.rstrip("/")
    start = f"{top}/" + max(prefix, f"{after}\0")
    while (found := next_retained_path(db, start, f"{top}0")) is not None and found.startswith(f"{top}/{prefix}"):
        yield found[len(top) + 1 :], _FILE_STUB
        start = f"{found}\0"


def _find_listed_directory(db: sqlite3.Connection, path: str, current: int) -> PastVersion | None:
    """Return the directory that is currently at ``path``, if it is listed as a key (see ``KeyWalk``)."""
    found = namespace.find(db, path)
    if found is None or not found.is_directory:
        return None
    if not has_key_attributes(found) and not namespace.is_directory_empty(db, found.inode):
        return None
    return PastVersion(namespace.to_stat(path, found), found.rev_from, None, None, False, current)
