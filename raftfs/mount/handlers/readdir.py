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
from raftfs.mount.cache.inodes import Inode, file_type_of
from raftfs.mount.cache.view import CachedView
from raftfs.mount.kernel.channel import FuseError
from raftfs.mount.store_client import EntryAtRevision
from raftfs.revisions import StoreRevision

_FIRST_PAGE_ENTRIES: Final = 1000
_PAGE_ENTRIES: Final = 2000
_DOT_ENTRIES: Final = 2  # the entries ``.`` and ``..``
_DIRENT_HEADER_BYTES: Final = len(replies.encode_dirent(0, b"", 0, 0))
_EMPTY_LOOKUP_REPLY: Final = bytes(128)  # in place of a lookup reply: the kernel looks up the name when needed


class _Dirent(NamedTuple):
    """A directory entry for the kernel. ``entry`` is the store's entry, or None for ``.`` and ``..``."""

    name: bytes
    kind: int
    st_ino: int
    entry: Entry | None = None


class OpenDirectory:
    """An open directory, read from the store in pages. Offsets 0 and 1 are ``.`` and ``..``; stored entries follow."""

    def __init__(self, view: CachedView, node: Inode) -> None:
        self._view, self._store, self._tree, self._node = view, view.store, view.tree, node
        node.ref_count += 1
        self._rewind()

    def close(self) -> None:
        self._tree.release(self._node)

    def _rewind(self) -> None:
        self._entries: list[Entry] = []  # the current page
        self._page_offset = _DOT_ENTRIES
        self._cursor: str | None = None  # where the listing continues after this page
        self._revision = StoreRevision(0)  # shared by all pages
        self._path = ""  # the directory's path at that revision
        self._is_last_page = False

    async def read(self, offset: int, size: int) -> bytes:
        return b"".join(
            _pack_dirent(dirent, next_offset) for next_offset, dirent in await self._entries_that_fit(offset, size, 0)
        )

    async def read_with_attributes(self, offset: int, size: int) -> bytes:
        """Handle READDIRPLUS: like ``read``, with a lookup reply for each entry. The replies' TTL starts only when all
        are ready, so that they have not expired when the program calls ``stat``."""
        started_s = asyncio.get_running_loop().time()
        names = await self._entries_that_fit(offset, size, len(_EMPTY_LOOKUP_REPLY))
        found: dict[int, tuple[Inode, EntryAtRevision, bytes]] = {}
        for next_offset, dirent in names:
            if dirent.entry is not None and (
                node := self._tree.get_or_add_from_listing(self._node, dirent.entry, self._revision)
            ):
                found[next_offset] = node, node.observed, self._view.pack_attributes(node)
        ttl_s = await self._view.validator.listing_ttl_s(started_s) if found else 0.0
        parts = []
        for next_offset, dirent in names:
            node, observed, attributes = found.get(next_offset, (None, None, None))
            if node is None or self._node.children.get(dirent.name.decode()) is not node:
                parts.append(_EMPTY_LOOKUP_REPLY)
            else:
                is_same = node.observed is observed and node.content is None
                parts.append(self._view.reference_and_encode_lookup(node, ttl_s, attributes if is_same else None))
            parts.append(_pack_dirent(dirent, next_offset))
        return b"".join(parts)

    async def _entries_that_fit(self, offset: int, capacity: int, extra_bytes: int) -> list[tuple[int, _Dirent]]:
        """Return (next offset, entry) pairs from ``offset`` on: as many as fit into ``capacity`` bytes if each needs
        ``extra_bytes`` more than in READDIR."""
        if offset < self._page_offset:
            self._rewind()  # the program has rewound the directory
        found: list[tuple[int, _Dirent]] = []
        while True:
            while offset - self._page_offset >= len(self._entries) and not self._is_last_page:
                await self._fetch_next_page()
            if (dirent := self._entry_at(offset)) is None:
                return found
            capacity -= -(-(_DIRENT_HEADER_BYTES + len(dirent.name)) // 8) * 8 + extra_bytes
            if capacity < 0:
                return found
            found.append((offset := offset + 1, dirent))

    def _entry_at(self, offset: int) -> _Dirent | None:
        """Return the entry at an offset in the current page, or None past its end."""
        if offset < _DOT_ENTRIES:
            parent = self._node.parent
            node = self._node if offset == 0 or parent is None else parent
            return _Dirent(b"." * (offset + 1), stat.S_IFDIR, node.st_ino)
        at = offset - self._page_offset
        if at >= len(self._entries):
            return None
        entry = self._entries[at]
        kind = file_type_of(entry, parse_mode(entry.metadata.get(MODE, "")))
        return _Dirent(entry.name.encode(), kind, entry.inode or offset, entry)

    async def _fetch_next_page(self) -> None:
        if self._tree.path(self._node) is None:
            raise FuseError(errno.ENOENT)
        if self._node.is_new:
            self._page_offset += len(self._entries)
            self._entries, self._is_last_page = self._unsaved_entries(), True
            return
        if self._cursor:
            page = await self._store.read_directory_page(self._path, _PAGE_ENTRIES, self._cursor)
        else:
            page = await self._fetch_first_page()
        self._page_offset += len(self._entries)
        self._entries = page.entries
        self._cursor, self._revision, self._is_last_page = page.next, page.revision, page.next is None
        if self._is_last_page:
            self._entries = [*page.entries, *self._unsaved_entries({entry.name for entry in page.entries})]

    async def _fetch_first_page(self) -> EntryList:
        """Fetch the first page, following the directory if another machine has just renamed it."""
        while (path := self._tree.path(self._node)) is not None:
            try:
                page = await self._store.read_directory_page(path, _FIRST_PAGE_ENTRIES)
            except (NotFound, NotADirectory):
                if not await self._view.has_directory_moved(self._node, path):
                    raise
            else:
                if not await self._view.validator.was_directory_moved_or_removed(self._node, path, page.revision):
                    self._path = path
                    return page
        raise FuseError(errno.ENOENT)

    def _unsaved_entries(self, exclude: Collection[str] = ()) -> list[Entry]:
        """Return entries for new files that are not in the store yet, except for the names in ``exclude``."""
        return [
            node.entry.model_copy(update={"name": name}) for name, node in self._node.children.items()
            if node.is_new and name not in exclude
        ]  # fmt: skip


def _pack_dirent(dirent: _Dirent, next_offset: int) -> bytes:
    return replies.encode_dirent(dirent.st_ino, dirent.name, next_offset, dirent.kind)
