"""Responses that arrive in one frame of a multiplexed connection."""

import re
from typing import Final, Self

from multidict import CIMultiDict
from yarl import URL

from raftfs.common.protocol.headers import LONG_BODY
from raftfs.common.protocol.multiplexing_protocol import FramedResponse

_HEADER_FIELD: Final = re.compile(r"\r\n([^:\r]+): ([^\r]*)")


class BufferedResponse:
    """A complete response from a multiplexed connection, with the part of aiohttp's interface that callers use."""

    connection = None
    """Always None, because the connection is shared with other requests."""

    def __init__(self, node: str, method: str, target: str, frame: FramedResponse) -> None:
        self._node, self._target = node, target
        self.method, self.status, self.body = method, frame.status, frame.body
        self.headers: CIMultiDict[str]
        if frame.is_raw:
            head, _, self.body = frame.body.partition(b"\r\n\r\n")
            self.headers = CIMultiDict(_HEADER_FIELD.findall(head.decode("utf-8", "replace")))
        else:
            self.headers = CIMultiDict(frame.headers)
        self.content_length = len(self.body)
        if method != "HEAD":
            self.headers.setdefault("Content-Length", str(self.content_length))

    @classmethod
    def from_frame(cls, node: str, method: str, target: str, frame: FramedResponse) -> Self | None:
        """Convert a framed response. Return None if it has status 0, meaning that it did not fit into a frame.
        With ``LONG_BODY``, that status is returned, so that the sender can choose another node for the download."""
        if frame.status or LONG_BODY in dict(frame.headers):
            return cls(node, method, target, frame)
        return None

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
