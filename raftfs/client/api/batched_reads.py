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
from raftfs.client.http.encoding import read_query_params
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.common.revisions import StoreRevision
from raftfs.errors import BadAnswer, Forbidden, InvalidRequest, Unauthorized
from raftfs.models import Entry, EntryList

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


async def may_read_entries(client: BaseClientMixin, path: str) -> bool:
    """Return True if ``read_entries`` works at this path, which need not exist."""
    try:
        await _request_entries(client, [path], None)
    except EXPORT_REJECTIONS:
        return False
    return True


async def read_entries(
    client: BaseClientMixin, paths: Sequence[str], revision: StoreRevision | None = None
) -> dict[str, Entry]:
    """Return the entries of these paths, as the response to a single write has them. This is only a shortcut: any of
    them can be left out, and the caller's own lookup reports the error. An outage raises."""
    found: dict[str, Entry] = {}
    with suppress(*EXPORT_REJECTIONS):
        for group in split_for_urls(paths):
            for entry in await _request_entries(client, group, revision):
                entry.author = None
                found[entry.path] = entry
    return found


async def _request_entries(
    client: BaseClientMixin, paths: Sequence[str], revision: StoreRevision | None
) -> list[Entry]:
    query = {**read_query_params("linearizable", None, revision), "paths": "/".join(paths)}
    page = await client._fetch_json(Request("GET", "/v1/export/entries", query=query), EntryList)
    return page.entries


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
