"""Reads of many paths in few requests."""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import quote

from raftfs import limits
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.omissions import FILE_READ_ERRORS
from raftfs.client.api.transfer import group_by_size
from raftfs.client.export_pages import TreeEntry, TreePage, decode_page
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.errors import BadAnswer, Forbidden, InvalidRequest, Unauthorized

EXPORT_REJECTIONS: Final = (Unauthorized, Forbidden, InvalidRequest, BadAnswer, *FILE_READ_ERRORS)
"""After these, ordinary reads may still work: an export needs more permissions, and a proxy may reject its long URL."""


def split_for_urls(paths: Sequence[str], other_bytes: int = 0) -> Iterator[list[str]]:
    """Split the paths into groups that fit into a URL, which has ``other_bytes`` more for each path."""
    group = list[str]()
    length = 0
    for path in paths:
        needed = len(quote(path, safe="")) + len("%2F") + other_bytes
        if group and (len(group) == limits.EXPORT_PATHS_MAX or length + needed > limits.EXPORT_PATHS_BYTES_MAX):
            yield group
            group = []
            length = 0
        group.append(path)
        length += needed
    if group:
        yield group


async def export_entries(
    client: BaseClientMixin, paths: Sequence[str], query: Mapping[str, str]
) -> AsyncIterator[TreePage]:
    """Yield pages with the entries of those normalized paths that exist."""
    for group in split_for_urls(paths):
        while group:
            request = Request("GET", "/v1/export/entries", query={**query, "paths": "/".join(group)})
            page = decode_page(await client._transport.send(request, read_response), request.target)
            if page.next is not None and page.next not in group[1:]:
                raise BadAnswer(f"the export of single entries continues at the unexpected path {page.next}")
            yield page
            del group[: len(group) if page.next is None else group.index(page.next)]


def plan_reads(sizes: Mapping[str, int]) -> Iterator[list[str]]:
    """Group the small ones among these files for ``read_small_files``, in their order."""
    small = [path for path, size in sizes.items() if size <= limits.INLINE_BYTES_MAX]
    for group in group_by_size(small, sizes.__getitem__, limits.CLIENT_READ_BATCH_BYTES, limits.EXPORT_PATHS_MAX):
        yield from split_for_urls(group)


async def read_small_files(
    client: BaseClientMixin, paths: Sequence[str], query: Mapping[str, str]
) -> dict[str, TreeEntry]:
    """Return the entries of small files with their ``data``. This is only a shortcut: the caller reads each path that
    is left out by the ordinary call, which has the usual result or error."""
    found: dict[str, TreeEntry] = {}
    if len(paths) == 1:
        return found
    with suppress(*EXPORT_REJECTIONS):
        async for page in export_entries(client, paths, {**query, "data_since": "0"}):
            for entry in page.entries:
                if entry.type == "file" and entry.size == 0:
                    entry.data = b""
                if entry.data is not None:
                    found[entry.path] = entry
    return found
