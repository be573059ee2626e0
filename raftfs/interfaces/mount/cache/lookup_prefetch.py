"""Lists a directory ahead of time when a program looks up its uncached names one by one, as ``git status`` does."""

import asyncio
from typing import Final

from cachetools import LRUCache

from raftfs.errors import RaftfsError
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS, MountClient

_PAGE_ENTRIES: Final = 1000
_MISSES_MIN: Final = 2  # cache misses before the first page is fetched
_MISSES_MAX: Final = 256  # the threshold doubles per page: more misses show that it was of little use
_DIRECTORIES_MAX: Final = 256


class _PrefetchProgress:
    def __init__(self) -> None:
        self.misses, self.miss_threshold = 0, _MISSES_MIN
        self.cursor: str | None = None


class LookupPrefetcher:
    def __init__(self, store: MountClient, tree: InodeTable, validator: CacheValidator) -> None:
        self._store, self._tree, self._validator = store, tree, validator
        self._directories = LRUCache[int, _PrefetchProgress](_DIRECTORIES_MAX)  # by node ID

    def note_cache_miss(self, directory: Inode) -> None:
        """Record a lookup in this directory that missed the cache but found the name in the store."""
        progress = self._directories.setdefault(directory.node_id, _PrefetchProgress())
        progress.misses += 1

    async def prefetch_if_due(self, directory: Inode) -> None:
        progress, path = self._directories.get(directory.node_id), self._tree.path(directory)
        if progress is None or progress.misses < progress.miss_threshold or path is None:
            return
        cursor, progress.cursor = progress.cursor, None
        progress.misses, progress.miss_threshold = 0, min(2 * progress.miss_threshold, _MISSES_MAX)
        sent_s = asyncio.get_running_loop().time()
        try:
            page = await self._store.read_directory_page(path, _PAGE_ENTRIES, cursor)
        except TRANSIENT_ERRORS:
            raise
        except RaftfsError:  # the lookup itself will report the error
            return
        progress.cursor = page.next
        if cursor is None:  # later pages have the revision of the first
            self._validator.note_store_revision(page.revision, sent_s)
        if not await self._validator.was_directory_moved_or_removed(directory, path, page.revision):
            for entry in page.entries:
                if self._tree.child(directory, entry.name) is None or not directory.children[entry.name].ref_count:
                    self._tree.get_or_add_from_listing(directory, entry, page.revision)
