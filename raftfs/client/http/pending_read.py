"""A request that is sent without starting a coroutine, for gateways that serve most requests from callbacks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import TypeAlias

import msgspec

from raftfs.client.http.body import BytesBody
from raftfs.client.http.request import Request
from raftfs.http.connections.multiplexed_connection import FramedResponse, encode_headers
from raftfs.net.tokens import make_key
from raftfs.outgoing.buffered_response import BufferedResponse
from raftfs.outgoing.multiplexing import MultiplexedConnection, ResponseDeadline

ResponseCallback: TypeAlias = Callable[[FramedResponse | Exception], None]


class PendingRead:
    """A GET or HEAD in flight on a multiplexed connection, sent at ``sent_s`` (event loop time). The callback
    ``on_response`` receives the response or an aiohttp.ClientConnectionError, unless ``wait`` is called first."""

    __slots__ = ("_connection", "_method", "_on_response", "_request_id", "_result", "_target", "is_claimed", "sent_s")

    def __init__(
        self, connection: MultiplexedConnection, method: str, target: str, headers: msgspec.Raw,
        on_response: ResponseCallback, body: bytes = b"", key: str = "",
    ) -> None:  # fmt: skip
        self._connection, self._target, self._on_response = connection, target, on_response
        self._method = method
        self._result: FramedResponse | Exception | None = None
        self.sent_s = asyncio.get_running_loop().time()
        self.is_claimed = False  # True once ``wait`` has been called
        self._request_id = connection.start_request(method, target, headers, body, self._deliver, key=key)

    def __repr__(self) -> str:
        return (
            f"<{type(self).__name__} of {self._target} from {self._connection.node}, "
            f"{'open' if self._result is None else 'answered'}>"
        )

    @property
    def is_sent(self) -> bool:
        """False if the request does not fit into a frame."""
        return self._request_id is not None

    @property
    def node(self) -> str:
        return self._connection.node

    def _deliver(self, result: FramedResponse | Exception) -> None:
        self._result = result
        self._on_response(result)

    async def wait(self, deadline: ResponseDeadline) -> BufferedResponse | None:
        """Await the response instead of passing it to ``on_response``, like ``MultiplexedConnection.request``."""
        self.is_claimed = True
        result = self._result
        if result is None:
            assert self._request_id is not None
            result = await self._connection.response_future(self._request_id, self.sent_s, deadline)
        if isinstance(result, Exception):
            raise result
        return BufferedResponse.from_frame(self._connection.node, self._method, self._target, result)


class PendingWrite(PendingRead):
    """A PUT of ``data`` or, if that is None, a DELETE in flight to the leader. ``headers`` describe the file, and
    ``common_headers`` are the transport's."""

    __slots__ = ("_data", "_file_target", "_headers", "_key")

    def __init__(
        self, connection: MultiplexedConnection, target: str, headers: Mapping[str, str], data: bytes | None,
        common_headers: list[tuple[str, str]], on_response: ResponseCallback,
    ) -> None:  # fmt: skip
        self._file_target, self._headers, self._data, self._key = target, headers, data, make_key()
        method, lines = "DELETE" if data is None else "PUT", encode_headers([*common_headers, *headers.items()])
        super().__init__(connection, method, f"{target}?forward=never", lines, on_response, data or b"", self._key)

    def as_request(self) -> Request:
        """Return a request whose first attempt is this write, and whose retries carry the same idempotency key."""
        return Request(
            self._method, self._file_target, headers={**self._headers, "Idempotency-Key": self._key},
            body=None if self._data is None else BytesBody(self._data), mutation=True, pending_read=self,
        )  # fmt: skip
