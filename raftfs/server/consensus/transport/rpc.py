"""Concurrent requests between two members on one multiplexed connection, with responses in any order.

A frame consists of a two-byte header length, a MessagePack header, and the raw payload: chunks are never re-encoded.
"""

import asyncio
import logging
import struct
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from raftfs import errors
from raftfs.common.contexts import fresh_context
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.frames import Connection, PendingAnswers
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.common.net.paced_connection import FramePart, PacedConnection, QueuedFrame
from raftfs.common.net.stall_timeout import stall_timeout
from raftfs.limits import BUFFERED_BODY_BYTES_MAX

log = logging.getLogger(__name__)

RequestHandler = Callable[[str, memoryview], Awaitable[bytes | memoryview]]
"""``handler(peer id, payload) -> payload``"""

_HEADER_LENGTH: Final = struct.Struct(">H")
_CONCURRENT_REQUESTS_MAX: Final = 16  # per connection; reading pauses at this limit
_SMALL_FRAME_BYTES_MAX: Final = BUFFERED_BODY_BYTES_MAX + 64 * 1024  # smaller frames do not wait behind whole chunks


class _RequestHeader(msgspec.Struct, frozen=True, array_like=True):
    number: int
    kind: str


class _ResponseHeader(msgspec.Struct, frozen=True, array_like=True):
    number: int
    code: str | None = None
    detail: str = ""


class PeerRpcClient:
    """Sends requests to a member over one connection. ``immediate`` means that its handlers respond without delay, so
    response times measure the network latency, and the timeouts adapt to them."""

    def __init__(self, peer: str, connection: PacedConnection, *, immediate: bool = False) -> None:
        self._peer = peer
        self.connection = connection
        self._pending = PendingAnswers[memoryview]()
        self._now = asyncio.get_running_loop().time
        self._adaptive_timeout = AdaptiveTimeout(self._now) if immediate else None
        self._timed_request: tuple[int, float] | None = None  # (number, start time) of the request being timed
        connection.on_frame = self._on_frame

    async def request(self, kind: str, parts: list[FramePart], *, timeout_s: float) -> memoryview:
        """Send a request and return the response. Raises Unavailable after ``timeout_s`` without progress. So that a
        slow link causes no timeout, progress includes sending this request or earlier frames, and receiving any
        data."""
        connection, (number, response) = self.connection, self._pending.register()
        if self._adaptive_timeout is not None:
            timeout_s = self._adaptive_timeout.load_adjusted_timeout_s(timeout_s)
            self._timed_request = self._timed_request or (number, self._now())
        frame = _enqueue_frame(connection, _RequestHeader(number, kind), parts)
        try:
            async with stall_timeout(timeout_s, lambda: max(connection.last_progress_s(frame), connection.received_s)):
                return await response
        except TimeoutError:
            raise errors.Unavailable(
                f"member {self._peer} did not respond to a {kind} request within {timeout_s:g} s"
            ) from None
        finally:
            connection.dequeue_if_unsent(frame)
            self._pending.unregister(number)

    def close(self) -> None:
        self._pending.fail_all(errors.Unavailable, f"the connection to member {self._peer} was lost")

    def _on_frame(self, connection: Connection, raw: memoryview) -> None:
        try:
            header, payload = _decode_frame(raw, _ResponseHeader)
        except (*UNDECODABLE, ValueError):
            log.warning("closed the bulk connection to %s: invalid response", self._peer)
            connection.abort()
            return
        if (
            self._adaptive_timeout is not None
            and self._timed_request is not None
            and header.number >= self._timed_request[0]
        ):
            self._adaptive_timeout.record_delay(
                self._now() - self._timed_request[1]
            )  # even if the request has timed out
            self._timed_request = None
        error = None if header.code is None else errors.BY_CODE.get(header.code, errors.RaftfsError)(header.detail)
        self._pending.resolve(header.number, payload if error is None else error)


class PeerRpcServer:
    def __init__(self) -> None:
        self.handlers: dict[str, RequestHandler] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._active_requests: dict[Connection, int] = {}

    def handle_frame(self, connection: PacedConnection, peer: str, raw: memoryview) -> None:
        """Handle a request in the background. A frame that is not a request closes the connection."""
        try:
            header, payload = _decode_frame(raw, _RequestHeader)
        except (*UNDECODABLE, ValueError):
            log.warning("closed the bulk connection from %s: invalid request", peer)
            connection.abort()
            return
        self._active_requests[connection] = self._active_requests.get(connection, 0) + 1
        if self._active_requests[connection] == _CONCURRENT_REQUESTS_MAX:
            connection.pause_reading()
        task = asyncio.create_task(self._respond(connection, peer, header, payload), context=fresh_context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _respond(
        self, connection: PacedConnection, peer: str, request: _RequestHeader, payload: memoryview
    ) -> None:
        try:
            handler = self.handlers.get(request.kind)
            if handler is None:
                raise errors.InvalidRequest(f"this node does not support requests of kind {request.kind!r}")
            response, body = _ResponseHeader(request.number), await handler(peer, payload)
        except errors.RaftfsError as error:
            response, body = _ResponseHeader(request.number, error.code, error.detail), b""
        except Exception:
            log.exception("a request of kind %s from %s failed", request.kind, peer)
            response = _ResponseHeader(request.number, errors.RaftfsError.code, "internal error, see that node's log")
            body = b""
        finally:
            self._finish_request(connection)
        _enqueue_frame(connection, response, [body])

    def _finish_request(self, connection: Connection) -> None:
        left = self._active_requests.pop(connection) - 1
        if left:
            self._active_requests[connection] = left
        if left == _CONCURRENT_REQUESTS_MAX - 1:
            connection.resume_reading()


def _enqueue_frame(
    connection: PacedConnection, header: _RequestHeader | _ResponseHeader, payload: list[FramePart]
) -> QueuedFrame:
    packed = msgspec.msgpack.encode(header)
    priority = int(sum(map(len, payload)) > _SMALL_FRAME_BYTES_MAX)
    return connection.enqueue([_HEADER_LENGTH.pack(len(packed)), packed, *payload], priority)


def _decode_frame[Header](raw: memoryview, header: type[Header]) -> tuple[Header, memoryview]:
    """Return the header and the payload. Raises ValueError or UNDECODABLE if the header is invalid."""
    if len(raw) < _HEADER_LENGTH.size:
        raise ValueError("no header")
    (length,) = _HEADER_LENGTH.unpack_from(raw)
    end = _HEADER_LENGTH.size + length
    if len(raw) < end:
        raise ValueError("short header")
    return msgspec.msgpack.decode(raw[_HEADER_LENGTH.size : end], type=header), raw[end:]
