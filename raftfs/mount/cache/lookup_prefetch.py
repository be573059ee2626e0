"""A program that looks up one unknown name of a directory after the other, as ``git status`` does, will ask for more of
them: then the mount lists the directory, and knows them all."""

from __future__ import annotations

from typing import Final

from raftfs.errors import RaftfsError
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.validation import Freshness
from raftfs.mount.store_client import LATER, Store

_PAGE: Final = 1000  # entries
_MISSES_MIN: Final = 4  # names that are asked for one by one before the first page
_MISSES_MAX: Final = 256  # before each further page twice as many, as the pages before were of little use
_DIRECTORIES_MAX: Final = 256


class _Progress:
    """How far a directory was listed ahead. ``misses``: since the last page; at ``patience``, the next one comes."""

    def __init__(self) -> None:
        self.misses, self.patience = 0, _MISSES_MIN
        self.cursor: str | None = None


class Lookahead:
    """Counts the names that had to be asked for, in the directories in which that has happened last."""

    def __init__(self, store: Store, tree: Tree, freshness: Freshness) -> None:
        self._store, self._tree, self._freshness = store, tree, freshness
        self._directories: dict[int, _Progress] = {}  # by number

    def note_miss(self, directory: Node) -> None:
        """Note that the store was asked for a name in this directory, and had it."""
        progress = self._directories.pop(directory.number, _Progress())
        self._directories[directory.number] = progress
        progress.misses += 1
        if len(self._directories) > _DIRECTORIES_MAX:
            del self._directories[next(iter(self._directories))]

    async def list_if_due(self, directory: Node) -> None:
        """Add the next page of the directory to the tree if there were enough misses."""
        progress, path = self._directories.get(directory.number), self._tree.path(directory)
        if progress is None or progress.misses < progress.patience or path is None:
            return
        cursor, progress.cursor = progress.cursor, None
        progress.misses, progress.patience = 0, min(2 * progress.patience, _MISSES_MAX)
        try:
            page = await self._store.read_names(path, _PAGE, cursor)
        except LATER:
            raise
        except RaftfsError:  # the lookup itself finds out what is wrong
            return
        progress.cursor = page.next
        if not await self._freshness.has_left(directory, path, page.revision):
            for entry in page.entries:
                if self._tree.child(directory, entry.name) is None or not directory.children[entry.name].opened:
                    self._tree.adopt_listed(directory, entry, page.revision)
