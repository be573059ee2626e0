"""The fast path through a server, for GET and PUT of a small file or range, and for HEAD and DELETE of any file.

On the slow path (``dispatcher``), each request gets its own task and passes every check. The fast path starts a request
as soon as it is received, and responds from a callback. It has no policy of its own: it calls the same functions, and
only takes requests for which none of them has to wait. If anything goes wrong, the request falls back to the slow path,
which resumes the attempt in progress.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Protocol, TypeAlias, cast

from raftfs.common.http.dispatcher import RequestDispatcher
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response
from raftfs.common.protocol.multiplexing_protocol import FramedEntry
from raftfs.errors import RaftfsError
from raftfs.limits import SLOW_S

FAST_PATH_VARIABLE: Final = "RAFTFS_LANE"
"""The environment variable that disables the fast path when set to ``off``."""

_WAIT_S_MAX: Final = 2 * SLOW_S
"""The longest wait on the fast path. Requests with a shorter timeout take the slow path, which enforces it exactly."""
Continuation: TypeAlias = Callable[[], Awaitable[Response]]
"""Completes a request on the slow path, from the point that the fast path has reached."""


class FastPathHandler(Protocol):
    """A server's implementation of the fast path."""

    def take(self, call: FastPathCall) -> Continuation | None:
        """Start handling a request, and return the function that resumes it if it falls back to the slow path. Complete
        ``call`` only after this method has returned. To decline the request, return None without side effects. Only a
        node may take a request with a ``framed_write``."""


class FastPathWriter(Protocol):
    """The connection on which a fast-path request arrived."""

    def write_response(self, status: int, data: bytes, on_sent: Callable[[], None] | None = None) -> None:
        """Send a complete, serialized HTTP response. Call ``on_sent`` once it no longer occupies memory."""

    def run_on_slow_path(self, request: Request) -> None:
        """Pass the request to the dispatcher."""


class FrameWriter(FastPathWriter, Protocol):
    """The connection of a request that ``accepts_entry`` or has a ``framed_write``."""

    def write_fields(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None: ...

    def write_entry(self, status: int, entry: FramedEntry, body: bytes, on_sent: Callable[[], None] | None) -> None: ...


class FastPathCall:
    """One request on the fast path. Only the first response or fallback has an effect."""

    __slots__ = ("_dispatcher", "_resume", "_writer", "request")

    def __init__(self, dispatcher: RequestDispatcher, writer: FastPathWriter, request: Request) -> None:
        self._dispatcher, self.request = dispatcher, request
        self._writer: FastPathWriter | None = writer
        self._resume: Continuation | None = None

    def __repr__(self) -> str:
        state = "finished" if self._writer is None else "open"
        return f"<FastPathCall {self.request.method} {self.request.route}, {state}>"

    @property
    def is_open(self) -> bool:
        """False once the request has its response, or has moved to the slow path."""
        return self._writer is not None

    def begin(self, fast_path: FastPathHandler) -> bool:
        """Offer the request to the fast path. Return False if it is declined."""
        try:
            if self._dispatcher.try_route_for_fast_path(self.request) and self.request.timeout_s > _WAIT_S_MAX:
                self._resume = fast_path.take(self)
        except RaftfsError:
            pass  # the slow path finds the same error, and rejects the request
        if self._resume is None:
            self.request.route = "none"
            return False
        self._dispatcher.record_request_start()
        return True

    def try_reserve_memory(self, size: int) -> bool:
        """Return True if the response may have a body of ``size`` bytes."""
        return self._writer is not None and self._dispatcher.try_reserve_memory(self.request, size)

    def respond(self, response: Response, data: bytes) -> None:
        """Audit and send a response. ``data`` is its serialized form, as returned by ``encode_response``."""
        if self._writer is not None:
            self._dispatcher.audit(self.request, response)
            self.relay_raw_response(response.status, data)

    def relay_raw_response(self, status: int, data: bytes) -> None:
        """Send a serialized HTTP response, without auditing it."""
        writer, self._writer = self._writer, None
        if writer is not None:
            self._dispatcher.finish_and_record_request(self.request, status, len(data) - data.index(b"\r\n\r\n") - 4)
            writer.write_response(status, data, self._memory_release())

    def respond_with_entry(self, status: int, entry: FramedEntry, body: bytes) -> None:
        """Send a successful response to a read that ``accepts_entry``. Such reads are never audited."""
        writer, self._writer = self._writer, None
        if writer is not None:
            self._dispatcher.finish_and_record_request(self.request, status, len(body))
            cast(FrameWriter, writer).write_entry(status, entry, body, self._memory_release())

    def respond_to_framed_write(self, status: int, headers: dict[str, str], body: bytes) -> None:
        """Audit and send the response to a request that ``accepts_entry`` or has a ``framed_write``."""
        writer, self._writer = self._writer, None
        if writer is None:
            return
        if self._dispatcher.has_audit_log:
            self._dispatcher.audit(self.request, Response(status=status, headers=headers))
        self._dispatcher.finish_and_record_request(self.request, status, len(body))
        cast(FrameWriter, writer).write_fields(status, [*headers.items()], body)

    def _memory_release(self) -> Callable[[], None] | None:
        size = self.request.reserved_bytes
        return partial(self._dispatcher.response_memory.release, size) if size else None

    def fall_back_to_slow_path(self, resume: Continuation | None = None) -> None:
        """Move the request to the slow path, which calls ``resume``, or else what ``FastPathHandler.take`` returned."""
        writer, self._writer = self._writer, None
        if writer is not None:
            self.request.resume = resume or self._resume
            writer.run_on_slow_path(self.request)


async def return_or_raise(result: Response | Exception) -> Response:
    """Return ``result``, or raise it if it is an exception. Hands a fast-path outcome to the slow path."""
    if isinstance(result, Exception):
        raise result
    return result
