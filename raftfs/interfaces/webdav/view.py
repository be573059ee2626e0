"""Helpers that read the tree with the permissions of the current caller."""

from collections.abc import AsyncGenerator

from raftfs.client import AsyncClient
from raftfs.client.api.listing import iter_pages
from raftfs.errors import NotADirectory, NotFound
from raftfs.models import Entry


async def stat_or_none(store: AsyncClient, path: str) -> Entry | None:
    try:
        return await store.stat(path)
    except NotFound, NotADirectory:
        return None


async def list_pages(store: AsyncClient, path: str, *, recursive: bool = False) -> AsyncGenerator[list[Entry]]:
    """Yield a directory's entries, or with ``recursive`` all its descendants, page by page at one revision."""
    async for page in iter_pages(store, path, recursive=recursive):
        yield page.entries
