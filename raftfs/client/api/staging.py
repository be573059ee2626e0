"""Stages file contents that do not fit into a request as invisible uploads, which the request then refers to."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Self

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.http.body import BytesBody, SeekableBody
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_answer
from raftfs.client.http.resume import Upload
from raftfs.client.http.transport import Transport
from raftfs.errors import DeadlineExceeded, InvalidRequest, RaftfsError, Unavailable, UnknownOutcome
from raftfs.net.tokens import make_upload_name, part_name

_EMPTY: Final = frozenset({204})
_SMALL_BYTES_MAX: Final = limits.UPLOADS_TOGETHER_BYTES_MAX // 4


@dataclass
class _Batch:
    """Small contents, with their paths, sent in one request. Each becomes an upload named after the batch."""

    name: str = field(default_factory=make_upload_name)
    contents: list[tuple[str, bytes]] = field(default_factory=list)

    def has_room(self, data: bytes) -> bool:
        size = len(data) + sum(len(content) for _, content in self.contents)
        return len(self.contents) < limits.UPLOADS_TOGETHER_MAX and size <= limits.UPLOADS_TOGETHER_BYTES_MAX


class ContentStager:
    """Uploads large contents individually and small ones in batches. Within ``async with``, call ``send`` for each one
    (concurrently), then ``finish``, then send the request. If it is rejected, the uploads are deleted."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._begun: list[str] = []
        self._batch = _Batch()
        self._is_understood = True  # False for servers of an older release

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if isinstance(error, (Unavailable, DeadlineExceeded)):
            return  # no server is reachable; the uploads will expire
        if isinstance(error, Exception) and getattr(error, "outcome", "not_applied") == "not_applied":
            drop = partial(drop_upload, self._transport)
            await transfer.each(self._begun, drop, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    async def send(self, path: str, body: SeekableBody, name: str | None = None) -> str:
        """Upload ``body`` (at the latest in ``finish``) and return the upload's name. ``name``: an upload to resume."""
        if body.size > _SMALL_BYTES_MAX:
            return await self._send_alone(path, body, Upload(name))
        data, full = b"".join([chunk async for chunk in body.chunks()]), None
        if not self._batch.has_room(data):
            full, self._batch = self._batch, _Batch()
        name = part_name(self._batch.name, len(self._batch.contents))
        self._batch.contents.append((path, data))
        if full is not None:
            await self._send_batch(full)
        return name

    async def finish(self) -> None:
        """Send the last, incomplete batch."""
        if self._batch.contents:
            await self._send_batch(self._batch)

    async def _send_alone(self, path: str, body: SeekableBody, upload: Upload) -> str:
        self._begun.append(upload.name)
        request = Request(
            "PUT", "/v1/uploads", _EMPTY, {"path": path}, {}, body, mutation=True, transfer=True, upload=upload
        )
        await self._send(request)
        return upload.name

    async def _send_batch(self, batch: _Batch) -> None:
        if self._is_understood:
            self._begun.append(batch.name)
            sizes = ",".join(str(len(data)) for _, data in batch.contents)
            query = {"path": batch.contents[0][0], "upload": batch.name, "sizes": sizes}
            body = BytesBody(b"".join(data for _, data in batch.contents))
            request = Request("PUT", "/v1/uploads", _EMPTY, query, {}, body, mutation=True, transfer=True)
            try:
                return await self._send(request)
            except InvalidRequest:  # an older server rejects "sizes"; any other error will recur below
                self._is_understood = False

        async def send(number: int) -> None:
            upload = Upload()
            upload.name = part_name(batch.name, number)
            await self._send_alone(batch.contents[number][0], BytesBody(batch.contents[number][1]), upload)

        await transfer.each(range(len(batch.contents)), send, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    async def _send(self, request: Request) -> None:
        try:
            await self._transport.send(request, read_answer)
        except UnknownOutcome as error:
            raise Unavailable(
                f"nothing was changed, because the upload did not complete: {error.detail}", outcome="not_applied"
            ) from error


async def drop_upload(transport: Transport, name: str) -> None:
    """Delete an upload, ignoring errors: it will expire anyway."""
    with suppress(RaftfsError):
        await transport.send(Request("DELETE", f"/v1/uploads/{name}", mutation=True), read_answer)
