"""Compares the trees of source and target at a path, by their exports: memory does not grow with the tree."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NamedTuple

from raftfs import limits, paths
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.errors import NotFound


class Side(NamedTuple):
    """A store at one revision. ``data_since``: small files that changed after this one come with their bytes."""

    client: AsyncClient
    revision: int
    data_since: int | None = None

    async def entries(self, path: str, *, is_tree: bool = True) -> AsyncGenerator[TreeEntry, None]:
        """Yield what is at a path, and for a tree all below it, in the order of paths and each with all its chunks."""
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
    """The entries at one path: the source's (None: it has none), and the target's (None: none that is of use).
    ``revision``: that of the source at which ``new`` can be read."""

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
    """Yield all that differs at and below a path, in the order in which it can be made. A directory that has to go is
    one difference, with all that is in it."""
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
