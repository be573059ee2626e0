"""Sends contents that do not fit into a request, before that request, as uploads that are not visible. Large contents
are sent alone, small ones many together."""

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
    """Small contents that share a request, each with the path that it is for. Each becomes an upload, with a name made
    from the name of the batch."""

    name: str = field(default_factory=make_upload_name)
    contents: list[tuple[str, bytes]] = field(default_factory=list)

    def has_room(self, data: bytes) -> bool:
        size = len(data) + sum(len(content) for _, content in self.contents)
        return len(self.contents) < limits.UPLOADS_TOGETHER_MAX and size <= limits.UPLOADS_TOGETHER_BYTES_MAX


class ContentStager:
    """Call ``send`` for each of the contents, many at a time, then ``finish``, then send the request that uses them. Do
    all of it inside ``with``, which deletes the uploads if that request is refused."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._begun: list[str] = []
        self._batch = _Batch()
        self._is_understood = True  # False: the servers are older and know no batches

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if isinstance(error, (Unavailable, DeadlineExceeded)):
            return  # no server can be reached, and the uploads expire
        if isinstance(error, Exception) and getattr(error, "outcome", "not_applied") == "not_applied":
            drop = partial(drop_upload, self._transport)
            await transfer.each(self._begun, drop, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    async def send(self, path: str, body: SeekableBody, name: str | None = None) -> str:
        """Send the bytes, at the latest when ``finish`` is called. Return the name of their upload. ``name``: the one
        for a large content, of which an earlier attempt may have left a part."""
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
        """Send the small contents that are still waiting for others."""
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
            except InvalidRequest:  # an older server knows no sizes; if something else is wrong, it says so again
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
    """Delete an upload that is not needed any more. If that fails, it expires."""
    with suppress(RaftfsError):
        await transport.send(Request("DELETE", f"/v1/uploads/{name}", mutation=True), read_answer)
