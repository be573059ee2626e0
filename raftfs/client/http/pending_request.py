"""A request that is sent without starting a coroutine, for gateways that serve most requests from callbacks."""

import asyncio
from collections.abc import Callable
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from raftfs.client.http.encoding import content_headers
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, ResponseDeadline
from raftfs.common.protocol.headers import BUCKET_STAMP, ENTRY_HEADERS, PUBLIC, VERSION_ID
from raftfs.common.protocol.local_reads import LocalResponse
from raftfs.common.protocol.multiplexing_protocol import FramedEntry, FramedResponse
from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.errors import Forbidden

ResponseCallback: TypeAlias = Callable[[FramedResponse | Exception], None]


class PendingRequest:
    """A request in flight on a multiplexed connection, sent at ``sent_s`` (event loop time). The callback
    ``on_response`` receives the response or an aiohttp.ClientConnectionError, unless ``wait`` is called first."""

    __slots__ = ("_connection", "_method", "_on_response", "_request_id", "_result", "_target", "is_claimed", "sent_s")

    def __init__(
        self,
        connection: MultiplexedConnection,
        method: str,
        target: str,
        headers: msgspec.Raw,
        on_response: ResponseCallback,
        body: bytes = b"",
        key: str = "",
        write: FramedWrite | None = None,
    ) -> None:
        self._connection, self._method, self._target = connection, method, target
        self._on_response: ResponseCallback | None = on_response
        self._result: FramedResponse | Exception | None = None
        self.sent_s = asyncio.get_running_loop().time()
        self.is_claimed = False  # True once ``wait`` has been called
        self._request_id = connection.start_request(
            method, target, headers, body, self._deliver, key=key, accepts_entry=write is None, write=write
        )

    def __repr__(self) -> str:
        return (
            f"<{type(self).__name__} of {self._target} from {self._connection.node}, "
            f"{'answered' if self._on_response is None else 'open'}>"
        )

    @property
    def is_sent(self) -> bool:
        """False if the request does not fit into a frame."""
        return self._request_id is not None

    @property
    def node(self) -> str:
        return self._connection.node

    @property
    def was_forbidden(self) -> bool:
        """True if the node has responded with 403, and ``wait`` has not been called."""
        return isinstance(self._result, FramedResponse) and self._result.status == Forbidden.status

    def _deliver(self, result: FramedResponse | Exception) -> None:
        # The callback refers to this object, and the cycle would keep the response in memory until a collection.
        self._result, on_response, self._on_response = result, self._on_response, None
        assert on_response is not None, "a request has one response"
        on_response(result)

    async def wait(self, deadline: ResponseDeadline) -> BufferedResponse | None:
        """Await the response instead of passing it to ``on_response``, like ``MultiplexedConnection.request``."""
        self.is_claimed = True
        result, self._result = self._result, None
        if result is None:
            assert self._request_id is not None
            result = await self._connection.response_future(self._request_id, self.sent_s, deadline)
        if isinstance(result, Exception):
            raise result
        if result.entry is not None:
            result = replace(result, headers=_response_headers(result.entry, result))
        return BufferedResponse.from_frame(self._connection.node, self._method, self._target, result)


StartedRead: TypeAlias = PendingRequest | LocalResponse
"""A read that a gateway's fast path hands to its slow path."""


def entry_headers(entry: FramedEntry) -> dict[str, str]:
    """Return the headers of the response to a HEAD that ``entry`` replaces, as far as the client reads them."""
    headers = content_headers(None, entry.metadata) | {
        "Content-Type": entry.content_type,
        "Content-Length": str(entry.size),
        "ETag": f'"r{entry.revision}"',
        "Raftfs-Revision": str(entry.read_revision),
        **{name: str(getattr(entry, field)) for field, name in ENTRY_HEADERS.items()},
    }
    if entry.is_public:
        headers[PUBLIC] = "true"
    if entry.version_id:
        headers[VERSION_ID] = entry.version_id
    if entry.bucket_stamp:
        headers[BUCKET_STAMP] = entry.bucket_stamp
    return headers


def _response_headers(entry: FramedEntry, response: FramedResponse) -> list[tuple[str, str]]:
    headers = entry_headers(entry)
    if response.body:
        headers["Content-Length"] = str(len(response.body))
    if response.status == 206:
        headers["Content-Range"] = f"bytes {entry.start}-{entry.start + len(response.body) - 1}/{entry.size}"
    return list(headers.items())
