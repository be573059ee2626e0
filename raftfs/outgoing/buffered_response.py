"""Responses that arrive in one frame of a multiplexed connection."""

from __future__ import annotations

from functools import lru_cache
from typing import Final, Self

from multidict import CIMultiDict, istr
from yarl import URL

from raftfs.http.connections.multiplexed_connection import (
    FramedResponse,
)
from raftfs.http.interned_headers import InternedHeaders

_HEADER_CACHE_SIZE: Final = 1024
_VOLATILE_HEADERS: Final = tuple((istr(name), f"\r\n{name}: ".encode()) for name in ("Raftfs-Revision", "Date"))
"""The headers that differ between responses for the same version of a file."""


@lru_cache(_HEADER_CACHE_SIZE)
def _parse_response_headers(head: bytes) -> InternedHeaders:
    """Parse the headers of an HTTP response head that lacks its terminating blank line."""
    fields = [line.partition(": ") for line in head.decode("utf-8", "replace").split("\r\n")[1:]]
    return InternedHeaders(CIMultiDict([(name, value) for name, _, value in fields]))


def split_raw_response(response: bytes) -> tuple[InternedHeaders, list[tuple[str, str]], bytes]:
    """Split a serialized HTTP response into the headers that are fixed for a file version, the other headers, and the
    body. The fixed headers are interned, so values derived from them can be cached across responses."""
    head, _, body = response.partition(b"\r\n\r\n")
    volatile = list[tuple[str, str]]()
    for name, mark in _VOLATILE_HEADERS:
        before, found, after = head.partition(mark)
        if found:
            value, end, after = after.partition(b"\r\n")
            volatile.append((name, value.decode("utf-8", "replace")))
            head = before + end + after
    return _parse_response_headers(head), volatile, body


class BufferedResponse:
    """A complete response from a multiplexed connection, with the part of aiohttp's interface that callers use."""

    connection = None
    """Always None, because the connection is shared with other requests."""

    stable_headers: InternedHeaders | None = None
    """The interned headers from ``split_raw_response``, if the response arrived as raw HTTP."""

    def __init__(self, node: str, method: str, target: str, frame: FramedResponse) -> None:
        self._node, self._target = node, target
        self.method, self.status, self.body = method, frame.status, frame.body
        self.headers: CIMultiDict[str]
        if frame.is_raw:
            self.stable_headers, volatile, self.body = split_raw_response(frame.body)
            self.headers = CIMultiDict(self.stable_headers)
            self.headers.extend(volatile)
        else:
            self.headers = CIMultiDict(frame.headers)
        self.content_length = len(self.body)
        if method != "HEAD":
            self.headers.setdefault("Content-Length", str(self.content_length))

    @classmethod
    def from_frame(cls, node: str, method: str, target: str, frame: FramedResponse) -> Self | None:
        """Convert a framed response. Return None if it has status 0, meaning that it did not fit into a frame."""
        return cls(node, method, target, frame) if frame.status else None

    @property
    def host(self) -> str:
        return self._node.partition("://")[2]

    @property
    def url(self) -> URL:
        return URL(self.url_text, encoded=True)

    @property
    def url_text(self) -> str:
        """The URL as a string, which avoids the cost of parsing."""
        return self._node + self._target

    @property
    def content(self) -> Self:
        return self

    async def readany(self) -> bytes:
        body, self.body = self.body, b""
        return body

    async def readchunk(self) -> tuple[bytes, bool]:
        return await self.readany(), False

    def close(self) -> None: ...
