"""A read that is sent without starting a coroutine, for gateways that serve most requests from callbacks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeAlias

import msgspec

from raftfs.http.connections.multiplexed_connection import FramedResponse
from raftfs.outgoing.buffered_response import BufferedResponse
from raftfs.outgoing.multiplexing import MultiplexedConnection, ResponseDeadline

ResponseCallback: TypeAlias = Callable[[FramedResponse | Exception], None]


class PendingRead:
    """A GET or HEAD in flight on a multiplexed connection, sent at ``sent_s`` (event loop time). The callback
    ``on_response`` receives the response or an aiohttp.ClientConnectionError, unless ``wait`` is called first."""

    __slots__ = ("_connection", "_method", "_on_response", "_request_id", "_result", "_target", "is_claimed", "sent_s")

    def __init__(
        self,
        connection: MultiplexedConnection,
        method: str,
        target: str,
        headers: msgspec.Raw,
        on_response: ResponseCallback,
    ) -> None:
        self._connection, self._target, self._on_response = connection, target, on_response
        self._method = method
        self._result: FramedResponse | Exception | None = None
        self.sent_s = asyncio.get_running_loop().time()
        self.is_claimed = False  # True once ``wait`` has been called
        request_id = connection.start_request(method, target, headers, b"", self._deliver)
        assert request_id is not None, "a read fits into a frame"
        self._request_id = request_id

    def __repr__(self) -> str:
        return (
            f"<PendingRead of {self._target} from {self._connection.node}, "
            f"{'open' if self._result is None else 'answered'}>"
        )

    def _deliver(self, result: FramedResponse | Exception) -> None:
        self._result = result
        self._on_response(result)

    async def wait(self, deadline: ResponseDeadline) -> BufferedResponse | None:
        """Await the response instead of passing it to ``on_response``, like ``MultiplexedConnection.request``."""
        self.is_claimed = True
        result = self._result
        if result is None:
            result = await self._connection.response_future(self._request_id, self.sent_s, deadline)
        if isinstance(result, Exception):
            raise result
        return BufferedResponse.from_frame(self._connection.node, self._method, self._target, result)
