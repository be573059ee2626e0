"""Lists the versions of all current and past files below a directory, in key order (see ``KeyWalk``) and newest first
within a key. S3 clients use it to list and delete old versions. A directory key is listed only in its current state."""

import heapq
import sqlite3
from collections.abc import Callable, Iterator
from functools import partial
from itertools import groupby, islice
from operator import itemgetter
from typing import NamedTuple

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.queries.listing import KeyWalk
from raftfs.server.state.queries.path_history import (
    EntryFilter,
    NameBinding,
    PastVersion,
    PathHistory,
    Removal,
    is_directory,
    unindexed_bindings,
    walk_bindings,
)
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_marks import has_key_attributes
from raftfs.server.state.tables.name_ends import Unlinked, find_unlinked_kinds, next_unlinked_name, supports_name_ends
from raftfs.server.state.tables.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.tables.public_flags import PublicFlags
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


class _Directory(NamedTuple):
    """All directories that ever had a path. ``bindings``: those whose entries ``name_end`` may not list."""

    path: str
    bindings: list[NameBinding]


class _HistoricalTree:
    """The union of all paths that ever existed, as a tree for a ``KeyWalk``.

    A directory here represents every directory that ever had its path, so it has a synthetic number instead of an
    inode. An entry is included only if it was in a directory while that directory had this path. Otherwise two
    directories that contained each other at different times would form an infinite tree.
    """

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._has_name_ends = supports_name_ends(db)
        self._directories: list[_Directory] = []  # indexed by synthetic number

    def add_synthetic_directory(self, path: str, bindings: list[NameBinding]) -> VersionRow:
        self._directories.append(_Directory(path, bindings))
        return _DIRECTORY_STUB._replace(inode=len(self._directories) - 1)

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, VersionRow]]:
        found: list[tuple[str, VersionRow]] = []
        while len(found) < limit and (names := self._list_names(inode, after, limit)):
            found += [(name, version) for name in names for version in self.entries_named(inode, name)]
            after = names[-1]
        return found

    def _list_names(self, directory: int, after: str, limit: int) -> list[str]:
        """Return up to ``limit`` names after ``after`` that a directory has ever contained."""
        path, bindings = self._directories[directory]
        found: set[str] = set()
        if self._has_name_ends:
            found.update(islice(_iter_names(partial(next_unlinked_name, self._db, path), after), limit))
        for binding in bindings:
            raise_if_read_cancelled()
            rows = self._db.execute(
                "SELECT name FROM dirent WHERE parent = ? AND name > ? AND rev_from < ? ORDER BY name LIMIT ?",
                (binding.inode, after, binding.until, limit),
            )
            found.update(name for (name,) in rows)
            found.update(islice(_iter_names(partial(self._next_past_name, binding), after), limit))
        return sorted(found)[:limit]

    def _next_past_name(self, directory: NameBinding, after: str) -> str | None:
        row = self._db.execute(
            "SELECT name FROM dirent_past WHERE parent = ? AND name > ? AND rev_from < ? AND rev_to > ?"
            " ORDER BY name LIMIT 1",
            (directory.inode, after, directory.until, directory.since),
        ).fetchone()
        return None if row is None else str(row[0])

    def entries_named(self, parent: int, name: str) -> list[VersionRow]:
        """Return a file stub if the name ever was a file, and a synthetic directory if it ever was a directory. The
        stub has an inode only if the path has never had another."""
        directory = self._directories[parent]
        path = paths.join(directory.path, name)
        found = [
            binding
            for outer in directory.bindings
            for binding in unindexed_bindings(self._db, path, outer)
            if binding.inode != PRUNED_INODE
        ]
        unlinked = find_unlinked_kinds(self._db, path) if self._has_name_ends else set()
        directories = [binding for binding in found if is_directory(self._db, binding.inode)]
        if len(found) == 1 and not directories and not unlinked and found[0].until == INTEGER_MAX:
            return [_FILE_STUB._replace(inode=found[0].inode)]
        entries = []
        if len(directories) < len(found) or Unlinked.FILE in unlinked:
            entries.append(_FILE_STUB)
        if Unlinked.TREE in unlinked:  # its parent may have ended empty, and is then not among the bindings
            directories = _find_unindexed_directories(self._db, path)
        if directories or unlinked - {Unlinked.FILE}:
            entries.append(self.add_synthetic_directory(path, directories))
        return entries


def _find_unindexed_directories(db: sqlite3.Connection, path: str) -> list[NameBinding]:
    return [
        binding
        for binding, is_ancestor in walk_bindings(db, path, only=Unlinked.TREE)
        if not is_ancestor and is_directory(db, binding.inode)
    ]


def _iter_names(find_next: Callable[[str], str | None], after: str) -> Iterator[str]:
    """Seek each name separately, because SELECT DISTINCT would read all rows of a name that was often reused."""
    while (name := find_next(after)) is not None:
        yield name
        after = name


def walk_historical_keys(
    db: sqlite3.Connection, path: str, prefix: str, after: str
) -> Iterator[tuple[str, VersionRow]]:
    """Yield each key that exists or existed below ``path``, with a stub that tells files from directories."""
    tree = _HistoricalTree(db)
    top = tree.add_synthetic_directory(path, _find_unindexed_directories(db, path))
    return KeyWalk(tree, recursive=True).entries(top.inode, prefix, after)


def has_single_entry(db: sqlite3.Connection, stub: VersionRow) -> bool:
    """Return True if the ordinary history of a walked key has nothing but its current file."""
    return bool(stub.inode) and not db.execute("SELECT 1 FROM version_past WHERE inode = ?", (stub.inode,)).fetchone()


def read_key_history(
    db: sqlite3.Connection,
    path: str,
    prefix: str,
    after: str,
    before: int | None,
    limit: int,
    current: int,
    shows: EntryFilter | None = None,
) -> KeyHistoryPage:
    """Return up to ``limit`` versions of the files whose keys start with ``prefix``. If ``before`` is given, start with
    the versions of the key ``after`` that are older than that revision; then continue with the keys after ``after``."""
    history = PathHistory(db, current, shows)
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
    start = after
    for scanned, (key, version) in enumerate(iter_all_keys(history, db, path, prefix, after)):
        if scanned >= limits.PAGE_HISTORIES_MAX and after != start:
            return KeyHistoryPage(entries, removals, after)
        count = len(entries) + len(removals)
        if not version.is_directory:
            if (full := add_versions(key)) is not None:
                return full
        elif (directory := _find_listed_directory(db, paths.join(path, key.removesuffix("/")), current)) is not None:
            entries.append(directory)
            if len(entries) == limit:
                return KeyHistoryPage(entries, removals, key)
        if shows is None or len(entries) + len(removals) > count:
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
    stat = PublicFlags(db).apply(namespace.to_stat(path, found))
    return PastVersion(stat, found.rev_from, None, None, False, current)
