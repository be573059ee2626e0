"""Directory listings. All entries of a listing come from one revision, however slowly the program reads."""

from __future__ import annotations

import asyncio
import errno
import stat
from collections.abc import Collection
from typing import Final, NamedTuple

from raftfs.disk.file_attributes import MODE, parse_mode
from raftfs.errors import NotADirectory, NotFound
from raftfs.models import Entry, EntryList
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import Node, kind_of
from raftfs.mount.cache.view import View
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.store_client import Seen

_FIRST_PAGE: Final = 1000
_PAGE: Final = 2000
_DOTS: Final = 2  # the entries ``.`` and ``..``
_ENTRY_BYTES: Final = len(replies.directory_entry(0, b"", 0, 0))
_NO_NODE: Final = bytes(128)  # in place of a lookup reply: the kernel looks up the name when needed


class _Name(NamedTuple):
    """A directory entry for the kernel. ``entry`` is the store's entry, or None for ``.`` and ``..``."""

    name: bytes
    kind: int
    inode: int
    entry: Entry | None = None


class OpenDirectory:
    """An open directory, read from the store in pages. Offsets 0 and 1 are ``.`` and ``..``; stored entries follow."""

    def __init__(self, view: View, node: Node) -> None:
        self._view, self._store, self._tree, self._node = view, view.store, view.tree, node
        node.opened += 1
        self._begin()

    def close(self) -> None:
        self._tree.close(self._node)

    def _begin(self) -> None:
        self._entries: list[Entry] = []  # the current page
        self._first = _DOTS
        self._cursor: str | None = None  # where the listing continues after this page
        self._revision = 0  # shared by all pages
        self._path = ""  # the directory's path at that revision
        self._is_whole = False

    async def read(self, offset: int, size: int) -> bytes:
        """Handle READDIR: return as many entries from ``offset`` on as fit into ``size`` bytes."""
        return b"".join(_pack(named, after) for after, named in await self._fitting(offset, size, 0))

    async def read_plus(self, offset: int, size: int) -> bytes:
        """Handle READDIRPLUS: like ``read``, with a lookup reply for each entry. Their cache time starts when all are
        ready, so that the program can still get them from the kernel."""
        begun_s = asyncio.get_running_loop().time()
        names = await self._fitting(offset, size, len(_NO_NODE))
        found: dict[int, tuple[Node, Seen, bytes]] = {}
        for after, named in names:
            if named.entry is not None and (node := self._tree.adopt_listed(self._node, named.entry, self._revision)):
                found[after] = node, node.seen, self._view.pack_attributes(node)
        hold_s = await self._view.freshness.hold_s(begun_s) if found else 0.0
        answer = []
        for after, named in names:
            node, seen, attributes = found.get(after, (None, None, None))
            if node is None or self._node.children.get(named.name.decode()) is not node:
                answer.append(_NO_NODE)
            else:
                is_same = node.seen is seen and node.content is None
                answer.append(self._view.entry(node, hold_s, attributes if is_same else None))
            answer.append(_pack(named, after))
        return b"".join(answer)

    async def _fitting(self, offset: int, room: int, more: int) -> list[tuple[int, _Name]]:
        """Return (next offset, entry) pairs from ``offset`` on: as many as fit into ``capacity`` bytes if each needs
        ``extra_bytes`` more than in READDIR."""
        if offset < self._first:
            self._begin()  # the program has rewound the directory
        found: list[tuple[int, _Name]] = []
        while True:
            while offset - self._first >= len(self._entries) and not self._is_whole:
                await self._fetch()
            if (named := self._entry_at(offset)) is None:
                return found
            room -= -(-(_ENTRY_BYTES + len(named.name)) // 8) * 8 + more
            if room < 0:
                return found
            found.append((offset := offset + 1, named))

    def _entry_at(self, offset: int) -> _Name | None:
        """Return the entry at an offset in the current page, or None past its end."""
        if offset < _DOTS:
            above = self._node.parent
            node = self._node if offset == 0 or above is None else above
            return _Name(b"." * (offset + 1), stat.S_IFDIR, node.inode)
        at = offset - self._first
        if at >= len(self._entries):
            return None
        entry = self._entries[at]
        kind = kind_of(entry, parse_mode(entry.metadata.get(MODE, "")))
        return _Name(entry.name.encode(), kind, entry.inode or offset, entry)

    async def _fetch(self) -> None:
        if self._tree.path(self._node) is None:
            raise Refusal(errno.ENOENT)
        if self._node.is_new:
            self._first += len(self._entries)
            self._entries, self._is_whole = self._unsaved(), True
            return
        page = await (self._store.read_names(self._path, _PAGE, self._cursor) if self._cursor else self._first_page())
        self._first += len(self._entries)
        self._entries = page.entries
        self._cursor, self._revision, self._is_whole = page.next, page.revision, page.next is None
        if self._is_whole:
            self._entries = [*page.entries, *self._unsaved({entry.name for entry in page.entries})]

    async def _first_page(self) -> EntryList:
        """Fetch the first page, following the directory if another machine has just renamed it."""
        while (path := self._tree.path(self._node)) is not None:
            try:
                page = await self._store.read_names(path, _FIRST_PAGE)
            except (NotFound, NotADirectory):
                if not await self._view.has_moved(self._node, path):
                    raise
            else:
                if not await self._view.freshness.has_left(self._node, path, page.revision):
                    self._path = path
                    return page
        raise Refusal(errno.ENOENT)

    def _unsaved(self, there: Collection[str] = ()) -> list[Entry]:
        """Return entries for new files that are not in the store yet, except for the names in ``exclude``."""
        return [
            node.entry.model_copy(update={"name": name}) for name, node in self._node.children.items()
            if node.is_new and name not in there
        ]  # fmt: skip


def _pack(named: _Name, following: int) -> bytes:
    return replies.directory_entry(named.inode, named.name, following, named.kind)
