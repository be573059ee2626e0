"""Forwards a large PUT so that it survives a leader change (see ``upload_spool``).

The body is sent in parts as a named upload. Each response reports the durable offset, from which a new leader resumes.
"""

import asyncio
import math
from collections.abc import AsyncIterator
from typing import Final
from urllib.parse import parse_qsl, urlencode

import aiohttp
from multidict import CIMultiDict

from raftfs import limits
from raftfs.common.http import Request
from raftfs.common.net.memory_budget import MemoryBudget
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, ConnectFailed
from raftfs.common.outgoing.upload_spool import UploadSpool
from raftfs.common.outgoing.uploads import NamedUpload, parse_upload_offset
from raftfs.common.protocol.upload_names import Owner
from raftfs.common.workers import Gauge
from raftfs.server.frontend.error_details import error_detail
from raftfs.server.frontend.upstream import RequestHead, Upstream, forward_headers

PARTS_BYTES_MAX: Final = 256 * 1024 * 1024  # for the parts of all requests together

PART_MEMORY: Final = MemoryBudget(PARTS_BYTES_MAX, gauge=Gauge.FORWARDED_PART_BYTES)
_IDLE_MARGIN_S: Final = 5


class ResumablePut(NamedUpload):
    """Sends one large PUT to the leader in parts: a file, or a named upload that the client does not resume itself.
    Create it before any of the body is sent, and ``close`` it at the end."""

    def __init__(self, upstream: Upstream, request: Request, *, requires_auth: bool) -> None:
        name = _staged_upload_name(request)
        # An open request renews a private upload, and this write fails if it cannot open one within its timeout.
        owner = Owner.make(_IDLE_MARGIN_S + math.ceil(2 * request.timeout_s))
        super().__init__(name or owner.make_upload_name())
        self.is_private = name is None
        """True if the client does not know the upload, and so cannot resume it."""
        self._upstream, self._request, self._requires_auth = upstream, request, requires_auth
        self._spool = UploadSpool(PART_MEMORY, overcommits=True)  # queueing would use up the request's timeout
        for piece in request.body.take_buffered_pieces():
            self._spool.append(piece)
        self._last_progress = 0  # at the last call of ``has_progressed_since_last_call``
        self.is_resuming = False
        """True if an earlier attempt has sent bytes, which may still be on their way to a leader."""

    def __repr__(self) -> str:
        return f"<ResumablePut {self.name}, bytes {self.offset} to {self._spool.end}>"

    def close(self) -> None:
        self._spool.close()

    @staticmethod
    def supports(request: Request) -> bool:
        """Return True if the request can be sent in parts. A client that passes an offset resumes by itself."""
        if request.method != "PUT" or request.has_parameter("offset"):
            return False
        return (request.route == "files" and not request.has_parameter("upload")) or _staged_upload_name(
            request
        ) is not None

    def has_progressed_since_last_call(self) -> bool:
        """Return True if bytes were received or became durable since the last call, which extends the deadline."""
        before = self._last_progress
        self._last_progress = self.offset + self._spool.end  # a byte counts again once durable
        return self._last_progress > before

    async def send(self, leader: str, headers: CIMultiDict[str]) -> aiohttp.ClientResponse:
        """Send the bytes from ``offset`` on; return the final or first error response. Raises ATTEMPT_ERRORS."""
        self.is_resuming = self._request.body.delivered_bytes > 0
        if self.is_resuming:
            # The node responds once it has finished processing the bytes of the previous attempt.
            async with await self._send_upload_request(leader, "HEAD") as response:
                if response.status >= 500:
                    raise ConnectFailed(
                        f"it could not report the offset of the upload: {error_detail(response.headers)}"
                    )
                self._discard_durable_bytes(response)
        if self.offset < self._spool.start:
            raise ConnectFailed("this server had no temporary disk space for the bytes that must be sent again")
        while (response := await self._send_part(leader, headers.copy())).status == 204:
            self._discard_durable_bytes(response)
            if self._request.route == "uploads" and self._request.body.is_complete and self.offset >= self._spool.end:
                break  # a staged upload creates no file, so 204 is final
            response.release()
        return response

    async def _send_part(self, leader: str, headers: CIMultiDict[str]) -> aiohttp.ClientResponse:
        part_bytes = await self._spool.start_part()
        body, target = self._request.body, self._request.target
        size = self._spool.end if body.is_complete else body.size
        end = self.offset + max(part_bytes, self._spool.end - self.offset)
        end = size if size is not None and size <= end else end - end % limits.CHUNK_BYTES
        query = self.query
        if size is not None:
            headers["Content-Length"] = str(end - self.offset)
        if self._request.route == "uploads":
            del query["upload"]  # already in the target
        else:
            query["size"] = "" if size is None else str(size)
        # With Expect, a node that is not the leader rejects the request before the body is sent.
        target += f"{'&' if '?' in target else '?'}{urlencode(query)}"
        head = RequestHead(leader, "PUT", target, headers)
        return await self._upstream.send(head, self._iter_part(end), expect=True)

    async def _iter_part(self, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes from ``offset`` to ``end``. Raises IncompleteBody if the client's body is cut off."""
        async for piece in self._spool.iter_part(self.offset, end, self._read_piece):
            self._request.body.delivered_bytes += len(piece)
            yield piece

    async def _read_piece(self) -> bytes:
        body = self._request.body
        return b"" if body.is_complete else await body.read_piece()

    def _discard_durable_bytes(self, response: aiohttp.ClientResponse) -> None:
        """Advance ``offset`` to the durable offset in a response, and free the bytes before it."""
        self.offset = max(self.offset, parse_upload_offset(response.headers))
        self._spool.mark_durable(self.offset)

    async def abort_upload(self, leader: str | None) -> None:
        """Delete the upload. If that fails, the leader aborts a private upload soon, and any other expires."""
        if leader is None or not self._request.body.delivered_bytes:
            return
        try:
            async with asyncio.timeout(limits.PROBE_S_MAX):
                (await self._send_upload_request(leader, "DELETE")).close()
        except ATTEMPT_ERRORS:
            pass

    async def _send_upload_request(self, leader: str, method: str) -> aiohttp.ClientResponse:
        # Use the client's headers, which authenticate it.
        headers = forward_headers(self._request, timeout_s=self._request.timeout_s, requires_auth=self._requires_auth)
        head = RequestHead(leader, method, self.target, headers)
        return await self._upstream.send(head, None)


def _staged_upload_name(request: Request) -> str | None:
    """Return the upload name if the request sends a single upload to ``/v1/uploads``, otherwise None."""
    if request.route != "uploads" or request.has_parameter("sizes"):
        return None
    return dict(parse_qsl(request.target.partition("?")[2])).get("upload")
