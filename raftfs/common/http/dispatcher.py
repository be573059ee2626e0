"""The slow path of a request, for every kind of connection: routing, the application's handler, metrics and auditing.

An error before the first byte of the response becomes an RFC 9457 problem. After that, the only way to signal an
incomplete response is to close the connection.
"""

import asyncio
import logging
import re
import sys
import time
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import closing
from functools import lru_cache
from typing import Final, Protocol

from raftfs.common.http import header_names
from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.body_collector import CollectionBudget
from raftfs.common.http.cross_origin import OriginPolicy, is_cross_origin, route_cross_origin, share_with_origin
from raftfs.common.http.error_disclosure import redact_error
from raftfs.common.http.interned_headers import InternedHeaders
from raftfs.common.http.monitoring import audit
from raftfs.common.http.monitoring.metrics import HttpMetrics
from raftfs.common.http.proxies import NO_PROXIES, ReverseProxies
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response, problem_response
from raftfs.common.net.file_parts import LocalPart, SocketPart
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.common.net.spool import Spool
from raftfs.common.paths import ROOT, normalize
from raftfs.common.protocol.headers import GRANTS_DIGEST, LONG_BODY, TRANSFERRING
from raftfs.common.protocol.misses import miss_of
from raftfs.common.protocol.routes import ROUTES
from raftfs.common.thread_pool import to_thread
from raftfs.errors import DeadlineExceeded, IncompleteBody, MethodNotAllowed, RaftfsError, Unavailable
from raftfs.limits import (
    FAILOVER_S,
    FRAMED_BODY_BYTES_MAX,
    FRAMED_BODY_BYTES_MIN,
    PATH_BYTES_MAX,
    PLAIN_HEAD_BYTES_MAX,
    RESPONSE_IDLE_S_MAX,
    WRITE_SLICE_BYTES,
)

log = logging.getLogger(__name__)

FRAMED_BODIES_BYTES_MAX: Final = 32 * 1024 * 1024  # all framed content above FRAMED_BODY_BYTES_MIN in memory

_SIMPLE_FILE_TARGET: Final = re.compile(r"/v1/files/[!-~]+")
_FAST_PATH_HEADERS: Final = frozenset(
    {
        *("host", "user-agent", "accept", "accept-encoding", "connection", "content-length"),  # ignored here
        *("authorization", "content-type", "idempotency-key", "if-match", "raftfs-timeout"),
        *("raftfs-forwarded", "raftfs-client", "raftfs-auth"),
    }
)
_FAST_PATH_PUT_HEADERS: Final = _FAST_PATH_HEADERS | {"if-none-match", "raftfs-in-place"}  # and metadata
_FAST_PATH_READ_HEADERS: Final = _FAST_PATH_HEADERS | {
    *("range", "if-range", "if-none-match", "if-modified-since", "if-unmodified-since", "raftfs-lookup")
}
_REVISION_QUERY: Final = re.compile(r"revision=[0-9]{1,15}(&consistency=bounded)?")
_FAST_PATH_QUERIES: Final = {  # by method, as the client library spells them
    "GET": (),
    "HEAD": (),
    "PUT": ("parents=true", "forward=never", "parents=true&forward=never"),
    "DELETE": ("forward=never",),
}
_META_PREFIX: Final = header_names.META_PREFIX.lower()


class HttpApp(Protocol):
    """The application behind an HTTP server. ``deadline_s`` is the default timeout of a request."""

    metrics: HttpMetrics
    deadline_s: float
    has_audit_log: bool

    async def respond(self, request: Request) -> Response:
        """Handle a routed request. May raise any RaftfsError; any other exception is a bug and becomes a 500."""


class ResponseWriter(Protocol):
    """Sends one response to a client. If the writer cannot stream, a long streaming response is replaced by status 0,
    which tells the sender to retry over HTTP."""

    @property
    def can_stream(self) -> bool: ...

    async def send(self, response: Response, first: bytes) -> int:
        """Send the head, the ``first`` piece and the rest of the body. Return the number of bytes sent. Raises
        ConnectionError if the client has disconnected."""

    def abort(self) -> None:
        """Close the connection immediately."""


class RequestDispatcher:
    """Routes, handles, counts and audits the requests of one server."""

    def __init__(self, app: HttpApp, proxies: ReverseProxies = NO_PROXIES) -> None:
        self._app, self._proxies = app, proxies
        self._origin_policy = app if isinstance(app, OriginPolicy) else None
        self.admission: AdmissionController | None = None  # set by the server
        self._endless_tasks: weakref.WeakSet[asyncio.Task[object]] = weakref.WeakSet()
        self.collection_budget = CollectionBudget()
        self.response_memory = WeightedSemaphore(FRAMED_BODIES_BYTES_MAX)

    def cancel_endless_responses(self) -> None:
        """Cancel the responses that never end by themselves, such as watch streams."""
        for task in list(self._endless_tasks):
            task.cancel()

    async def dispatch(self, request: Request, writer: ResponseWriter, rejection: RaftfsError | None = None) -> None:
        """Handle a request and send its response, or send ``rejection`` if given. Raises ConnectionError."""
        if request.resume is None:  # otherwise the fast path has already counted it
            self.record_request_start()
        status, sent = 499, 0  # 499: the client disconnected before the response
        try:
            response, first = await self._respond(request, writer, rejection)
            if request.route in ("uploads", "upload"):
                response.headers.update(header_names.TUS_HEADERS)
            if request.route == "readyz" and self.admission is not None and self.admission.are_uploads_queued:
                response.headers[TRANSFERRING] = "true"  # a retry would lose its place in the queue
            if request.grants_digest:
                response.headers[GRANTS_DIGEST] = request.grants_digest
            if request.client.folder:
                _prefix_location_headers(request.client.folder, response)
            if request.allowed_origin:
                share_with_origin(response, request.allowed_origin)
            self.audit(request, response)
            if isinstance(response.body, bytes):
                status = response.status
                if len(response.body) > WRITE_SLICE_BYTES and writer.can_stream and not request.is_head:
                    response.headers["Content-Length"] = str(len(response.body))
                    response.body = _stream_from_memory(response.body)
                    first = request.resume = None  # both may refer to the body
            if self.admission is not None and not isinstance(response.body, bytes):
                self.admission.on_streamed_response(request, response)
            sent = await self._send(request, writer, response, first)
            status = response.status
        finally:
            self.response_memory.release(request.reserved_bytes)
            self.finish_and_record_request(request, status, sent)

    def try_route_for_fast_path(self, request: Request) -> bool:
        """Route a request for the fast path. Return False if it is not eligible. Raises InvalidRequest."""
        if not is_fast_path_eligible(request):
            return False
        request.route_for_fast_path()
        return normalize(request.path) == request.path != ROOT

    def record_request_start(self) -> None:
        self._app.metrics.in_flight += 1

    def try_reserve_memory(self, request: Request, size: int) -> bool:
        """Return True if a response body of ``size`` bytes may be read into memory and sent in one piece. The memory
        stays reserved until the response has been sent."""
        if size <= max(FRAMED_BODY_BYTES_MIN, request.reserved_bytes):
            return True
        if size > (request.frame_bytes_max or FRAMED_BODY_BYTES_MAX) or not self.response_memory.try_acquire(size):
            return False
        request.reserved_bytes += size
        return True

    @property
    def has_audit_log(self) -> bool:
        return self._app.has_audit_log

    def audit(self, request: Request, response: Response) -> None:
        if self._app.has_audit_log:
            audit.log_request(request, response)

    def finish_and_record_request(self, request: Request, status: int, sent_bytes: int) -> None:
        """Release a finished request's body and record its metrics. Status 0 (retry over HTTP) is not counted."""
        request.body.release()
        request.release_connection_share()
        if request.ticket is not None:
            request.ticket.release(is_completed=0 < status < 499)
        metrics = self._app.metrics
        metrics.in_flight -= 1
        seconds, sizes = time.perf_counter() - request.arrived_s, (request.body.read_bytes, sent_bytes)
        if status:
            metrics.observe(request.route, request.method, status, seconds, *sizes)
        if status and metrics.traffic is not None and not request.relayed:
            metrics.traffic.count(request.route, request.write, seconds, *sizes)

    async def _respond(
        self, request: Request, writer: ResponseWriter, rejection: RaftfsError | None
    ) -> tuple[Response, bytes | None]:
        """Handle a request. Return the response and the first piece of its body, or None if that has not been read."""
        try:
            if rejection is not None:
                raise rejection
            if is_cross_origin(request, self._proxies):  # never from the fast path
                preflight = await route_cross_origin(request, self._proxies, self._origin_policy)
                if preflight is not None:
                    return preflight, b""
            elif request.resume is None:
                request.route_and_validate(self._proxies)
            endless = ROUTES[request.route].endless
            if endless and not writer.can_stream:
                return Response(status=0), b""
            if endless and (task := asyncio.current_task()) is not None:
                self._endless_tasks.add(task)
            response = await (self._app.respond(request) if request.resume is None else request.resume())
            if isinstance(response.body, bytes):
                return response, response.body
            if not (writer.can_stream or self.try_reserve_memory(request, _body_size(response))):
                await response.body.aclose()
                return retry_over_http(request, _body_size(response)), b""
            return response, await _read_first_piece_by_deadline(request, response, whole=not writer.can_stream)
        except RaftfsError as error:
            response = error_response(request, error)
        except ConnectionError:
            raise
        except Exception:
            log.exception("internal error while handling %s %s", request.method, request.route)
            response = problem_response(
                RaftfsError("internal server error; see the server log for details"), write=request.write
            )
        assert isinstance(response.body, bytes)
        return response, response.body

    async def _send(self, request: Request, writer: ResponseWriter, response: Response, first: bytes | None) -> int:
        try:
            return await writer.send(response, await _read_first_piece(response) if first is None else first)
        except ConnectionError:
            raise
        except Exception as error:
            if not isinstance(error, RaftfsError):
                log.exception("internal error while handling %s %s", request.method, request.route)
            writer.abort()
            raise ConnectionResetError(f"response aborted: {error}") from error
        finally:
            if not isinstance(response.body, bytes):
                await response.body.aclose()


def is_fast_path_eligible(request: Request) -> bool:
    """Return True for a file request with a short path, a complete body, and only common parameters and headers."""
    headers = request.headers
    if request.method not in _FAST_PATH_QUERIES or not isinstance(headers, InternedHeaders):
        return False
    size_max = FRAMED_BODY_BYTES_MAX if request.method == "PUT" else 0
    if request.body.size is None or request.body.size > size_max or not request.body.is_complete:
        return False
    if request.framed_write is not None:
        return _are_framed_write_headers(headers, request.method)
    if not _are_fast_path_headers(headers, request.method):
        return False
    target, has_query, query = request.target.partition("?")
    is_pinned_read = (
        has_query and not request.write and _REVISION_QUERY.fullmatch(query) and not request.may_name_own_revision
    )
    if has_query and not is_pinned_read and query not in _FAST_PATH_QUERIES[request.method]:
        return False
    return len(target) <= PATH_BYTES_MAX and _SIMPLE_FILE_TARGET.fullmatch(target) is not None


@lru_cache(1024)
def _are_fast_path_headers(headers: InternedHeaders, method: str) -> bool:
    """Return True if every header is allowed on the fast path, none is repeated, and they fit into a frame."""
    names = set(map(str.lower, headers))
    if method == "PUT":
        are_allowed = all(name.startswith(_META_PREFIX) for name in names - _FAST_PATH_PUT_HEADERS)
    else:
        are_allowed = names <= (_FAST_PATH_HEADERS if method == "DELETE" else _FAST_PATH_READ_HEADERS)
    size = sum(map(len, names)) + sum(map(len, headers.values()))
    return are_allowed and len(names) == len(headers) and size <= PLAIN_HEAD_BYTES_MAX


@lru_cache(1024)
def _are_framed_write_headers(headers: InternedHeaders, method: str) -> bool:
    """Like ``_are_fast_path_headers``, but no header may compete with the ``FramedWrite``."""
    names = [name.lower() for name in headers]
    competes = any(name == "content-type" or name.startswith(_META_PREFIX) for name in names)
    return not competes and _are_fast_path_headers(headers, method)


async def _stream_from_memory(data: bytes) -> AsyncGenerator[bytes]:
    """Yield a long body in slices, and move it to the disk if its client is slow."""
    with closing(Spool()) as spool:
        spool.append(data)
        del data
        async for piece in spool.iter_slices():
            with spool.pace:
                yield piece
            spool.pace.record(len(piece))


def retry_over_http(request: Request, size: int) -> Response:
    """Return the response to a framed request for ``size`` bytes that its frame cannot hold."""
    if request.route == "files" and size > FRAMED_BODY_BYTES_MAX:
        return Response(status=0, headers={LONG_BODY: "true"})
    return Response(status=0)


def _body_size(response: Response) -> int:
    return int(response.headers.get("Content-Length", sys.maxsize))


async def _read_first_piece(response: Response, *, whole: bool = False) -> bytes:
    """Return the first piece of a response's body, or all of it if it is short or ``whole`` is set."""
    if isinstance(response.body, bytes):
        return response.body
    if not whole and _body_size(response) > FRAMED_BODY_BYTES_MIN:
        return await piece_to_bytes(await anext(response.body, b""))
    response.body = b"".join([await piece_to_bytes(piece) async for piece in response.body])
    return response.body


async def _read_first_piece_by_deadline(request: Request, response: Response, *, whole: bool) -> bytes:
    """Return the first piece of the body, which may come from a slow peer. Raises DeadlineExceeded on timeout."""
    try:
        async with asyncio.timeout(request.remaining_s()) as scope:
            return await _read_first_piece(response, whole=whole)
    except TimeoutError:
        if not scope.expired():
            raise
        raise DeadlineExceeded(
            f"the request timed out after {request.timeout_s:g} s, before the response started"
        ) from None


async def iter_response_slices(
    response: Response, first: bytes, slice_bytes: Callable[[], int]
) -> AsyncIterator[memoryview]:
    """Yield a streaming response's body in slices that even a slow client can receive before the timeout."""
    assert not isinstance(response.body, bytes)
    for part in split_into_slices(first, slice_bytes()):
        yield part
    async for piece in response.body:
        for part in split_into_slices(await piece_to_bytes(piece), slice_bytes()):
            yield part


async def piece_to_bytes(piece: bytes | LocalPart | SocketPart) -> bytes:
    """Read a piece of a body into memory. Raises Unavailable."""
    if isinstance(piece, bytes):
        return piece
    assert isinstance(piece, LocalPart), "bytes of other connections go only to a peer that takes sockets"
    try:
        return await to_thread(piece.read)
    except OSError as error:
        raise Unavailable(f"a chunk of the file is no longer readable: {error}", retry_after_s=FAILOVER_S) from error


def split_into_slices(piece: bytes, size: int = WRITE_SLICE_BYTES) -> Iterator[memoryview]:
    """Split a piece into slices that even a slow client can receive before the timeout."""
    view = memoryview(piece)
    return (view[at : at + size] for at in range(0, len(view), size))


def slow_client_error() -> Unavailable:
    return Unavailable(f"timed out sending the response: the client read no data for {RESPONSE_IDLE_S_MAX:g} s")


def _prefix_location_headers(prefix: str, response: Response) -> None:
    """Prepend a reverse proxy's path prefix to the URLs in a response's headers."""
    for name in ("Location", "Content-Location"):
        if (location := response.headers.get(name, "")).startswith("/"):
            response.headers[name] = prefix + location


def error_response(request: Request, error: RaftfsError) -> Response:
    error = redact_error(error, request.disclosure)
    headers = {"Allow": ", ".join(ROUTES[request.route].methods)} if isinstance(error, MethodNotAllowed) else None
    response = problem_response(error, write=request.write, headers=headers)
    response.closes_connection = isinstance(error, IncompleteBody)
    if (miss := miss_of(error)) is not None:
        response.headers.update(miss.headers())
    if request.is_head and response.status >= 500:
        response.headers[header_names.DETAIL] = header_names.quote_detail(error.detail)
    return response
