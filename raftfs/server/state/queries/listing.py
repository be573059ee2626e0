"""Paginated directory listings.

A cursor holds the revision of the first page and the last path read. So all pages show the same revision, and each
starts with an index lookup. Recursive listings are depth-first, with names in byte order. A page may be short or empty
without being the last: it also ends at a size limit, or after many entries that do not match the glob.

``KeyWalk`` uses S3's order instead, the byte order of whole paths, in which ``a-b`` precedes ``a/b``. Its pages have no
cursor: a page starts after the last key, or after any other string.
"""

import sqlite3
from base64 import b64decode, urlsafe_b64encode
from collections import deque
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from typing import Final, NamedTuple, Protocol

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.common import paths
from raftfs.common.patterns import GlobMatcher
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.commands import Page, Stat
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_marks import has_key_attributes
from raftfs.server.state.tables.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.version_tables.retained_versions import find_retained_version_at

PAGE_BUFFER_ENTRIES_MAX: Final = 4096  # entries that a recursive listing reads ahead, over all levels

_READ_AHEAD_MIN = 16  # entries per query in a directory; doubles with each query, up to the maximum
_READ_AHEAD_MAX = 512
_ENTRY_BYTES = 200  # estimated size of an entry in the response, without path and metadata


class _ListingCursor(msgspec.Struct, frozen=True, array_like=True):
    """The next page starts after the entry ``last`` (its path components below the listed directory). ``query``: a
    digest of the query, so that the cursor is accepted only for its own listing."""

    query: bytes
    revision: int
    last: list[str]


_cursor_decoder = msgspec.msgpack.Decoder(_ListingCursor)


class ListingQuery(msgspec.Struct, frozen=True):
    """The arguments of a listing that must be the same for all its pages."""

    path: str
    recursive: bool
    glob: str | None

    def digest(self) -> bytes:
        return blake3(msgspec.msgpack.encode([self.path, self.recursive, self.glob])).digest(8)


def serialize_cursor(cursor: msgspec.Struct) -> str:
    return urlsafe_b64encode(msgspec.msgpack.encode(cursor), padded=False).decode()


def parse_cursor[CursorT: msgspec.Struct](text: str, decoder: msgspec.msgpack.Decoder[CursorT]) -> CursorT:
    """Decode a cursor string. Raises InvalidRequest if it is malformed."""
    try:
        # Unlike ``urlsafe_b64decode``, this rejects every character outside the alphabet.
        return decoder.decode(b64decode(text, altchars=b"-_", padded=False, ignorechars=b""))
    except msgspec.MsgspecError, ValueError:
        raise InvalidRequest("the cursor is invalid: pass the `next` value of the previous page unchanged") from None


def encode_listing_cursor(query: ListingQuery, revision: int, last: list[str]) -> str:
    return serialize_cursor(_ListingCursor(query.digest(), revision, last))


def cursor_revision(text: str) -> int:
    """Return the revision that a listing or export cursor is pinned to. Raises InvalidRequest if it is malformed."""
    return parse_cursor(text, _cursor_decoder).revision


def decode_listing_cursor(query: ListingQuery, text: str) -> tuple[int, list[str]]:
    """Return a cursor's revision and last entry. Raises InvalidRequest if the cursor belongs to another listing."""
    cursor = parse_cursor(text, _cursor_decoder)
    depth_fits = len(cursor.last) == 1 or (cursor.last and query.recursive)
    if cursor.query != query.digest() or not depth_fits:
        raise InvalidRequest("the cursor belongs to a different listing: path, recursive and glob must stay the same")
    return cursor.revision, cursor.last


class _WalkFrame(msgspec.Struct):
    """One directory on the stack of a ``PathOrderWalk``. ``names``: its relative path components. ``positions``: the
    state of the glob. ``after``: the last name yielded. ``fetch``: the number of entries to read next. ``ahead``:
    entries read but not yet yielded. ``at_end``: nothing is left to read."""

    inode: int
    names: list[str]
    positions: frozenset[int]
    after: str = ""
    fetch: int = _READ_AHEAD_MIN
    ahead: deque[tuple[str, VersionRow]] = msgspec.field(default_factory=deque)
    at_end: bool = False


class TreeView:
    """A read-only view of the tree at a revision (None: the current one). A pruned entry raises Pruned or, with
    ``placeholders``, appears as a placeholder; see ``namespace.version_or_placeholder_at``."""

    def __init__(self, db: sqlite3.Connection, revision: int | None, *, placeholders: bool = False) -> None:
        self._db, self._revision = db, revision
        self._placeholders = placeholders

    def find(self, path: str) -> VersionRow | None:
        """Return the entry at a path, ignoring any restriction of the view. Only a directory can be a placeholder,
        because its entries are still readable. Raises Pruned."""
        try:
            return namespace.find(self._db, path, self._revision)
        except Pruned:
            if not self._placeholders or self._revision is None:
                raise
            inode: int | None = ROOT_INODE
            for name in paths.components(path):
                assert inode is not None, "otherwise, the path would not have been found"
                inode = namespace.lookup_inode_at(self._db, inode, name, self._revision)
            assert inode is not None
            placeholder = namespace.version_or_placeholder_at(self._db, inode, self._revision)
            if not placeholder.is_directory:
                raise
            return placeholder

    def retained_version(self, path: str) -> VersionRow | None:
        """Return the locked or kept version for a path whose entry was pruned, if any."""
        return None if self._revision is None else find_retained_version_at(self._db, path, self._revision)

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, VersionRow]]:
        """Return up to ``limit`` entries of a directory, sorted by name, starting after the name ``after``."""
        raise_if_read_cancelled()
        if self._revision is None:
            return namespace.children(self._db, inode, after, limit)
        return namespace.list_children_at(
            self._db, inode, after, limit, self._revision, placeholders=self._placeholders
        )

    def lookup(self, parent: int, name: str) -> int | None:
        if self._revision is None:
            return namespace.lookup_inode(self._db, parent, name)
        try:
            return namespace.lookup_inode_at(self._db, parent, name, self._revision)
        except Pruned:
            if not self._placeholders:
                raise
            return PRUNED_INODE

    def version(self, inode: int) -> VersionRow:
        if self._revision is None:
            return namespace.current_version(self._db, inode)
        if self._placeholders:
            return namespace.version_or_placeholder_at(self._db, inode, self._revision)
        return namespace.version_at(self._db, inode, self._revision)

    def entries_named(self, parent: int, name: str) -> list[VersionRow]:
        """Return the entry with this name in the directory ``parent``, as a list of zero or one items."""
        inode = self.lookup(parent, name)
        return [] if inode is None else [self.version(inode)]


class RestrictedTreeView(TreeView):
    """The tree as seen by a client that may read only the disjoint subtrees ``tops``. Their ancestors appear without
    metadata, and contain only the entries that lead to ``tops``."""

    def __init__(
        self, db: sqlite3.Connection, revision: int | None, tops: Sequence[str], *, placeholders: bool = False
    ) -> None:
        super().__init__(db, revision, placeholders=placeholders)
        self._visible_names: dict[int, dict[str, bool]] = {}
        """Maps each ancestor of ``tops`` to its visible names, and each name to whether it is itself in ``tops``."""
        for top in tops:
            inode: int | None = ROOT_INODE
            names = paths.components(top)
            for depth, name in enumerate(names, 1):
                assert inode is not None
                self._visible_names.setdefault(inode, {})[name] = depth == len(names)
                inode = super().lookup(inode, name)
                if inode is None:
                    break

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, VersionRow]]:
        if inode not in self._visible_names:
            return super().children(inode, after, limit)
        names = sorted(name for name in self._visible_names[inode] if name > after)
        return [(name, found) for name in names for found in self.entries_named(inode, name)][:limit]

    def lookup(self, parent: int, name: str) -> int | None:
        visible = self._visible_names.get(parent)
        if visible is not None and name not in visible:
            return None
        inode = super().lookup(parent, name)
        is_visible = visible is None or visible[name] or inode is None or super().version(inode).is_directory
        return inode if is_visible else None

    def version(self, inode: int) -> VersionRow:
        found = super().version(inode)
        return found._replace(metadata=None) if inode in self._visible_names else found


class S3ListableTree(Protocol):
    """A tree that a ``KeyWalk`` can list. Unlike in ``TreeView``, one name may be both a file and a directory."""

    def children(self, inode: int, after: str, limit: int) -> list[tuple[str, VersionRow]]: ...
    def entries_named(self, parent: int, name: str) -> list[VersionRow]: ...


class PathOrderWalk:
    """Lists a directory in path order, depth-first if the query is recursive."""

    def __init__(self, tree: TreeView, query: ListingQuery) -> None:
        self._tree = tree
        self._path = query.path
        self._recursive = query.recursive
        if query.glob is not None and not 0 < len(query.glob.encode(errors="replace")) <= limits.GLOB_BYTES_MAX:
            raise InvalidRequest(f"a glob must be 1 to {limits.GLOB_BYTES_MAX} bytes long")
        self._glob = GlobMatcher(query.glob) if query.glob is not None else None
        if self._glob is not None and not query.recursive and self._glob.depth > 1:
            raise InvalidRequest(f"glob {query.glob!r} contains a slash, so it can match only in a recursive listing")
        self._buffered_entries = 0  # the total length of ``ahead`` over all frames

    def entries(self, directory: int, last: list[str]) -> Iterator[tuple[list[str], VersionRow, bool]]:
        """Yield (relative path components, version, whether it matches the glob) for each entry after ``last``."""
        stack = self._rebuild_stack(directory, last)
        while stack:
            level = stack[-1]
            found = self._next_entry(level)
            if found is None:
                stack.pop()
                continue
            name, version = found
            names = [*level.names, name]
            if version.is_placeholder and not version.is_directory:
                version = self._tree.retained_version(paths.join(self._path, "/".join(names))) or version
            positions, matches = self._step_glob(level.positions, name, version.is_directory)
            yield names, version, matches
            if self._recursive and version.is_directory and (self._glob is None or positions):
                self._drop_excess_read_ahead(level)
                stack.append(_WalkFrame(version.inode, names, positions))

    def _step_glob(self, positions: frozenset[int], name: str, is_directory: bool) -> tuple[frozenset[int], bool]:
        if self._glob is None:
            return positions, True
        after = self._glob.step(positions, name, is_directory=is_directory)
        return after, self._glob.is_match(after)

    def _rebuild_stack(self, directory: int, last: list[str]) -> list[_WalkFrame]:
        """Return the walk's stack as it was just after yielding ``last``."""
        stack = [_WalkFrame(directory, [], self._glob.start() if self._glob else frozenset())]
        for name in last:
            level = stack[-1]
            level.after = name
            if not self._recursive:
                break
            inode = self._tree.lookup(level.inode, name)
            if inode is None:
                break  # deleted since: the pages of a public directory continue at the current revision
            is_directory = self._tree.version(inode).is_directory
            positions, _ = self._step_glob(level.positions, name, is_directory)
            if not is_directory or (self._glob is not None and not positions):
                break
            stack.append(_WalkFrame(inode, [*level.names, name], positions))
        return stack

    def _next_entry(self, level: _WalkFrame) -> tuple[str, VersionRow] | None:
        if not level.ahead:
            if level.at_end:
                return None
            rows = self._tree.children(level.inode, level.after, level.fetch)
            level.ahead.extend(rows)
            level.at_end = len(rows) < level.fetch
            level.fetch = min(2 * level.fetch, _READ_AHEAD_MAX)
            self._buffered_entries += len(rows)
            if not rows:
                return None
        self._buffered_entries -= 1
        found = level.ahead.popleft()
        level.after = found[0]
        return found

    def _drop_excess_read_ahead(self, level: _WalkFrame) -> None:
        """Before descending, drop this directory's read-ahead if too many entries are buffered. It is reread later."""
        if self._buffered_entries > PAGE_BUFFER_ENTRIES_MAX:
            self._buffered_entries -= len(level.ahead)
            level.ahead.clear()
            level.at_end = False
            level.fetch = _READ_AHEAD_MIN


def read_listing_page(
    walk: PathOrderWalk, query: ListingQuery, directory: int, last: list[str], limit: int, revision: int
) -> Page:
    """Return a page of up to ``limit`` matching entries after ``last``, labelled with ``revision``."""
    entries: list[Stat] = []
    size = 0
    for scanned, (names, version, matches) in enumerate(walk.entries(directory, last)):
        if len(entries) >= limit or size >= limits.PAGE_BYTES_MAX or scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
            return Page(entries, encode_listing_cursor(query, revision, last), revision)
        last = names
        if matches:
            stat = namespace.to_stat(paths.join(query.path, "/".join(names)), version)
            size += _ENTRY_BYTES + len(stat.path) + len(version.metadata or b"")
            entries.append(stat)
    return Page(entries, None, revision)


class _S3KeyWalkFrame(msgspec.Struct):
    """One directory on the stack of a ``KeyWalk``. ``key``: the directory's key. ``only``: the prefix of the names to
    list. ``held``: a heap of subdirectory keys that were read but must wait, because their trailing slash sorts after
    characters such as ``-``. The other fields are as in ``_WalkFrame``."""

    inode: int
    key: str
    only: str = ""
    after: str = ""
    fetch: int = _READ_AHEAD_MIN
    ahead: deque[tuple[str, VersionRow]] = msgspec.field(default_factory=deque)
    held: list[tuple[str, VersionRow]] = []
    at_end: bool = False


class KeyWalk:
    """Lists a directory in the byte order of whole keys, as S3 does. A key is a relative path; a directory's key ends
    with a slash. With ``recursive``, it lists all files in the subtree, but only those directories that are empty or
    have metadata, because the keys of the files imply the others."""

    def __init__(self, tree: S3ListableTree, *, recursive: bool) -> None:
        self._tree, self._recursive = tree, recursive

    def entries(self, directory: int, prefix: str, after: str) -> Iterator[tuple[str, VersionRow]]:
        """Yield (key, version) for keys with ``prefix`` (no slashes) after the key ``after``, which need not exist."""
        stack = self._rebuild_stack(directory, prefix, after)
        while stack:
            level = stack[-1]
            ahead = level.ahead
            # A shortcut for consecutive files, which are already in key order.
            while ahead and not level.held and ahead[0][1].content is not None and ahead[0][0].startswith(level.only):
                level.after, version = ahead.popleft()
                yield level.key + level.after, version
            found = self._next_entry(level)
            if found is None:
                stack.pop()
                continue
            key, version = level.key + found[0], found[1]
            if not (self._recursive and version.is_directory):
                yield key, version
                continue
            below = _S3KeyWalkFrame(version.inode, key)
            is_empty = self._peek_entry(below) is None
            if is_empty or has_key_attributes(version):
                yield key, version
            if not is_empty:
                self._drop_excess_read_ahead(stack)
                stack.append(below)

    def _rebuild_stack(self, directory: int, prefix: str, after: str) -> list[_S3KeyWalkFrame]:
        """Return the walk's stack as it was just after reaching the key ``after``."""
        stack = [_S3KeyWalkFrame(directory, "", prefix)]
        if after < prefix:
            stack[0].after = prefix
            stack[0].ahead.extend((prefix, found) for found in self._tree.entries_named(directory, prefix))
            return stack
        while True:
            level = stack[-1]
            name, slash, after = after.partition("/")
            level.after = name + slash
            for size in range(max(1, len(level.only)), len(name) + (not slash)):
                # A directory comes after longer names whose next character sorts before the slash.
                if size == len(name) or name[size] < "/":
                    earlier = self._find_directory(level, name[:size])
                    if earlier is not None:
                        heappush(level.held, (f"{name[:size]}/", earlier))
            found = self._find_directory(level, name) if slash and self._recursive else None
            if found is None:
                return stack
            stack.append(_S3KeyWalkFrame(found.inode, f"{level.key}{name}/"))

    def _find_directory(self, level: _S3KeyWalkFrame, name: str) -> VersionRow | None:
        """Return the subdirectory with this name, or None if there is none or the prefix excludes it."""
        found = self._tree.entries_named(level.inode, name) if name.startswith(level.only) else []
        return next((version for version in found if version.is_directory), None)

    def _next_entry(self, level: _S3KeyWalkFrame) -> tuple[str, VersionRow] | None:
        """Return the next entry of a directory in key order, or None at its end."""
        while True:
            following = self._peek_entry(level)
            if level.held and (following is None or level.held[0][0] < following[0]):
                return heappop(level.held)
            if following is None:
                return None
            level.ahead.popleft()
            level.after, version = following
            if not version.is_directory:
                return following
            heappush(level.held, (level.after + "/", version))

    def _peek_entry(self, level: _S3KeyWalkFrame) -> tuple[str, VersionRow] | None:
        """Return the next entry in name order (directories without a trailing slash), without consuming it."""
        if not level.ahead and not level.at_end:
            rows = self._tree.children(level.inode, level.after, level.fetch)
            level.ahead.extend(rows)
            level.at_end = len(rows) < level.fetch
            level.fetch = min(2 * level.fetch, _READ_AHEAD_MAX)
        if level.ahead and level.ahead[0][0].startswith(level.only):
            return level.ahead[0]
        level.ahead.clear()
        level.at_end = True
        return None

    @staticmethod
    def _drop_excess_read_ahead(stack: list[_S3KeyWalkFrame]) -> None:
        """Before descending in a very deep tree, drop the current directory's read-ahead. It is reread later."""
        if len(stack) * _READ_AHEAD_MAX > PAGE_BUFFER_ENTRIES_MAX:
            level = stack[-1]
            level.ahead.clear()
            level.at_end, level.fetch = False, _READ_AHEAD_MIN


class KeyPage(NamedTuple):
    """A page in S3 key order, with the path and the undecoded version of each entry. ``next`` is the last key."""

    rows: list[tuple[str, VersionRow]]
    next: str | None
    revision: int

    def with_stats(self) -> Page:
        return Page([namespace.to_stat(path, version) for path, version in self.rows], self.next, self.revision)


def read_s3_key_page(
    walk: KeyWalk, path: str, directory: VersionRow, prefix: str, after: str | None, limit: int, revision: int
) -> KeyPage:
    """Return a page of up to ``limit`` entries in S3 key order. The first page starts with the directory itself if it
    has metadata or is empty, because it would not appear otherwise."""
    rows = list[tuple[str, VersionRow]]()
    base = paths.join(path, "")
    last_key = ""
    size = 0
    if after is None and not prefix and has_key_attributes(directory):
        rows.append((path, directory))
    for key, version in walk.entries(directory.inode, prefix, after or ""):
        if len(rows) >= limit or size >= limits.PAGE_BYTES_MAX:
            return KeyPage(rows, last_key, revision)
        size += _ENTRY_BYTES + len(path) + len(key) + len(version.metadata or b"")
        rows.append((base + key.removesuffix("/"), version))
        last_key = key
    if after is None and not prefix and not rows:
        rows.append((path, directory))
    return KeyPage(rows, None, revision)
