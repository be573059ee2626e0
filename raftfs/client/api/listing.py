"""The ``AsyncClient`` methods that look up and list files and directories."""

import asyncio
import builtins
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

from raftfs import limits
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.moments import find_revision_at, reject_revision_with_at
from raftfs.client.argument_types import wrong_type
from raftfs.client.http import encoding, responses
from raftfs.client.http.download import enforce_call_timeout
from raftfs.client.http.request import Request
from raftfs.client.iterators import BatchIterator, flatten_batches
from raftfs.client.local import modes
from raftfs.client.threads import to_thread
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.outgoing.sessions import NodeResponse, response_url
from raftfs.common.paths import StorePath
from raftfs.common.patterns import has_wildcard
from raftfs.common.protocol.headers import LOOKUP, PARENT_INODE, WANTS_AUTHORS
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    Forbidden,
    InvalidPath,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    Unauthorized,
)
from raftfs.models import Consistency, Entry, EntryList, EntryType, ExportPage
lazy from raftfs.client import export_pages
lazy from raftfs.client.export_pages import TreePage

_LOOKUP_STATUSES: Final = frozenset({HTTPStatus.OK, HTTPStatus.NOT_FOUND})


class ListingMixin(BaseClientMixin):
    async def revision(self, *, timeout: float | None = None) -> StoreRevision:
        """Return the current revision of the store."""
        return (await self.list_page(paths.ROOT, limit=1, timeout=timeout)).revision

    async def _fetch_listing(self, request: Request) -> EntryList:
        return await self._fetch_json(request, EntryList)

    async def _resolve_revision(
        self, revision: StoreRevision | None, at: Moment | None, timeout: float | None = None
    ) -> StoreRevision | None:
        reject_revision_with_at(revision, at)
        if at is not None:
            return await find_revision_at(self, at, timeout)
        if revision is None:
            return None
        encoding.format_integer("revision", revision)  # callers pass it on as ``at``, whose errors name that argument
        return StoreRevision(int(revision))

    async def _file_query(
        self,
        consistency: Consistency,
        max_staleness: float | None,
        revision: StoreRevision | None,
        at: Moment | None,
        timeout: float | None,
    ) -> dict[str, str]:
        """Return the query of a request for one file. A ``revision`` may be the file's own, so the node checks it."""
        resolved = await self._resolve_revision(revision, at, timeout)
        query = encoding.read_query_params(consistency, max_staleness, resolved)
        if revision is not None:
            query["unambiguous"] = "true"
        return query

    async def stat(
        self,
        path: StorePath,
        *,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        author: bool = False,
        timeout: float | None = None,
    ) -> Entry:
        """Return the entry for a path: its type, size in bytes, revision, timestamps and metadata. With ``author``, the
        entry also says who made its last change, if that is known. Raises NotFound."""
        query = await self._file_query(consistency, max_staleness, revision, at, timeout)
        normal = paths.normalize(path)

        async def consume(response: NodeResponse) -> Entry:
            return responses.parse_entry(normal, response.headers, response_url(response))

        async with enforce_call_timeout(timeout):
            return await self._send_head(
                normal,
                consume,
                is_directory=normal == paths.ROOT,
                query=query,
                timeout=timeout,
                headers={WANTS_AUTHORS: "true"} if author else None,
            )

    async def _send_head[T](
        self,
        path: str,
        consume: Callable[[NodeResponse], Awaitable[T]],
        *,
        is_directory: bool,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> T:
        """Send a HEAD request for a path. ``is_directory`` is a guess; if it is wrong, retry with the other type."""
        while True:
            target = encoding.directory_url_path(path) if is_directory else encoding.file_url_path(path)
            sent = dict(query or {})
            if is_directory:  # only a file's revision can be ambiguous
                sent.pop("unambiguous", None)
            try:
                request = Request("HEAD", target, query=sent, headers=headers or {}, timeout_s=timeout)
                with responses.explaining_ambiguity(path, sent):
                    return await self._transport.send(request, consume)
            except IsADirectory:
                is_directory = True
            except NotADirectory:
                if not is_directory:
                    raise
                is_directory = False

    async def exists(
        self, path: StorePath, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> bool:
        """Return True if there is a file or directory at the path."""
        return await self._stat_or_none(path, consistency=consistency, timeout=timeout) is not None

    async def isdir(
        self, path: StorePath, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> bool:
        """Return True if there is a directory at the path."""
        return await self._has_type(path, "directory", consistency=consistency, timeout=timeout)

    async def isfile(
        self, path: StorePath, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> bool:
        """Return True if there is a file at the path."""
        return await self._has_type(path, "file", consistency=consistency, timeout=timeout)

    async def _has_type(self, path: StorePath, kind: EntryType, **options: Any) -> bool:
        found = await self._stat_or_none(path, **options)
        return found is not None and found.type == kind

    async def _stat_or_none(self, path: StorePath, **options: Any) -> Entry | None:
        try:
            return await self.stat(path, **options)
        except NotFound, NotADirectory:
            return None

    async def _look_up_target(self, path: str, timeout: float | None) -> tuple[Entry | None, bool]:
        """Return the entry at a normalized path, if any, and whether the same request has shown that its parent is a
        directory. A node need not report that."""

        async def consume(response: NodeResponse) -> tuple[Entry | None, bool]:
            url = response_url(response)
            if response.status == HTTPStatus.OK:
                return responses.parse_entry(path, response.headers, url), True
            if PARENT_INODE in response.headers:
                return None, True
            raise responses.parse_error(response.status, response.headers, b"", url)

        if path != paths.ROOT:
            target = encoding.file_url_path(path)
            request = Request("HEAD", target, _LOOKUP_STATUSES, headers={LOOKUP: "true"}, timeout_s=timeout)
            try:
                async with enforce_call_timeout(timeout):
                    return await self._transport.send(request, consume)
            except NotFound, NotADirectory:
                return None, False
        return await self._stat_or_none(path, timeout=timeout), False

    async def _stat_if_permitted(self, path: StorePath, **options: Any) -> Entry | None:
        try:
            return await self._stat_or_none(path, **options)
        except Forbidden, Unauthorized:  # a client may be permitted to write a path, but not to read it
            return None

    async def _mode_metadata(self, path: str, mode: int, is_new: bool, timeout: float | None = None) -> dict[str, str]:
        """Return the metadata for uploading a local file with this ``st_mode`` to ``path``."""
        replaced = None
        if mode and modes.is_restricted(mode) and not is_new:
            try:
                replaced = await self._stat_or_none(path, timeout=timeout)
            except Forbidden, Unauthorized:  # the file that it replaces may be private
                mode &= ~0o077
        return modes.metadata_for_upload(mode, None if replaced is None else replaced.metadata)

    async def list_page(
        self,
        path: StorePath = "/",
        *,
        limit: int = limits.PAGE_ENTRIES_DEFAULT,
        cursor: str | None = None,
        recursive: bool = False,
        glob: str | None = None,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
        skip_pruned: bool = False,
    ) -> EntryList:
        """Return one page of a directory's entries, sorted by name. To get the following page, pass the page's ``next``
        as ``cursor``. A loop over the page also fetches all following pages; ``entries`` has only its own.

        - ``limit``: the maximum number of entries per page.
        - ``recursive``: list everything below the directory.
        - ``glob``: list only the entries that match this pattern.
        - ``skip_pruned``: if some entries of an old revision were pruned from the history, name them in the page's
          ``pruned`` and list the others, instead of raising Pruned.

        ``consistency``, ``max_staleness``, ``revision`` and ``at`` are the same as for ``read``. Raises NotFound,
        NotADirectory, InvalidRequest.
        """
        revision = await self._resolve_revision(revision, at, timeout)
        query = encoding.read_query_params(consistency, max_staleness, revision)
        query |= {"limit": str(limit), **encoding.flag_query_params(recursive=recursive, skip_pruned=skip_pruned)}
        query |= {name: value for name, value in (("cursor", cursor), ("glob", glob)) if value is not None}
        request = Request("GET", encoding.directory_url_path(path), query=query, timeout_s=timeout)
        with responses.adding_hints_to_errors(not_a_directory="use stat for a file"):
            page = await self._fetch_listing(request)
        cursor = page.next
        return page._continue_with(
            self,
            lambda client: client.list_page(
                path,
                limit=limit,
                cursor=cursor,
                recursive=recursive,
                glob=glob,
                consistency=consistency,
                max_staleness=max_staleness,
                revision=revision,
                timeout=timeout,
                skip_pruned=skip_pruned,
            ),
        )

    @flatten_batches
    async def list(
        self,
        path: StorePath = "/",
        *,
        recursive: bool = False,
        glob: str | None = None,
        page_size: int = limits.PAGE_ENTRIES_DEFAULT,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[builtins.list[Entry]]:
        """Iterate over the entries of a directory at a single revision. Pages are fetched as the iteration proceeds.

        The arguments are the same as for ``list_page``; ``timeout`` applies to each page. Raises NotFound,
        NotADirectory, InvalidRequest.
        """
        if page_size:
            encoding.format_integer("page_size", page_size)  # a server would call it "limit"
        async for page in iter_pages(
            self,
            path,
            limit=page_size,
            recursive=recursive,
            glob=glob,
            consistency=consistency,
            max_staleness=max_staleness,
            revision=await self._resolve_revision(revision, at, timeout),
            timeout=timeout,
        ):
            yield page.entries

    @flatten_batches
    async def glob(
        self,
        pattern: str,
        *,
        consistency: Consistency = "linearizable",
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[builtins.list[Entry]]:
        """Iterate over the files and directories that match a pattern such as ``/reports/**/*.csv``, at a single
        revision.

        ``*``, ``?``, ``[ab]``, ``[^ab]`` and ``[[:digit:]]`` match characters within a name as in a shell, including a
        leading dot, and ``**`` matches any number of directories. In a name with a wildcard, a backslash is an escape.
        If nothing matches, the iterator is empty. A wildcard pattern with a trailing slash matches only directories.
        ``timeout`` applies to each page. Raises InvalidPath, InvalidRequest, and Pruned if a match was pruned.
        """
        if not isinstance(pattern, str):
            raise wrong_type("pattern", "a str", pattern)
        # With an empty NAME, /users/$NAME/* and /users/$NAME/ must not cover all users.
        if pattern.endswith("//") or ("//" in pattern and has_wildcard(pattern)):
            raise InvalidPath(f"pattern {pattern!r} has an empty component (two slashes in a row)")
        revision = await self._resolve_revision(revision, at, timeout)
        names = pattern.strip("/").split("/")
        fixed = next((index for index, name in enumerate(names) if has_wildcard(name)), len(names) - 1)
        directory, below = paths.normalize("/".join(names[:fixed])), names[fixed:]
        try:
            if not has_wildcard(pattern):
                path = paths.join(directory, below[0])
                with suppress(InvalidPath):  # no file can have an invalid name
                    yield [await self.stat(path, consistency=consistency, at=revision, timeout=timeout)]
                return
            async for page in iter_pages(
                self,
                directory,
                recursive=len(below) > 1 or below == ["**"],
                glob="/".join(below),
                consistency=consistency,
                revision=revision,
                timeout=timeout,
                skip_pruned=True,
            ):
                if page.pruned:  # only matches are reported
                    raise Pruned(f"{page.pruned[0].path} at revision {page.revision} was pruned from the history")
                yield [entry for entry in page.entries if entry.type == "directory" or not pattern.endswith("/")]
        except NotFound, NotADirectory:
            return

    @flatten_batches
    async def walk(
        self,
        path: StorePath = "/",
        *,
        consistency: Consistency = "linearizable",
        revision: StoreRevision | None = None,
        at: Moment | None = None,
    ) -> AsyncIterator[builtins.list[tuple[str, builtins.list[str], builtins.list[str]]]]:
        """Walk a directory tree top-down at a single revision, like ``os.walk``. Each step yields the path of a
        directory, the names of its subdirectories and the names of its files.

        To skip a subdirectory, remove its name from the list.
        """
        top, revision = paths.normalize(path), await self._resolve_revision(revision, at)
        if revision is None:
            page = await self.list_page(top, limit=1, consistency=consistency)
            revision = page.revision
        pending = [top]
        with self._new_holds() as holds:
            holds.add(top, revision)
            while pending:
                directory = pending.pop()
                directories: builtins.list[str] = []
                files: builtins.list[str] = []
                # Not ``list``, which would hold a long directory a second time.
                async for entry in await self.list_page(directory, consistency=consistency, revision=revision):
                    (directories if entry.type == "directory" else files).append(entry.name)
                yield [(directory, directories, files)]  # a batch of one, because the caller may prune the list
                pending += [paths.join(directory, name) for name in reversed(directories)]

    async def _export_page(
        self,
        path: StorePath = "/",
        *,
        cursor: str | None = None,
        revision: StoreRevision | None = None,
        data_since: int | None = None,
        limit: int = limits.EXPORT_PAGE_ENTRIES_DEFAULT,
        timeout: float | None = None,
    ) -> ExportPage:
        """Return one page of a recursive export of a path, including the digests of each file's chunks.
        ``raftfs.copying.backup`` is built on this call. ``cursor`` and ``limit`` are the same as for ``list_page``.

        ``data_since``: also include the contents of small files that changed after this revision. Raises NotFound,
        InvalidRequest.
        """
        request = _build_export_request(
            path, timeout, "linearizable", revision, cursor=cursor, data_since=data_since, limit=limit
        )
        page = await self._fetch_json(request, ExportPage)
        cursor = page.next
        return page._continue_with(
            self,
            lambda client: client._export_page(
                path, cursor=cursor, data_since=data_since, limit=limit, timeout=timeout
            ),
        )

    def _export_pages(
        self,
        path: StorePath = "/",
        *,
        revision: StoreRevision | None = None,
        data_since: int | None = None,
        limit: int = limits.EXPORT_PAGE_ENTRIES_DEFAULT,
        consistency: Consistency = "linearizable",
        skip_pruned: bool = False,
    ) -> AsyncGenerator[TreePage]:
        """Iterate over all pages of ``export_page``, prefetching the next page while your program processes the current
        one. Close the iterator (``contextlib.aclosing``) if you might stop early. ``skip_pruned`` is the same as for
        ``list_page``."""

        async def fetch_page(cursor: str | None) -> tuple[bytes, str]:
            page_revision = revision if cursor is None else None
            request = _build_export_request(
                path, None, consistency, page_revision, cursor=cursor, data_since=data_since, limit=limit
            )
            query = {**request.query, **encoding.flag_query_params(skip_pruned=skip_pruned)}
            return await self._transport.send(replace(request, query=query), _read_body_and_url)

        async def pages() -> AsyncGenerator[builtins.list[TreePage]]:
            body, url = await fetch_page(None)
            with self._new_holds() as holds:
                while (cursor := export_pages.decode_next_cursor(body, url)) is not None:
                    next_page = asyncio.create_task(fetch_page(cursor))
                    try:
                        page = await to_thread(export_pages.decode_page, body, url)
                        holds.add(path, page.revision)
                        yield [page]
                        body, url = await next_page
                    finally:
                        next_page.cancel()
                        await asyncio.gather(next_page, return_exceptions=True)
            yield [await to_thread(export_pages.decode_page, body, url)]

        return BatchIterator(pages())


async def iter_pages(calls: ListingMixin, path: StorePath, **options: Any) -> AsyncIterator[EntryList]:
    """Yield the pages of a listing, and hold its revision until the last one has arrived."""
    page = await calls.list_page(path, cursor=None, **options)
    with calls._new_holds() as holds:
        while page.next is not None:
            holds.add(path, page.revision)
            yield page
            page = await calls.list_page(path, cursor=page.next, **options)
    yield page


def _build_export_request(
    path: StorePath,
    timeout_s: float | None,
    consistency: Consistency,
    revision: StoreRevision | None,
    **more: str | int | None,
) -> Request:
    """Build the request for one page of an export. ``more``: extra query parameters, omitted if they are None."""
    query = encoding.read_query_params(consistency, None, revision) | {"path": paths.normalize(path)}
    query |= {name: str(value) for name, value in more.items() if value is not None}
    return Request("GET", "/v1/export", query=query, timeout_s=timeout_s)


async def _read_body_and_url(response: NodeResponse) -> tuple[bytes, str]:
    return await responses.read_response(response), str(response.url)
