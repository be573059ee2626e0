"""Lists a directory ahead of time when a program looks up its uncached names one by one, as ``git status`` does."""

from __future__ import annotations

from typing import Final

from raftfs.errors import RaftfsError
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.validation import Freshness
from raftfs.mount.store_client import LATER, Store

_PAGE: Final = 1000
_MISSES_MIN: Final = 4  # cache misses before the first page is fetched
_MISSES_MAX: Final = 256  # the threshold doubles per page: more misses show that it was of little use
_DIRECTORIES_MAX: Final = 256


class _Progress:
    """The prefetch state of one directory: its listing cursor, and its cache misses since the last page."""

    def __init__(self) -> None:
        self.misses, self.patience = 0, _MISSES_MIN
        self.cursor: str | None = None


class Lookahead:
    """Counts lookup cache misses in recently used directories, and prefetches their entries."""

    def __init__(self, store: Store, tree: Tree, freshness: Freshness) -> None:
        self._store, self._tree, self._freshness = store, tree, freshness
        self._directories: dict[int, _Progress] = {}  # by node ID

    def note_miss(self, directory: Node) -> None:
        """Record a lookup in this directory that missed the cache but found the name in the store."""
        progress = self._directories.pop(directory.number, _Progress())
        self._directories[directory.number] = progress
        progress.misses += 1
        if len(self._directories) > _DIRECTORIES_MAX:
            del self._directories[next(iter(self._directories))]

    async def list_if_due(self, directory: Node) -> None:
        """Cache the directory's next page of entries if it has had enough misses."""
        progress, path = self._directories.get(directory.number), self._tree.path(directory)
        if progress is None or progress.misses < progress.patience or path is None:
            return
        cursor, progress.cursor = progress.cursor, None
        progress.misses, progress.patience = 0, min(2 * progress.patience, _MISSES_MAX)
        try:
            page = await self._store.read_names(path, _PAGE, cursor)
        except LATER:
            raise
        except RaftfsError:  # the lookup itself will report the error
            return
        progress.cursor = page.next
        if not await self._freshness.has_left(directory, path, page.revision):
            for entry in page.entries:
                if self._tree.child(directory, entry.name) is None or not directory.children[entry.name].opened:
                    self._tree.adopt_listed(directory, entry, page.revision)
