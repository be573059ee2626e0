"""Compares the source's and the target's trees by streaming their exports, in constant memory."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NamedTuple

from raftfs import limits, paths
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.errors import NotFound


class Side(NamedTuple):
    """A cluster's tree at one revision. Entries of small files changed after revision ``data_since`` include data."""

    client: AsyncClient
    revision: int
    data_since: int | None = None

    async def entries(self, path: str, *, is_tree: bool = True) -> AsyncGenerator[TreeEntry, None]:
        """Yield the entry at a path and, with ``is_tree``, its descendants, in path order with full chunk lists."""
        limit = limits.EXPORT_PAGE_ENTRIES_DEFAULT if is_tree else 1
        pages = self.client.export_pages(path, revision=self.revision, data_since=self.data_since, limit=limit)
        begun: TreeEntry | None = None
        try:
            async with aclosing(pages):
                async for page in pages:
                    for entry in page.entries:
                        if begun is not None:
                            begun.chunks += entry.chunks
                        whole, begun = begun or entry, (begun or entry) if entry.more else None
                        if begun is None:
                            yield whole
                            if not is_tree:
                                return
        except NotFound:
            return

    async def entry(self, path: str) -> TreeEntry | None:
        async with aclosing(self.entries(path, is_tree=False)) as found:
            return await anext(found, None)


class Difference(NamedTuple):
    """The source's entry (``new``) and the target's (``old``) at one path. None means that there is no entry or, for
    ``old``, no reusable one. ``revision`` is the source revision at which ``new`` can be read."""

    new: TreeEntry | None
    old: TreeEntry | None
    revision: int


def is_same(new: TreeEntry, old: TreeEntry) -> bool:
    return (new.type, new.content_type, new.metadata, new.chunks) == (
        old.type,
        old.content_type,
        old.metadata,
        old.chunks,
    )


def _order(entry: TreeEntry) -> list[bytes]:
    return [name.encode() for name in paths.components(entry.path)]


async def differences(source: Side, target: Side, path: str) -> AsyncGenerator[Difference, None]:
    """Yield the differences in a subtree, in the order to apply them. A removed directory is a single difference."""
    async with aclosing(target.entries(path)) as olds:
        old, at = await anext(olds, None), source.revision
        async with aclosing((source._replace(data_since=0) if old is None else source).entries(path)) as news:
            new = await anext(news, None)
            while new is not None or old is not None:
                if new is not None and old is not None and (new.path, new.type) == (old.path, old.type):
                    if not is_same(new, old):
                        yield Difference(new, old, at)
                    new, old = await anext(news, None), await anext(olds, None)
                elif old is None or (new is not None and _order(new) < _order(old)):
                    yield Difference(new, None, at)
                    new = await anext(news, None)
                else:
                    yield Difference(None, gone := old, at)
                    while old is not None and paths.is_inside(old.path, gone.path):
                        old = await anext(olds, None)
