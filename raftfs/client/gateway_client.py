"""The client of the other interfaces to the store, such as S3 and WebDAV. It has calls that programs do not need: to
pass on bytes as they arrive, and to keep unfinished uploads in the cluster."""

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
        return None  # it would go without the parameter


class DoorClient(AsyncClient):
    """An ``AsyncClient`` with more calls. They raise the same errors."""

    @cached_property
    def _transport(self) -> LinkedTransport:
        return LinkedTransport(self.options)

    async def open_version(
        self, path: StorePath, *, part: str | None = None, revision: int | None = None, begun: BegunRead | None = None
    ) -> tuple[Entry, Download]:
        """Return the entry of a file and a download of its bytes, with one request. ``part``: the value of a Range
        header with a single range. ``begun``: what ``begin_read`` has returned for the path; without part and revision.
        Read the download to its end, or close it."""
        query = encoding.read_query("linearizable", None, revision)
        return await open_entry(self._transport, paths.normalize(path), query, part, begun)

    def begin_read(self, target: str, tell: Tell) -> BegunRead | None:
        """Ask the leader for a file at once, without a call. ``target``: from ``encoding.file_target``. ``tell`` gets
        the answer, unless ``open_version`` goes on with it before. None if that would have to wait for anything."""
        return self._transport.begin(target, tell)

    async def keys_page(
        self, path: StorePath, *, limit: int = limits.PAGE_ENTRIES_DEFAULT, recursive: bool = False, prefix: str = "",
        after: str | None = None,
    ) -> EntryList:  # fmt: skip
        """Return one page of a directory in the order of whole paths, as S3 lists keys. Pass its ``next`` as ``after``
        to get the following page."""
        query = {"order": "keys", "limit": str(limit), "prefix": prefix, **encoding.flags(recursive=recursive)}
        query |= {} if after is None else {"after": after}
        return await self._json(Request("GET", encoding.directory_target(path), query=query), EntryList)

    async def key_history(
        self, path: StorePath, *, limit: int = limits.PAGE_ENTRIES_DEFAULT, prefix: str = "", after: str = "",
        before: int | None = None,
    ) -> VersionList:  # fmt: skip
        """Return one page of the versions of all files below a directory, by path, and of each path the newest first.
        Pass its ``after``, and its ``next`` as ``before``, to get the following page."""
        query = {"limit": str(limit), "prefix": prefix, "after": after, **encoding.flags(recursive=True)}
        query |= {} if before is None else {"before": str(before)}
        return await self._json(Request("GET", f"/v1/history{encoding.quoted(path)}", query=query), VersionList)

    async def begin_upload(self, name: str, path: StorePath, metadata: Mapping[str, str]) -> None:
        """Create an upload to the path, of which no bytes are there yet. The cluster forgets it after
        ``upload_expiry_s``."""
        query = {"upload": name, "path": paths.normalize(path), **encoding.flags(parents=True)}
        headers = {"Upload-Length": "1", **encoding.content(None, metadata)}
        await self._transport.send(
            Request("POST", "/v1/uploads", _CREATED, query=query, headers=headers, mutation=True), read_answer
        )

    async def hold(self, name: str, path: StorePath, pieces: AsyncIterator[bytes], size: int | None) -> None:
        """Send bytes that are to become part of the file at the path, and keep them in the cluster under ``name``.
        ``size``: None if it is not known. Raises what ``pieces`` raises, too."""
        query = {"upload": name, "path": paths.normalize(path)}
        body = StreamBody(pieces, size)
        await self._transport.send(
            Request("PUT", "/v1/uploads", _EMPTY, query=query, body=body, mutation=True, transfer=True), read_answer
        )

    async def drop(self, name: str) -> None:
        """Delete an upload. If that fails now, the cluster forgets it later."""
        await drop_upload(self._transport, name)

    async def uploads_page(
        self, path: StorePath, *, beginning: str = "", after: str = "", limit: int = limits.PAGE_ENTRIES_MAX
    ) -> UploadList:
        """Return one page of the uploads to a path, or below it, whose names start with ``beginning``. Pass its
        ``next`` as ``after`` to get the following page."""
        query = {"path": paths.normalize(path), "beginning": beginning, "after": after, "limit": str(limit)}
        return await self._json(Request("GET", "/v1/uploads", query=query), UploadList)


class OpenClient(DoorClient):
    """A client that reads files and directories only where everybody may, also in a cluster without access control."""

    @cached_property
    def _transport(self) -> LinkedTransport:
        return _OpenTransport(self.options)
