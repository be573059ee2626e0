"""The client used by gateways such as S3 and WebDAV."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final, TypeVar

from raftfs import limits, paths
from raftfs.client.api.staging import drop_upload
from raftfs.client.async_client import AsyncClient
from raftfs.client.http import encoding
from raftfs.client.http.body import StreamBody
from raftfs.client.http.download import Download, open_entry
from raftfs.client.http.multiplexed_transport import LinkedTransport
from raftfs.client.http.pending_read import BegunRead, Tell
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_answer
from raftfs.models import Entry, EntryList, UploadList, VersionList
from raftfs.outgoing.sessions import Answer
from raftfs.paths import StorePath

T = TypeVar("T")

_CREATED: Final = frozenset({201})
_EMPTY: Final = frozenset({204})


class _OpenTransport(LinkedTransport):
    async def send(self, request: Request, consume: Callable[[Answer], Awaitable[T]]) -> T:
        return await super().send(replace(request, query={**request.query, "public": "true"}), consume)

    def begin(self, target: str, tell: Tell) -> BegunRead | None:
        return None  # the request would lack the "public" parameter


class DoorClient(AsyncClient):
    """An ``AsyncClient`` that also relays downloads, lists in S3 key order and manages unfinished uploads."""

    @cached_property
    def _transport(self) -> LinkedTransport:
        return LinkedTransport(self.options)

    async def open_version(
        self, path: StorePath, *, part: str | None = None, revision: int | None = None, begun: BegunRead | None = None
    ) -> tuple[Entry, Download]:
        """Return a file's entry and a download of its contents, using one request. Read the download fully or close it.

        ``byte_range``: a Range header with a single range. ``pending``: the result of ``start_read`` for this path; it
        cannot be combined with ``byte_range`` or ``revision``.
        """
        query = encoding.read_query("linearizable", None, revision)
        return await open_entry(self._transport, paths.normalize(path), query, part, begun)

    def begin_read(self, target: str, tell: Tell) -> BegunRead | None:
        """Send a GET for ``target`` (see ``encoding.file_target``) to the leader, or return None if that would require
        waiting. ``on_response`` receives the response, unless ``open_version`` takes over the read first."""
        return self._transport.begin(target, tell)

    async def keys_page(
        self, path: StorePath, *, limit: int = limits.PAGE_ENTRIES_DEFAULT, recursive: bool = False, prefix: str = "",
        after: str | None = None,
    ) -> EntryList:  # fmt: skip
        """Return one page of a directory in S3 key order (by full path). Pass its ``next`` as ``after`` to continue."""
        query = {"order": "keys", "limit": str(limit), "prefix": prefix, **encoding.flags(recursive=recursive)}
        query |= {} if after is None else {"after": after}
        return await self._json(Request("GET", encoding.directory_target(path), query=query), EntryList)

    async def key_history(
        self, path: StorePath, *, limit: int = limits.PAGE_ENTRIES_DEFAULT, prefix: str = "", after: str = "",
        before: int | None = None,
    ) -> VersionList:  # fmt: skip
        """Return one page of the versions of all files below a directory, sorted by path and then newest first. To
        continue, pass the page's ``after`` as ``after`` and its ``next`` as ``before``."""
        query = {"limit": str(limit), "prefix": prefix, "after": after, **encoding.flags(recursive=True)}
        query |= {} if before is None else {"before": str(before)}
        return await self._json(Request("GET", f"/v1/history{encoding.quoted(path)}", query=query), VersionList)

    async def begin_upload(self, name: str, path: StorePath, metadata: Mapping[str, str]) -> None:
        """Create an empty upload for ``path``. It expires after ``upload_expiry_s``."""
        query = {"upload": name, "path": paths.normalize(path), **encoding.flags(parents=True)}
        headers = {"Upload-Length": "1", **encoding.content(None, metadata)}
        await self._transport.send(
            Request("POST", "/v1/uploads", _CREATED, query=query, headers=headers, mutation=True), read_answer
        )

    async def hold(self, name: str, path: StorePath, pieces: AsyncIterator[bytes], size: int | None) -> None:
        """Store data for the file at ``path`` as the upload ``name``. Exceptions raised by ``pieces`` propagate."""
        query = {"upload": name, "path": paths.normalize(path)}
        body = StreamBody(pieces, size)
        await self._transport.send(
            Request("PUT", "/v1/uploads", _EMPTY, query=query, body=body, mutation=True, transfer=True), read_answer
        )

    async def drop(self, name: str) -> None:
        """Delete an upload, ignoring errors: it will expire anyway."""
        await drop_upload(self._transport, name)

    async def uploads_page(
        self, path: StorePath, *, beginning: str = "", after: str = "", limit: int = limits.PAGE_ENTRIES_MAX
    ) -> UploadList:
        """Return one page of the uploads at or below ``path``. Pass its ``next`` as ``after`` to continue."""
        query = {"path": paths.normalize(path), "beginning": beginning, "after": after, "limit": str(limit)}
        return await self._json(Request("GET", "/v1/uploads", query=query), UploadList)


class OpenClient(DoorClient):
    """A client that reads only public paths, even in a cluster without access control."""

    @cached_property
    def _transport(self) -> LinkedTransport:
        return _OpenTransport(self.options)
