"""Compares the source's and the target's trees by streaming their exports, in constant memory."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import NamedTuple

from raftfs import limits, paths
from raftfs.client.api.store import StoreCalls
from raftfs.client.export_pages import PrunedTreeEntry, TreeEntry
from raftfs.errors import NotFound
from raftfs.revisions import StoreRevision


class RemoteTree(NamedTuple):
    """A cluster's tree at one revision. Small files changed after revision ``data_since`` are listed with data.
    A pruned entry raises Pruned, unless there is a list ``pruned`` to add it to."""

    client: StoreCalls
    revision: StoreRevision
    data_since: int | None = None
    pruned: list[PrunedTreeEntry] | None = None

    async def entries(self, path: str, *, is_tree: bool = True) -> AsyncGenerator[TreeEntry, None]:
        """Yield the entry at a path and, with ``is_tree``, its descendants, in path order with full chunk lists."""
        limit = limits.EXPORT_PAGE_ENTRIES_DEFAULT if is_tree else 1
        pages = self.client.export_pages(
            path, revision=self.revision, data_since=self.data_since, limit=limit, skip_pruned=self.pruned is not None
        )
        pending: TreeEntry | None = None
        try:
            async with aclosing(pages):
                async for page in pages:
                    if self.pruned is not None:
                        self.pruned.extend(page.pruned)
                    for entry in page.entries:
                        if pending is not None:
                            pending.chunks += entry.chunks
                        whole, pending = pending or entry, (pending or entry) if entry.more else None
                        if pending is None:
                            yield whole
                            if not is_tree:
                                return
        except NotFound:
            return

    async def entry(self, path: str) -> TreeEntry | None:
        async with aclosing(self.entries(path, is_tree=False)) as found:
            return await anext(found, None)


class EntryDiff(NamedTuple):
    """The source's entry (``new``) and the target's (``old``) at one path. None means that there is no entry or, for
    ``old``, no reusable one. ``revision`` is the source revision at which ``new`` can be read."""

    new: TreeEntry | None
    old: TreeEntry | None
    revision: StoreRevision


def is_same_entry(new: TreeEntry, old: TreeEntry) -> bool:
    has_same_attributes = (new.type, new.content_type, new.metadata) == (old.type, old.content_type, old.metadata)
    return has_same_attributes and new.chunks == old.chunks


def path_order(entry: TreeEntry) -> list[bytes]:
    return [name.encode() for name in paths.components(entry.path)]


async def diff_trees(
    source: RemoteTree, target: RemoteTree, path: str, is_same: Callable[[TreeEntry, TreeEntry], bool] = is_same_entry
) -> AsyncGenerator[EntryDiff, None]:
    """Yield the differences in a subtree, in the order to apply them. A removed directory is a single difference."""
    async with aclosing(target.entries(path)) as old_entries:
        old, at = await anext(old_entries, None), source.revision
        async with aclosing((source._replace(data_since=0) if old is None else source).entries(path)) as new_entries:
            new = await anext(new_entries, None)
            while new is not None or old is not None:
                if new is not None and old is not None and (new.path, new.type) == (old.path, old.type):
                    if not is_same(new, old):
                        yield EntryDiff(new, old, at)
                    new, old = await anext(new_entries, None), await anext(old_entries, None)
                elif old is None or (new is not None and path_order(new) < path_order(old)):
                    yield EntryDiff(new, None, at)
                    new = await anext(new_entries, None)
                else:
                    yield EntryDiff(None, removed := old, at)
                    while old is not None and paths.is_inside(old.path, removed.path):
                        old = await anext(old_entries, None)
