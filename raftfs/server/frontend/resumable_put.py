"""Forwards a large PUT so that it survives a leader change.

The body is sent in parts as a named upload. Each response reports the durable offset, from which a new leader resumes.
Only bytes that may not be durable yet stay in memory. Parts are large because the disks are idle between them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import ClassVar
from urllib.parse import parse_qsl, quote, urlencode

import aiohttp
from multidict import CIMultiDict

from raftfs import limits
from raftfs.errors import IncompleteBody
from raftfs.http import Request, Response
from raftfs.outgoing.sessions import ATTEMPT_ERRORS, ConnectFailed
from raftfs.outgoing.uploads import NamedUpload, durable_bytes
from raftfs.server.frontend.error_details import explanation
from raftfs.server.frontend.upstream import Upstream, forward_headers


class ResumablePut(NamedUpload):
    """A PUT that is sent in parts: either of a file, or of a named upload that the client does not resume itself.
    Create it before any of the body is sent, and ``close`` it at the end."""

    kept_by_all: ClassVar[int] = 0
    """The total size of the current parts of all PUTs in this process. Parts shrink as it nears PARTS_BYTES_MAX."""

    def __init__(self, upstream: Upstream, request: Request, *, guarded: bool) -> None:
        super().__init__(_find_name(request))
        self._upstream, self._request, self._guarded = upstream, request, guarded
        self._kept = bytearray().join(request.body.hand_over())  # the client's bytes from ``offset`` on
        self._reading = asyncio.Lock()
        self._came_to = 0  # at the last call of ``has_progressed``
        self._is_staged = False  # the leader runs an older release, so parts go to /v1/uploads
        self._part_bytes = 0  # size of the current part, included in ``total_part_bytes``

    def __repr__(self) -> str:
        return f"<ResumablePut {self.name}, {len(self._kept)} bytes from {self.offset} on>"

    def close(self) -> None:
        self._kept.clear()
        ResumablePut.kept_by_all -= self._part_bytes

    @staticmethod
    def fits(request: Request) -> bool:
        """Return True if the request can be sent in parts. A client that passes an offset resumes by itself."""
        if request.method != "PUT" or request.asks("offset"):
            return False
        return (request.route == "files" and not request.asks("upload")) or _find_name(request) is not None

    def has_moved(self) -> bool:
        """Return True if bytes were received or became durable since the last call, which extends the deadline."""
        before, self._came_to = self._came_to, 2 * self.offset + len(self._kept)  # a byte counts again once durable
        return self._came_to > before

    async def send(self, leader: str, headers: CIMultiDict[str]) -> aiohttp.ClientResponse:
        """Send the bytes from ``offset`` on; return the final or first error response. Raises ATTEMPT_ERRORS."""
        if self._request.body.given_bytes:
            # The node responds once it has finished processing the bytes of the previous attempt.
            async with await self._ask(leader, "HEAD") as answer:
                if answer.status >= 500:
                    raise ConnectFailed(f"it could not report the offset of the upload: {explanation(answer.headers)}")
                self._note(answer)
        while (answer := await self._send_part(leader, headers.copy())).status == 204:
            self._note(answer)
            if self._request.route == "uploads" and self._request.body.complete and not self._kept:
                break  # a staged upload creates no file, so 204 is final
            answer.release()
        return answer

    async def _send_part(self, leader: str, headers: CIMultiDict[str]) -> aiohttp.ClientResponse:
        body, target = self._request.body, self._request.target
        size = self.offset + len(self._kept) if body.complete else body.size
        ResumablePut.kept_by_all -= self._part_bytes
        free = (limits.PARTS_BYTES_MAX - ResumablePut.kept_by_all) // 2
        self._part_bytes = max(limits.PART_BYTES_MIN, min(limits.PART_BYTES_MAX, free), len(self._kept))
        ResumablePut.kept_by_all += self._part_bytes
        end = self.offset + self._part_bytes
        end = size if size is not None and size <= end else end - end % limits.CHUNK_BYTES
        query = self.query
        if size is not None:
            headers["Content-Length"] = str(end - self.offset)
        if self._request.route == "uploads":
            del query["upload"]  # already in the target
        elif not self._is_staged:
            query["size"] = "" if size is None else str(size)
        elif end != size:
            target = f"/v1/uploads?path={quote(self._request.path)}{'&ack=all' * self._request.has_query('ack=all')}"
            for name in ("If-Match", "If-None-Match"):  # checked with the last part
                headers.popall(name, None)
        # With Expect, a node that is not the leader rejects the request before the body is sent.
        target += f"{'&' if '?' in target else '?'}{urlencode(query)}"
        return await self._upstream.send(leader, "PUT", target, headers, self._bytes(end), expect=True)

    async def _bytes(self, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes from ``offset`` to ``end``. Raises IncompleteBody if the client's body is cut off."""
        at, body = self.offset, self._request.body
        while at < end:
            async with self._reading:  # an attempt that is being cancelled may still be reading
                if (begin := at - self.offset) < 0:
                    raise IncompleteBody(
                        "cannot forward the upload: "
                        "this attempt was abandoned, and a later attempt has already sent more data"
                    )
                piece = bytes(self._kept[begin : begin + limits.CLIENT_BLOCK_BYTES])
                if not piece and not body.complete:
                    piece = await body.pull()
                    self._kept += piece
            if not piece:
                return
            piece = piece[: end - at]
            at += len(piece)
            body.given_bytes += len(piece)
            yield piece

    def _note(self, answer: aiohttp.ClientResponse) -> None:
        """Advance ``offset`` to the durable offset in a response, and free the bytes before it."""
        offset = max(self.offset, durable_bytes(answer.headers))
        del self._kept[: offset - self.offset]
        self.offset = offset

    def is_refused_by_older(self, response: Response) -> bool:
        """Return True if an older release has just rejected a part, and use ``PUT /v1/uploads`` from now on."""
        said = response.body if response.status == 400 and isinstance(response.body, bytes) else b""
        refused = not self._is_staged and b"unknown query parameter 'size'" in said
        self._is_staged |= refused
        return refused

    async def drop(self, leader: str | None) -> None:
        """Delete the upload after the client has disconnected. If the deletion fails, the upload expires."""
        if leader is None or not self._request.body.given_bytes:
            return
        try:
            async with asyncio.timeout(limits.PROBE_S_MAX):
                (await self._ask(leader, "DELETE")).close()
        except ATTEMPT_ERRORS:
            pass

    async def _ask(self, leader: str, method: str) -> aiohttp.ClientResponse:
        # Use the client's headers, which authenticate it.
        headers = forward_headers(self._request, timeout_s=self._request.timeout_s, guarded=self._guarded)
        return await self._upstream.send(leader, method, self.target, headers, None)


def _find_name(request: Request) -> str | None:
    """Return the upload name if the request sends a single upload to ``/v1/uploads``, otherwise None."""
    if request.route != "uploads" or request.asks("sizes"):
        return None
    return dict(parse_qsl(request.target.partition("?")[2])).get("upload")
