"""Concurrent requests between two members on one multiplexed connection, with responses in any order.

A frame consists of a two-byte header length, a MessagePack header, and the raw payload: chunks are never re-encoded.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import msgspec

from raftfs import errors
from raftfs.limits import BUFFERED_BODY_BYTES_MAX
from raftfs.net.decoding import UNDECODABLE
from raftfs.net.frames import Connection, PendingAnswers
from raftfs.net.overload import Lateness
from raftfs.net.paced_connection import PacedConnection, Part, QueuedFrame
from raftfs.net.stall_timeout import stall_timeout

log = logging.getLogger(__name__)

Header = TypeVar("Header")
Handler = Callable[[str, memoryview], Awaitable[bytes]]
"""``handler(peer id, payload) -> payload``"""

_HEADER: Final = struct.Struct(">H")
_AT_ONCE_MAX: Final = 16  # per connection; reading pauses at this limit
_SMALL_BYTES_MAX: Final = BUFFERED_BODY_BYTES_MAX + 64 * 1024  # smaller frames do not wait behind whole chunks


class _Ask(msgspec.Struct, frozen=True, array_like=True):
    number: int
    kind: str


class _Answer(msgspec.Struct, frozen=True, array_like=True):
    number: int
    code: str | None = None
    detail: str = ""


class BulkClient:
    """Sends requests on one connection. With ``immediate``, the peer responds without delay, so the response time
    measures the network latency, and timeouts grow with it."""

    def __init__(self, peer: str, connection: PacedConnection, *, immediate: bool = False) -> None:
        self._peer = peer
        self.connection = connection
        self._answers = PendingAnswers[bytes]()
        self._now = asyncio.get_running_loop().time
        self._latency = Lateness(self._now) if immediate else None
        self._timed: tuple[int, float] | None = None  # (number, start time) of the request being timed
        connection.on_frame = self._frame

    async def request(self, kind: str, parts: list[Part], *, timeout_s: float) -> bytes:
        """Send a request and return the response. ``timeout_s`` excludes the time during which the request, a response
        that may belong to it, or frames ahead of either are being transferred."""
        connection, (number, answer) = self.connection, self._answers.expect()
        if self._latency is not None:
            timeout_s, self._timed = self._latency.allow(timeout_s), self._timed or (number, self._now())
        frame = _enqueue(connection, _Ask(number, kind), parts)
        try:
            async with stall_timeout(timeout_s, lambda: max(connection.advanced_s(frame), connection.received_s)):
                return await answer
        except TimeoutError:
            raise errors.Unavailable(
                f"member {self._peer} did not respond to a {kind} request within {timeout_s:g} s"
            ) from None
        finally:
            connection.withdraw(frame)
            self._answers.forget(number)

    def close(self) -> None:
        self._answers.fail(errors.Unavailable, f"the connection to member {self._peer} was lost")

    def _frame(self, connection: Connection, raw: memoryview) -> None:
        try:
            answer, payload = _split(raw, _Answer)
        except (*UNDECODABLE, ValueError):
            log.warning("closed the bulk connection to %s: invalid response", self._peer)
            connection.abort()
            return
        if self._latency is not None and self._timed is not None and answer.number >= self._timed[0]:
            self._latency.note(self._now() - self._timed[1])  # even if the request has timed out
            self._timed = None
        error = None if answer.code is None else errors.BY_CODE.get(answer.code, errors.RaftfsError)(answer.detail)
        self._answers.resolve(answer.number, bytes(payload) if error is None else error)


class BulkServer:
    """Dispatches the requests of all incoming connections to their handlers."""

    def __init__(self) -> None:
        self.handlers: dict[str, Handler] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._busy: dict[Connection, int] = {}

    def frame(self, connection: PacedConnection, peer: str, raw: memoryview) -> None:
        """Handle a request in the background. A frame that is not a request closes the connection."""
        try:
            ask, payload = _split(raw, _Ask)
        except (*UNDECODABLE, ValueError):
            log.warning("closed the bulk connection from %s: invalid request", peer)
            connection.abort()
            return
        self._busy[connection] = self._busy.get(connection, 0) + 1
        if self._busy[connection] == _AT_ONCE_MAX:
            connection.pause_reading()
        task = asyncio.create_task(self._answer(connection, peer, ask, payload))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _answer(self, connection: PacedConnection, peer: str, ask: _Ask, payload: memoryview) -> None:
        try:
            handler = self.handlers.get(ask.kind)
            if handler is None:
                raise errors.InvalidRequest(f"this node does not support requests of kind {ask.kind!r}")
            answer, body = _Answer(ask.number), await handler(peer, payload)
        except errors.RaftfsError as error:
            answer, body = _Answer(ask.number, error.code, error.detail), b""
        except Exception:
            log.exception("a request of kind %s from %s failed", ask.kind, peer)
            answer, body = _Answer(ask.number, errors.RaftfsError.code, "internal error, see that node's log"), b""
        finally:
            self._done(connection)
        _enqueue(connection, answer, [body])

    def _done(self, connection: Connection) -> None:
        left = self._busy.pop(connection) - 1
        if left:
            self._busy[connection] = left
        if left == _AT_ONCE_MAX - 1:
            connection.resume_reading()


def _enqueue(connection: PacedConnection, header: _Ask | _Answer, payload: list[Part]) -> QueuedFrame:
    packed = msgspec.msgpack.encode(header)
    lane = int(sum(map(len, payload)) > _SMALL_BYTES_MAX)
    return connection.enqueue([_HEADER.pack(len(packed)), packed, *payload], lane)


def _split(raw: memoryview, header: type[Header]) -> tuple[Header, memoryview]:
    """Return the header and the payload. Raises ValueError or UNDECODABLE if the header is invalid."""
    if len(raw) < _HEADER.size:
        raise ValueError("no header")
    (length,) = _HEADER.unpack_from(raw)
    end = _HEADER.size + length
    if len(raw) < end:
        raise ValueError("short header")
    return msgspec.msgpack.decode(raw[_HEADER.size : end], type=header), raw[end:]
