"""Directory listings. All entries of a listing come from one revision, however slowly the program reads.

The kernel must not cache listings, because it would serve ``rewinddir`` without asking the mount.
"""

import asyncio
import errno
import stat
from typing import Final

from raftfs.common.disk.file_attributes import MODE, parse_mode
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotADirectory, NotFound
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode, file_type_of
from raftfs.interfaces.mount.cache.listings import CachedListing, Dirent
from raftfs.interfaces.mount.cache.view import CachedView, DirectoryCheck
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import EntryAtRevision
from raftfs.models import Entry, EntryList

_FIRST_PAGE_ENTRIES: Final = 1000
_PAGE_ENTRIES: Final = 2000
_DOT_ENTRIES: Final = 2  # the entries ``.`` and ``..``
_DIRENT_HEADER_BYTES: Final = len(replies.encode_dirent(0, b"", 0, 0))
_EMPTY_LOOKUP_REPLY: Final = bytes(128)  # in place of a lookup reply: the kernel looks up the name when needed

_OPEN_TO_READ_S: Final = 0.001  # a listing that starts this soon after ``opendir`` needs no second validation


class OpenDirectory:
    """An open directory, read from the store in pages. Offsets 0 and 1 are ``.`` and ``..``; stored entries follow."""

    def __init__(self, view: CachedView, node: Inode, check: DirectoryCheck | None) -> None:
        self._check = check  # from ``opendir``
        self._view, self._store, self._tree, self._node = view, view.store, view.tree, node
        node.ref_count += 1
        self._holds = view.store._new_holds()  # while pages remain to be fetched
        self._rewind()

    def close(self) -> None:
        self._holds.release()
        self._tree.release(self._node)

    def _rewind(self) -> None:
        self._holds.release()
        self._entries: list[Dirent] = []  # the current page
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

    async def _entries_that_fit(self, offset: int, capacity: int, extra_bytes: int) -> list[tuple[int, Dirent]]:
        """Return (next offset, entry) pairs from ``offset`` on: as many as fit into ``capacity`` bytes if each needs
        ``extra_bytes`` more than in READDIR."""
        if offset < self._page_offset:
            self._rewind()  # the program has rewound the directory
        found: list[tuple[int, Dirent]] = []
        while True:
            while offset - self._page_offset >= len(self._entries) and not self._is_last_page:
                await self._fetch_next_page()
            if (dirent := self._entry_at(offset)) is None:
                return found
            capacity -= -(-(_DIRENT_HEADER_BYTES + len(dirent.name)) // 8) * 8 + extra_bytes
            if capacity < 0:
                return found
            found.append((offset := offset + 1, dirent))

    def _entry_at(self, offset: int) -> Dirent | None:
        """Return the entry at an offset in the current page, or None past its end."""
        if offset < _DOT_ENTRIES:
            parent = self._node.parent
            node = self._node if offset == 0 or parent is None else parent
            return Dirent(b"." * (offset + 1), stat.S_IFDIR, node.st_ino)
        at = offset - self._page_offset
        if at >= len(self._entries):
            return None
        return self._entries[at]

    async def _fetch_next_page(self) -> None:
        if self._tree.path(self._node) is None:
            raise FuseError(errno.ENOENT)
        if self._node.is_new:
            dirents, is_last = self._unsaved_dirents(), True
        elif not self._cursor and (listing := await self._current_cached_listing()) is not None:
            dirents, is_last = listing.dirents, True
        else:
            dirents = await self._fetch_stored_dirents()
            is_last = self._cursor is None
        if is_last and not self._node.is_new and (unsaved := self._unsaved_dirents()):
            stored = {dirent.name for dirent in dirents}
            dirents = [*dirents, *(dirent for dirent in unsaved if dirent.name not in stored)]
        self._page_offset += len(self._entries)
        self._entries, self._is_last_page = dirents, is_last

    async def _current_cached_listing(self) -> CachedListing | None:
        """Return the cached listing if it has every name that was created before this call."""
        check, self._check = self._check, None
        if self._view.listings.get(self._node) is None:
            return None
        if check is None or asyncio.get_running_loop().time() > check.checked_s + _OPEN_TO_READ_S:
            check = await self._view.check_directory(self._node)
        listing = self._view.listings.get(self._node)
        if check is None or listing is None:
            return None
        if check.names_revision is not None:
            is_current = check.names_revision <= listing.revision
        else:
            is_current = check.revision <= self._tree.applied_revision
        return listing if is_current else None

    async def _fetch_stored_dirents(self) -> list[Dirent]:
        is_first = not self._cursor
        if is_first:
            page = await self._fetch_first_page()
        else:
            page = await self._store.read_directory_page(self._path, _PAGE_ENTRIES, self._cursor)
        self._cursor, self._revision = page.next, page.revision
        if page.next is None:
            self._holds.release()
        else:
            self._holds.add(self._path, page.revision)
        first_offset = self._page_offset + len(self._entries)
        dirents = [_to_dirent(entry, offset) for offset, entry in enumerate(page.entries, first_offset)]
        if is_first and page.next is None:
            self._view.listings.put(self._node, dirents, page.revision)
        return dirents

    async def _fetch_first_page(self) -> EntryList:
        """Fetch the first page, following the directory if another machine has just renamed it."""
        while (path := self._tree.path(self._node)) is not None:
            sent_s = asyncio.get_running_loop().time()
            try:
                page = await self._store.read_directory_page(path, _FIRST_PAGE_ENTRIES)
            except NotFound, NotADirectory:
                if not await self._view.has_directory_moved(self._node, path):
                    raise
            else:
                self._view.validator.note_store_revision(page.revision, sent_s)
                if not await self._view.validator.was_directory_moved_or_removed(self._node, path, page.revision):
                    self._path = path
                    return page
        raise FuseError(errno.ENOENT)

    def _unsaved_dirents(self) -> list[Dirent]:
        """Return entries for new files that are not in the store yet."""
        return [
            _to_dirent(node.entry.model_copy(update={"name": name}), node.st_ino)
            for name, node in self._node.children.items()
            if node.is_new
        ]


def _to_dirent(entry: Entry, default_st_ino: int) -> Dirent:
    kind = file_type_of(entry, parse_mode(entry.metadata.get(MODE, "")))
    return Dirent(entry.name.encode(), kind, entry.inode or default_st_ino, entry)


def _pack_dirent(dirent: Dirent, next_offset: int) -> bytes:
    return replies.encode_dirent(dirent.st_ino, dirent.name, next_offset, dirent.kind)
