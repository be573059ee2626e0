"""The read-only methods: GET, HEAD, PROPFIND and OPTIONS."""

import asyncio
import html
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing
from email.utils import formatdate
from typing import Final

from raftfs.common import paths
from raftfs.common.http import Response
from raftfs.common.http.conditions import has_conditions, if_range_matches, parse_byte_range_leniently
from raftfs.errors import IsADirectory, NotADirectory, NotFound, RangeNotSatisfiable
from raftfs.interfaces.webdav import conditions, view, xml
from raftfs.interfaces.webdav.call import DavRequest
from raftfs.interfaces.webdav.conditions import etag
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks
from raftfs.interfaces.webdav.properties import DEFAULT_CONTENT_TYPE, PropfindQuery, Resource, href
from raftfs.models import Entry

TURN_S_MAX: Final = 0.005  # long-running work yields to other requests after this time

# Fmt: skip.
METHODS: Final = (
    "OPTIONS",
    "GET",
    "HEAD",
    "PROPFIND",
    "PROPPATCH",
    "PUT",
    "MKCOL",
    "DELETE",
    "COPY",
    "MOVE",
    "LOCK",
    "UNLOCK",
)
DAV_CLASSES: Final = "1, 2, 3"
XML_TYPE: Final = "application/xml; charset=utf-8"
_HTML_TYPE: Final = "text/html; charset=utf-8"
_BUFFERED_CHARACTERS_MAX: Final = 1024 * 1024
_SECURITY_HEADERS: Final = {"X-Content-Type-Options": "nosniff", "Content-Security-Policy": "sandbox"}
"""These stop browsers from running scripts in stored files with the permissions of the user who opens them."""


async def options(call: DavRequest) -> Response:
    """Return the supported methods. Checks the token, because Explorer prompts for a password only on OPTIONS."""
    await call.store.auth.whoami()
    headers = {"DAV": DAV_CLASSES, "MS-Author-Via": "DAV", "Allow": ", ".join(METHODS), "Accept-Ranges": "bytes"}
    return Response(headers=headers)


async def get(call: DavRequest) -> Response:
    if call.path == paths.ROOT:
        return await _html_listing_response(call)

    def is_unchanged(entry: Entry) -> bool:
        return if_range_matches(call.headers, etag(entry))

    requested = parse_byte_range_leniently(call.headers.get("Range"))
    try:
        entry, download, part = await call.store.open_range_download(
            call.path, requested, if_range=is_unchanged if "If-Range" in call.headers else None
        )
    except RangeNotSatisfiable:
        # A failed condition takes precedence: a client that resumes a download takes 416 to mean that it is complete.
        if (has_conditions(call.headers) or call.if_header.lists) and (response := await head(call)).status == 304:
            return response
        raise
    except IsADirectory:
        return await _html_listing_response(call)
    except NotFound, NotADirectory:
        raise DavError(404, f"{call.path} does not exist") from None
    try:
        await call.check_preconditions(entry)
        headers = _entry_headers(entry)
        if conditions.is_not_modified(call.headers, entry):
            await download.aclose()
            return _not_modified_response(headers)
    except BaseException:
        await download.aclose()
        raise
    headers["Content-Length"] = str(download.stop - download.start)
    body = download.as_bytes_or_stream(takes_sockets=call.takes_sockets)
    if part is None or not entry.size:
        return Response(body, headers=headers)
    headers["Content-Range"] = f"bytes {download.start}-{download.stop - 1}/{entry.size}"
    return Response(body, status=206, headers=headers)


async def head(call: DavRequest) -> Response:
    entry = await call.fetch_entry_or_404()
    await call.check_preconditions(entry)
    headers = _entry_headers(entry)
    if conditions.is_not_modified(call.headers, entry):
        return _not_modified_response(headers)
    return Response(headers=headers | ({"Content-Length": str(entry.size)} if entry.type == "file" else {}))


def _entry_headers(entry: Entry) -> dict[str, str]:
    headers = dict(_SECURITY_HEADERS)
    if entry.last_modified_ms:  # the root directory may have no times
        headers["Last-Modified"] = formatdate(entry.last_modified_ms // 1000, usegmt=True)
    if entry.type == "directory":
        return headers | {"Content-Type": _HTML_TYPE}
    content_type = entry.content_type or DEFAULT_CONTENT_TYPE
    return headers | {"Content-Type": content_type, "ETag": etag(entry), "Accept-Ranges": "bytes"}


def _not_modified_response(headers: dict[str, str]) -> Response:
    return Response(status=304, headers={name: value for name, value in headers.items() if name != "Content-Type"})


async def propfind(call: DavRequest) -> Response:
    depth, query = call.depth("infinity", "0", "1"), PropfindQuery(await call.read_xml_body())
    entry = await call.fetch_entry_or_404()
    await call.check_preconditions(entry)
    locks = await call.fetch_active_locks() if query.needs_lock_properties else ActiveDavLocks((), "", ())
    is_directory = entry.type == "directory"
    space = await call.space.measure(call.store, call.path) if query.needs_quota_properties and is_directory else None

    async def pieces() -> AsyncGenerator[str]:
        yield xml.document_start("multistatus") + query.render_response(Resource(entry, locks, space))
        if depth != "0" and is_directory:
            async with aclosing(view.list_pages(call.store, call.path, recursive=depth == "infinity")) as pages:
                async for page in pages:
                    yield "".join(
                        [query.render_response(Resource(each, locks)) async for each in _iterate_cooperatively(page)]
                    )
        yield xml.document_end("multistatus")

    return await _buffer_or_stream(pieces(), 207, {"Content-Type": XML_TYPE})


async def _html_listing_response(call: DavRequest) -> Response:
    entry = await call.fetch_entry_or_404()
    await call.check_preconditions(entry)
    title = html.escape(call.path)

    async def pieces() -> AsyncGenerator[str]:
        yield f'<!doctype html><meta charset="utf-8"><title>{title}</title><h1>{title}</h1><ul>\n'
        async with aclosing(view.list_pages(call.store, call.path)) as pages:
            async for page in pages:
                for each in page:
                    slash = "/" if each.type == "directory" else ""
                    yield f'<li><a href="{href(each)}">{html.escape(each.name)}{slash}</a>\n'
        yield "</ul>\n"

    return await _buffer_or_stream(pieces(), 200, _entry_headers(entry))


async def _buffer_or_stream(pieces: AsyncGenerator[str], status: int, headers: dict[str, str]) -> Response:
    """Return a short response in one piece, with its length. Stream a long one to limit memory use."""
    held, size = list[str](), 0
    while size <= _BUFFERED_CHARACTERS_MAX and (piece := await anext(pieces, None)) is not None:
        held.append(piece)
        size += len(piece)
    first = "".join(held).encode()
    if size <= _BUFFERED_CHARACTERS_MAX:
        return Response(first, status=status, headers=headers)

    async def body() -> AsyncGenerator[bytes]:
        async with aclosing(pieces):
            yield first
            async for piece in pieces:
                yield piece.encode()

    return Response(body(), status=status, headers=headers)


async def _iterate_cooperatively(items: Iterable[Entry]) -> AsyncIterator[Entry]:
    """Yield the items, letting other tasks run whenever the loop has used up its time slice."""
    start_s = time.monotonic()
    for item in items:
        yield item
        if time.monotonic() - start_s > TURN_S_MAX:
            await asyncio.sleep(0)
            start_s = time.monotonic()
