"""Lists of directories, page by page.

A cursor contains the revision of the first page and the last path that was read. So all pages show the same revision,
and each begins with an index lookup, however far it is from the first. Recursive lists are in path order: a directory,
then all below it, then its next sibling; names are compared by their bytes. A page may have few entries, or none,
although there is a next one: it also ends when it gets large, or after many entries that do not match the pattern.

``KeyWalk`` lists in the order of S3 instead: by the bytes of the whole path, so that ``a-b`` comes before ``a/b``. Its
pages have no cursor: the next one begins after the last key, or after any other text.
"""

from __future__ import annotations

import binascii
import sqlite3
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections import deque
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from typing import Protocol, TypeVar

import msgspec
from blake3 import blake3

from raftfs import limits, paths
from raftfs.errors import InvalidRequest
from raftfs.server.state.commands import Page, Stat
from raftfs.server.state.queries.glob import Glob
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.cancellation import check_cancelled
from raftfs.server.state.storage.namespace import Version
from raftfs.server.state.storage.schema import ROOT_INODE

Place = TypeVar("Place", bound=msgspec.Struct)

_FETCH_MIN = 16  # entries that are read ahead in a directory; doubled with each query, up to the maximum
_FETCH_MAX = 512
_ENTRY_BYTES = 200  # estimated size of an entry in the response, without path and metadata


class _Cursor(msgspec.Struct, frozen=True, array_like=True):
    """The next page begins after the entry ``last`` (its names below the listed directory). ``query``: digest of the
    query, so that a cursor is accepted only for its own list."""

    query: bytes
    revision: int
    last: list[str]


_cursor_decoder = msgspec.msgpack.Decoder(_Cursor)


class Query(msgspec.Struct, frozen=True):
    """The arguments of a list that must be the same for all its pages."""

    path: str
    recursive: bool
    glob: str | None

    def digest(self) -> bytes:
        return blake3(msgspec.msgpack.encode([self.path, self.recursive, self.glob])).digest(8)


def encode_place(place: msgspec.Struct) -> str:
    """Encode a place in a list as a cursor."""
    return urlsafe_b64encode(msgspec.msgpack.encode(place)).decode().rstrip("=")


def decode_place(text: str, decoder: msgspec.msgpack.Decoder[Place]) -> Place:
    """Decode a cursor. Raises InvalidRequest if it is damaged."""
    try:
        padded = text.encode("ascii") + b"=" * (-len(text) % 4)
        return decoder.decode(urlsafe_b64decode(padded))
    except (UnicodeEncodeError, binascii.Error, msgspec.MsgspecError, ValueError):
        raise InvalidRequest("the cursor is invalid: pass the `next` value of the previous page unchanged") from None


def encode_cursor(query: Query, revision: int, last: list[str]) -> str:
    return encode_place(_Cursor(query.digest(), revision, last))


def cursor_revision(text: str) -> int:
    """Return the revision that a list's or export's pages show, from its cursor. Raises InvalidRequest if the cursor is
    damaged."""
    return decode_place(text, _cursor_decoder).revision


def decode_cursor(query: Query, text: str) -> tuple[int, list[str]]:
    """Return the revision and the last entry's names from a cursor. Raises InvalidRequest if the cursor belongs to
    another list."""
    cursor = decode_place(text, _cursor_decoder)
    depth_fits = len(cursor.last) == 1 or (cursor.last and query.recursive)
    if cursor.query != query.digest() or not depth_fits:
        raise InvalidRequest("the cursor belongs to a different listing: path, recursive and glob must stay the same")
    return cursor.revision, cursor.last


class _Level(msgspec.Struct):
    """A directory that a walk is in. ``names``: its path below the top; ``positions``: those in the glob pattern;
    ``after``: the last name that the walk yielded; ``fetch``: how many entries to read next; ``ahead``: entries that
    were read and not yielded yet; ``at_end``: there are no more to read."""

    inode: int
    names: list[str]
    positions: frozenset[int]
    after: str = ""
    fetch: int = _FETCH_MIN
    ahead: deque[tuple[str, Version]] = msgspec.field(default_factory=deque)
    at_end: bool = False


class Tree:
    """The tree at a revision; None: the present one."""

    def __init__(self, db: sqlite3.Connection, revision: int | None) -> None:
        self._db, self._revision = db, revision

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, Version]]:
        """Return up to ``limit`` entries of a directory, sorted by name, from after the name ``after``."""
        check_cancelled()
        if self._revision is None:
            return namespace.children(self._db, inode, after, limit)
        return namespace.children_at(self._db, inode, after, limit, self._revision)

    def lookup(self, parent: int, name: str) -> int | None:
        if self._revision is None:
            return namespace.lookup(self._db, parent, name)
        return namespace.lookup_at(self._db, parent, name, self._revision)

    def version(self, inode: int) -> Version:
        if self._revision is None:
            return namespace.version(self._db, inode)
        return namespace.version_at(self._db, inode, self._revision)

    def named(self, parent: int, name: str) -> list[Version]:
        """Return the file or directory with this name in the directory ``parent``, as a list; empty if there is
        none."""
        inode = self.lookup(parent, name)
        return [] if inode is None else [self.version(inode)]


class PartialTree(Tree):
    """The tree as a client sees it that may read only the paths ``tops``, none of which is inside another. The
    directories above them are shown without metadata, and only with the entries that lead to ``tops``."""

    def __init__(self, db: sqlite3.Connection, revision: int | None, tops: Sequence[str]) -> None:
        super().__init__(db, revision)
        self._visible_names: dict[int, dict[str, bool]] = {}
        """directory above ``tops`` → its visible names → whether that name is itself one of ``tops``"""
        for top in tops:
            inode: int | None = ROOT_INODE
            names = paths.components(top)
            for depth, name in enumerate(names, 1):
                assert inode is not None
                self._visible_names.setdefault(inode, {})[name] = depth == len(names)
                inode = super().lookup(inode, name)
                if inode is None:
                    break

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, Version]]:
        if inode not in self._visible_names:
            return super().children(inode, after, limit)
        names = sorted(name for name in self._visible_names[inode] if name > after)
        return [(name, found) for name in names for found in self.named(inode, name)][:limit]

    def lookup(self, parent: int, name: str) -> int | None:
        ways = self._visible_names.get(parent)
        if ways is not None and name not in ways:
            return None
        inode = super().lookup(parent, name)
        leads = ways is None or ways[name] or inode is None or super().version(inode).is_directory
        return inode if leads else None

    def version(self, inode: int) -> Version:
        found = super().version(inode)
        return found._replace(metadata=None) if inode in self._visible_names else found


class Nodes(Protocol):
    """The tree that a ``KeyWalk`` lists. In contrast to ``Tree``, a name may mean a file and a directory."""

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, Version]]: ...
    def named(self, parent: int, name: str) -> list[Version]: ...


class Walk:
    """Lists a directory in path order, with all below it if the query is recursive."""

    def __init__(self, tree: Tree, query: Query) -> None:
        self._tree = tree
        self._recursive = query.recursive
        self._glob = Glob(query.glob) if query.glob is not None else None
        if self._glob is not None and not query.recursive and self._glob.depth > 1:
            raise InvalidRequest(f"glob {query.glob!r} contains a slash, so it can match only in a recursive listing")
        self._ahead = 0  # entries that all levels together hold in ``ahead``

    def entries(self, directory: int, last: list[str]) -> Iterator[tuple[list[str], Version, bool]]:
        """Yield (names below the directory, version, whether it matches the pattern) of each entry after ``last``."""
        stack = self._resume(directory, last)
        while stack:
            level = stack[-1]
            found = self._next(level)
            if found is None:
                stack.pop()
                continue
            name, version = found
            names = [*level.names, name]
            positions, matches = self._match(level.positions, name)
            yield names, version, matches
            if self._recursive and version.is_directory and (self._glob is None or positions):
                self._limit_memory(level)
                stack.append(_Level(version.inode, names, positions))

    def _match(self, positions: frozenset[int], name: str) -> tuple[frozenset[int], bool]:
        if self._glob is None:
            return positions, True
        after = self._glob.step(positions, name)
        return after, self._glob.accepts(after)

    def _resume(self, directory: int, last: list[str]) -> list[_Level]:
        """Return the stack of directories as it was after the walk had yielded ``last``."""
        stack = [_Level(directory, [], self._glob.start() if self._glob else frozenset())]
        for name in last:
            level = stack[-1]
            level.after = name
            if not self._recursive:
                break
            inode = self._tree.lookup(level.inode, name)
            if inode is None:
                break  # removed since: pages of a public directory continue at the current revision
            positions, _ = self._match(level.positions, name)
            is_directory = self._tree.version(inode).is_directory
            if not is_directory or (self._glob is not None and not positions):
                break
            stack.append(_Level(inode, [*level.names, name], positions))
        return stack

    def _next(self, level: _Level) -> tuple[str, Version] | None:
        """Return the next entry of a directory, None at its end."""
        if not level.ahead:
            if level.at_end:
                return None
            rows = self._tree.children(level.inode, level.after, level.fetch)
            level.ahead.extend(rows)
            level.at_end = len(rows) < level.fetch
            level.fetch = min(2 * level.fetch, _FETCH_MAX)
            self._ahead += len(rows)
            if not rows:
                return None
        self._ahead -= 1
        found = level.ahead.popleft()
        level.after = found[0]
        return found

    def _limit_memory(self, level: _Level) -> None:
        """Limit the memory of a walk before it enters another directory: if all levels together hold too many entries,
        drop those of this one, which are read again later."""
        if self._ahead > limits.PAGE_BUFFER_ENTRIES_MAX:
            self._ahead -= len(level.ahead)
            level.ahead.clear()
            level.at_end = False
            level.fetch = _FETCH_MIN


def read_page(walk: Walk, query: Query, directory: int, last: list[str], limit: int, revision: int) -> Page:
    """Return a page of up to ``limit`` matching entries after ``last``. ``revision``: the one that the page shows."""
    entries: list[Stat] = []
    size = 0
    for scanned, (names, version, matches) in enumerate(walk.entries(directory, last)):
        if len(entries) >= limit or size >= limits.PAGE_BYTES_MAX or scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
            return Page(entries, encode_cursor(query, revision, last), revision)
        last = names
        if matches:
            stat = namespace.to_stat(paths.join(query.path, "/".join(names)), version)
            size += _ENTRY_BYTES + len(stat.path) + len(version.metadata or b"")
            entries.append(stat)
    return Page(entries, None, revision)


class _KeyLevel(msgspec.Struct):
    """A directory that a ``KeyWalk`` is in. ``key``: its own key; ``only``: the beginning of the names that are listed;
    ``held``: heap of directories, their names with a slash at the end, that were read but come after some of the next
    entries, as the slash sorts behind characters such as ``-``. Other fields are as in ``_Level``."""

    inode: int
    key: str
    only: str = ""
    after: str = ""
    fetch: int = _FETCH_MIN
    ahead: deque[tuple[str, Version]] = msgspec.field(default_factory=deque)
    held: list[tuple[str, Version]] = []
    at_end: bool = False


class KeyWalk:
    """Lists a directory in the order of the bytes of whole keys, as S3 does. A key is a path below the listed
    directory; that of a directory ends with a slash.

    Without ``recursive``, the entries of the directory are listed. With it, all files below the directory, and the
    directories that are empty or have metadata; others follow from the keys of the files in them.
    """

    def __init__(self, tree: Nodes, *, recursive: bool) -> None:
        self._tree, self._recursive = tree, recursive

    def entries(self, directory: int, prefix: str, after: str) -> Iterator[tuple[str, Version]]:
        """Yield (key, version) of all entries after the key ``after``, which need not exist. ``prefix``: the beginning
        of the keys to list, without a slash."""
        stack = self._resume(directory, prefix, after)
        while stack:
            level = stack[-1]
            found = self._next(level)
            if found is None:
                stack.pop()
                continue
            key, version = level.key + found[0], found[1]
            if not (self._recursive and version.is_directory):
                yield key, version
                continue
            below = _KeyLevel(version.inode, key)
            is_empty = self._peek(below) is None
            if is_empty or version.metadata is not None:
                yield key, version
            if not is_empty:
                self._limit_memory(stack)
                stack.append(below)

    def _resume(self, directory: int, prefix: str, after: str) -> list[_KeyLevel]:
        """Return the stack of directories as it was after the walk had reached the key ``after``."""
        stack = [_KeyLevel(directory, "", prefix)]
        if after < prefix:
            stack[0].after = prefix
            stack[0].ahead.extend((prefix, found) for found in self._tree.named(directory, prefix))
            return stack
        while True:
            level = stack[-1]
            name, slash, after = after.partition("/")
            level.after = name + slash
            for size in range(max(1, len(level.only)), len(name) + (not slash)):
                # A directory comes after longer names whose next character sorts before the slash.
                if size == len(name) or name[size] < "/":
                    earlier = self._directory(level, name[:size])
                    if earlier is not None:
                        heappush(level.held, (f"{name[:size]}/", earlier))
            found = self._directory(level, name) if slash and self._recursive else None
            if found is None:
                return stack
            stack.append(_KeyLevel(found.inode, f"{level.key}{name}/"))

    def _directory(self, level: _KeyLevel, name: str) -> Version | None:
        """Return the directory with this name, None if there is none or it is not to be listed."""
        found = self._tree.named(level.inode, name) if name.startswith(level.only) else []
        return next((version for version in found if version.is_directory), None)

    def _next(self, level: _KeyLevel) -> tuple[str, Version] | None:
        """Return the next entry of a directory in the order of keys, None at its end."""
        while True:
            following = self._peek(level)
            if level.held and (following is None or level.held[0][0] < following[0]):
                return heappop(level.held)
            if following is None:
                return None
            level.ahead.popleft()
            level.after, version = following
            if not version.is_directory:
                return following
            heappush(level.held, (level.after + "/", version))

    def _peek(self, level: _KeyLevel) -> tuple[str, Version] | None:
        """Return the next entry in the order of names, without a slash after those of directories; do not take it."""
        if not level.ahead and not level.at_end:
            rows = self._tree.children(level.inode, level.after, level.fetch)
            level.ahead.extend(rows)
            level.at_end = len(rows) < level.fetch
            level.fetch = min(2 * level.fetch, _FETCH_MAX)
        if level.ahead and level.ahead[0][0].startswith(level.only):
            return level.ahead[0]
        level.ahead.clear()
        level.at_end = True
        return None

    @staticmethod
    def _limit_memory(stack: list[_KeyLevel]) -> None:
        """Limit the memory of a walk before it enters another directory: in very deep trees, drop the entries that were
        read ahead in this one, which are read again later."""
        if len(stack) * _FETCH_MAX > limits.PAGE_BUFFER_ENTRIES_MAX:
            level = stack[-1]
            level.ahead.clear()
            level.at_end, level.fetch = False, _FETCH_MIN


def read_keys(
    walk: KeyWalk, path: str, directory: Version, prefix: str, after: str | None, limit: int, revision: int
) -> Page:
    """Return a page of up to ``limit`` entries; its ``next`` is the last key. If ``after`` is None, the page begins
    with the directory itself if that has metadata or no entries, as it would not be listed otherwise."""
    found = list[tuple[str, Version]]()
    size = 0
    entries = walk.entries(directory.inode, prefix, after or "")
    if after is None and not prefix and directory.metadata is not None:
        found.append(("", directory))
    for key, version in entries:
        if len(found) >= limit or size >= limits.PAGE_BYTES_MAX:
            return Page(_stats(path, found), found[-1][0], revision)
        size += _ENTRY_BYTES + len(path) + len(key) + len(version.metadata or b"")
        found.append((key, version))
    if after is None and not prefix and not found:
        found.append(("", directory))
    return Page(_stats(path, found), None, revision)


def _stats(path: str, found: list[tuple[str, Version]]) -> list[Stat]:
    return [
        namespace.to_stat(paths.join(path, key.removesuffix("/")) if key else path, version) for key, version in found
    ]
