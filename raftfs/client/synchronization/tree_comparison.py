"""Compares two trees by streaming their entries, in constant memory. Restores, backups and replication share it."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import NamedTuple, Protocol

from raftfs import limits
from raftfs.client.api.store import StoreCalls
from raftfs.client.export_pages import PrunedTreeEntry, TreeEntry
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotFound


class RemoteTree(NamedTuple):
    """A cluster's tree at one revision. Small files changed after revision ``data_since`` are listed with data.
    A pruned entry raises Pruned, unless there is a list ``pruned`` to add it to."""

    client: StoreCalls
    revision: StoreRevision
    data_since: int | None = None
    pruned: list[PrunedTreeEntry] | None = None

    async def entries(
        self, path: str, *, page_size: int = limits.EXPORT_PAGE_ENTRIES_DEFAULT
    ) -> AsyncGenerator[TreeEntry]:
        """Yield the entry at a path and its descendants, in tree order with full chunk lists. Yield nothing if the path
        does not exist."""
        async with aclosing(self._pages(path, page_size)) as pages, aclosing(join_continued_entries(pages)) as entries:
            async for entry in entries:
                yield entry

    async def entry(self, path: str) -> TreeEntry | None:
        async with aclosing(self.entries(path, page_size=1)) as found:
            return await anext(found, None)

    async def _pages(self, path: str, page_size: int) -> AsyncGenerator[list[TreeEntry]]:
        skip_pruned = self.pruned is not None
        pages = self.client._export_pages(
            path, revision=self.revision, data_since=self.data_since, limit=page_size, skip_pruned=skip_pruned
        )
        try:
            async with aclosing(pages):
                async for page in pages:
                    if self.pruned is not None:
                        self.pruned.extend(page.pruned)
                    yield page.entries
        except NotFound:
            return


async def join_continued_entries(pages: AsyncIterator[list[TreeEntry]]) -> AsyncGenerator[TreeEntry]:
    """Yield each path of an export once. An export splits a file with a long list of chunks into several entries."""
    current: TreeEntry | None = None
    async for page in pages:
        for entry in page:
            if current is None:
                current = entry
            else:
                current.chunks += entry.chunks
            if not entry.more:
                current.more = False
                yield current
                current = None


class _HasPath(Protocol):
    @property
    def path(self) -> str: ...


class PathPair[Left: _HasPath, Right: _HasPath](NamedTuple):
    """A path with its entries in two trees. At least one of them exists."""

    path: str
    left: Left | None
    right: Right | None


async def pair_by_path[Left: _HasPath, Right: _HasPath](
    lefts: AsyncIterator[Left], rights: AsyncIterator[Right], order: Callable[[str], str] = paths.tree_order_key
) -> AsyncGenerator[PathPair[Left, Right]]:
    """Yield one pair for each path that is in either tree (a merge join). Both inputs must be sorted by
    ``order``, and so is the result. By default, a directory is directly followed by all its descendants."""
    left = await anext(lefts, None)
    right = await anext(rights, None)
    while left is not None and right is not None:
        if left.path == right.path:
            yield PathPair(left.path, left, right)
            left = await anext(lefts, None)
            right = await anext(rights, None)
        elif order(left.path) < order(right.path):
            yield PathPair(left.path, left, None)
            left = await anext(lefts, None)
        else:
            yield PathPair(right.path, None, right)
            right = await anext(rights, None)
    while left is not None:
        yield PathPair(left.path, left, None)
        left = await anext(lefts, None)
    while right is not None:
        yield PathPair(right.path, None, right)
        right = await anext(rights, None)


class EntryDiff(NamedTuple):
    """The source's entry (``new``) and the target's (``old``) at one path. None means that there is no entry or, for
    ``old``, no reusable one. ``revision`` is the source revision at which ``new`` can be read."""

    new: TreeEntry | None
    old: TreeEntry | None
    revision: StoreRevision


def is_same_entry(new: TreeEntry, old: TreeEntry) -> bool:
    has_same_attributes = (new.type, new.content_type, new.metadata) == (old.type, old.content_type, old.metadata)
    return has_same_attributes and new.chunks == old.chunks


async def diff_trees(
    source: RemoteTree, target: RemoteTree, path: str, is_same: Callable[[TreeEntry, TreeEntry], bool] = is_same_entry
) -> AsyncGenerator[EntryDiff]:
    """Yield the differences in a subtree, in the order to apply them. A removed directory is a single difference.
    An entry that ends up in ``source.pruned`` is no difference, unless the target's has another type."""
    async with aclosing(target.entries(path)) as old_entries:
        old_top = await anext(old_entries, None)
        if old_top is None:  # the target needs every file, so the export includes the data of all small ones
            async with aclosing(source._replace(data_since=0).entries(path)) as new_entries:
                async for entry in new_entries:
                    yield EntryDiff(entry, None, source.revision)
            return
        async with (
            aclosing(source.entries(path)) as new_entries,
            aclosing(_prepend(old_top, old_entries)) as all_old_entries,
            aclosing(pair_by_path(new_entries, all_old_entries)) as pairs,
        ):
            removed: str | None = None  # the path of the latest removal
            pruned: set[tuple[str, str]] = set()  # the paths and types in ``source.pruned[:indexed]``
            indexed = len(source.pruned or ())
            async for _, new, old in pairs:
                if source.pruned:
                    pruned.update((one.path, one.type) for one in source.pruned[indexed:])
                    indexed = len(source.pruned)
                if old is not None and (old.path, old.type) in pruned:
                    continue
                if old is not None and removed is not None and paths.is_inside(old.path, removed):
                    old = None  # it was removed with its directory
                if old is not None and (new is None or new.type != old.type):
                    yield EntryDiff(None, old, source.revision)
                    removed = old.path
                    old = None
                if new is not None and (old is None or not is_same(new, old)):
                    yield EntryDiff(new, old, source.revision)


async def _prepend(first: TreeEntry, rest: AsyncIterator[TreeEntry]) -> AsyncGenerator[TreeEntry]:
    yield first
    async for entry in rest:
        yield entry
