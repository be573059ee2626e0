"""A transport that sends small requests over multiplexed connections (``raftfs.common.outgoing.multiplexing``).

A full HTTP client would use most of the CPU time of a small request. Retries, deadlines and errors are inherited from
``transport``. A request falls back to HTTP if no multiplexed connection is established, or if the request or its
response does not fit into a frame.
"""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, TypeVar
from weakref import WeakSet

import aiohttp
import msgspec
from yarl import URL

from raftfs import limits
from raftfs.client.http.body import BytesBody
from raftfs.client.http.bucket_stamps import record_stamp
from raftfs.client.http.pending_request import PendingRequest, ResponseCallback
from raftfs.client.http.pending_write import PendingWrite
from raftfs.client.http.request import Request
from raftfs.client.http.retry import UNAVAILABLE_REASON, AttemptFailure, CallDeadline
from raftfs.client.http.routing.first_contact import FirstContact
from raftfs.client.http.send_watchdog import BodySender
from raftfs.client.http.transport import (
    Transport,
    classify_connection_error,
    classify_error_response,
    orphaned_connections,
)
from raftfs.client.options import DefaultDeadline
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.sockets import SupportsSetsockopt, end_when_unacked
from raftfs.common.outgoing.liveness import PROBE_TARGET
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool, ResponseDeadline
from raftfs.common.outgoing.sessions import NodeResponse
from raftfs.common.protocol.multiplexing_protocol import encode_headers
from raftfs.common.protocol.write_frames import FramedWrite, without_framed_headers
from raftfs.errors import Forbidden, NotFound, RaftfsError, Unauthorized

T = TypeVar("T")
_INNER_RANGE: Final = re.compile(r"bytes=([1-9][0-9]*)-([0-9]+)")
_MULTIPLEXED_ROUTES: Final = ("/v1/files/", "/v1/dirs/", "/v1/compose")


class MultiplexedTransport(Transport):
    """The transport of gateways and mounts, which multiplexes requests to endpoints and members alike."""

    _leader_reads = True

    def _reset_loop_state(self) -> None:
        super()._reset_loop_state()
        self._pool = MultiplexedPool(partial(_adopt_socket, self._sockets))
        self._cached_read_headers: tuple[list[tuple[str, str]], msgspec.Raw] | None = None  # as lines, and encoded
        self._cached_write_headers: msgspec.Raw | None = None

    def _orphan_connections(self) -> None:
        if self._sessions and not self._has_loop_closed():
            orphaned_connections.append(self._pool)
        super()._orphan_connections()

    def start_read(
        self, method: str, target: str, byte_range: str | None, on_response: ResponseCallback
    ) -> PendingRequest | None:
        """Send a GET or HEAD to the leader immediately, for use as ``Request.pending``. Return None if that
        would require waiting or a multiplexed connection cannot be used. Call it only on the client's event loop."""
        if (connection := self._leader_connection()) is None:
            return None
        if self._cached_read_headers is None or self._has_changing_token:
            lines = self._default_headers(connection.node, mutation=False)
            self._cached_read_headers = lines, encode_headers(lines)
        lines, headers = self._cached_read_headers
        if byte_range is not None:
            if _exceeds_frame(byte_range):
                return None
            headers = encode_headers([*lines, ("Range", byte_range)])
        return PendingRequest(connection, method, target, headers, on_response)

    def start_write(self, write: FramedWrite, data: bytes | None, on_response: ResponseCallback) -> PendingWrite | None:
        """Like ``start_read``, for a PUT of ``data`` or, if that is None, a DELETE."""
        connection = self._leader_connection()
        if connection is None or not connection.supports_writes:
            return None
        if self._cached_write_headers is None or self._has_changing_token:
            self._cached_write_headers = encode_headers(self._default_headers(connection.node, mutation=True))
        pending = PendingWrite(connection, write, data, self._cached_write_headers, on_response)
        return pending if pending.is_sent else None

    def can_start_write(self, size: int) -> bool:
        connection = self._leader_connection()
        return connection is not None and connection.supports_writes and connection.can_send_body(size)

    def _leader_connection(self) -> MultiplexedConnection | None:
        leader = self._router.cached_leader_url
        if leader is None or (self._session_token is not None and in_the_clear(leader)):
            return None
        connection = self._pool.get(leader, self._tls_context(leader))
        return connection if connection is not None and connection.supports_raw else None

    @property
    def _has_changing_token(self) -> bool:
        """True if the token may change between requests: it is a session, or is read from a file."""
        return self._session_token is not None or (
            self.options.token is not None and self.options.token.startswith("@")
        )

    def _default_headers(self, url: str, *, mutation: bool) -> list[tuple[str, str]]:
        """Return the headers that all requests with the full default deadline share."""
        deadline_s, now_s = self.options.deadline_s, asyncio.get_running_loop().time()
        deadline = CallDeadline(total_s=deadline_s, idle_s=deadline_s, now_s=now_s)
        headers = self._build_headers(Request("", "", mutation=mutation))
        headers.pop("Idempotency-Key", None)
        headers["Raftfs-Timeout"] = self._timeout_header_value(deadline, mutation=mutation)
        return [*self._with_session(headers, url).items()]

    def _may_multiplex(self, request: Request, *, direct: bool) -> bool:
        return True

    async def _attempt(
        self, request: Request, headers: Mapping[str, str], endpoint: str, deadline: CallDeadline,
        consume: Callable[[NodeResponse], Awaitable[T]], *, direct: bool = False,
    ) -> T:  # fmt: skip
        pending = None if request.pending is None or request.pending.is_claimed else request.pending
        connection, data = None, _multiplexable_body(request) if self._may_multiplex(request, direct=direct) else None
        if data is not None:
            self.get_session()  # raises RuntimeError if the client is closed; drops another event loop's connections
            connection = self._pool.get(endpoint, self._tls_context(endpoint))
        if data is None:
            return await super()._attempt(request, headers, endpoint, deadline, consume, direct=direct)
        if connection is None and pending is None:
            try:
                result = await super()._attempt(request, headers, endpoint, deadline, consume, direct=direct)
            except AttemptFailure as failure:
                if isinstance(failure.error, Unauthorized | Forbidden | NotFound):  # the usual responses to a probe
                    self._start_multiplexing(endpoint)
                raise
            self._start_multiplexing(endpoint)
            return result
        limiter = self._limiter_for(request, long_body=False)
        response = None
        if pending is None:  # a request that was already sent must not fail as if it had not been
            await limiter.acquire(deadline)
            if connection is not None and connection.connection.closed:  # it was lost during the wait
                connection = None
        write = _framed_write(request, connection) if direct else None
        sent = dict(headers) if write is None else without_framed_headers(headers)
        # Without the key, the node finds most headers in its cache. A frontend would replace the key of a frame.
        key = sent.pop("Idempotency-Key", "") if direct and connection is not None and connection.supports_raw else ""
        if not request.is_transfer or request.timeout_s is not None:
            sent["Raftfs-Timeout"] = self._timeout_header_value(deadline, mutation=request.mutation)
        idle_s = self._idle_timeout_s(request, deadline, direct=direct)
        timeout = ResponseDeadline(min(asyncio.get_running_loop().time() + idle_s, deadline.end_s), deadline.end_s)
        try:
            with (
                self._extend_timeout_while_alive(request, endpoint, idle_s, deadline, timeout.extend),
                self._abandon_if_stalled(request, endpoint, idle_s, deadline, timeout.expire),
            ):
                if pending is not None:
                    response = await pending.wait(timeout)
                elif connection is not None:
                    target = request.path_with_query(direct=direct) if write is None else request.target
                    response = await connection.request(request.method, target, sent, data, None, timeout, key, write)
        except (aiohttp.ClientError, OSError) as error:
            raise classify_connection_error(error, None, endpoint, request.mutation) from error
        finally:
            if pending is None:
                limiter.release()
        if response is None:
            return await super()._attempt(request, headers, endpoint, deadline, consume, direct=direct)
        record_stamp(response.headers)
        try:
            result = await self._handle_response(request, response, endpoint, consume, direct=direct)
        except RaftfsError as error:
            raise classify_error_response(error, request, None) from None
        if request.body is not None:
            request.body.on_progress(len(data))
        return result

    async def _send_http(
        self, endpoint: str, method: str, url: URL, headers: Mapping[str, str], data: bytes | BodySender | None
    ) -> NodeResponse:
        sent_s = asyncio.get_running_loop().time()
        response = await super()._send_http(endpoint, method, url, headers, data)
        self._pool.record_http_transfer(endpoint, response, sent_s)
        record_stamp(response.headers)
        return response

    def _start_multiplexing(self, endpoint: str) -> None:
        # An endpoint with a path is a proxy, whose root may belong to another server.
        if not self._closed and URL(endpoint).path == "/":
            self._pool.connect_in_background(endpoint, self._tls_context(endpoint))

    async def _probe_liveness(self, endpoint: str) -> NodeResponse:
        connection = self._pool.get(endpoint, self._tls_context(endpoint))
        response = None if connection is None else await connection.request("GET", PROBE_TARGET, {}, b"")
        return response or await super()._probe_liveness(endpoint)

    async def _close_connections(self) -> None:
        await super()._close_connections()
        await self._pool.close()


class LibraryTransport(MultiplexedTransport):
    """The transport of the client library. It multiplexes only small requests that go directly to a member, so a client
    that sends few requests, or reaches the cluster through a proxy, uses plain HTTP."""

    _leader_reads = False
    _expects_long_file = False  # the last file that was read over HTTP would not have fitted into a frame

    def _track_first_contact(self, request: Request, now_s: float) -> FirstContact | None:
        has_call_timeout = request.timeout_s is not None or UNAVAILABLE_REASON.get() is not None
        if has_call_timeout or not isinstance(self.options.deadline_s, DefaultDeadline):
            return None
        return FirstContact(self.options.endpoints, now_s)

    def _may_multiplex(self, request: Request, *, direct: bool) -> bool:
        if request.method == "GET":  # a file that does not fit costs a second request
            return direct and not self._expects_long_file
        return direct and not request.may_write_chunks

    async def _send_http(
        self, endpoint: str, method: str, url: URL, headers: Mapping[str, str], data: bytes | BodySender | None
    ) -> NodeResponse:
        response = await super()._send_http(endpoint, method, url, headers, data)
        if method == "GET" and url.raw_path.startswith("/v1/files/"):
            self._expects_long_file = (response.content_length or 0) > limits.FRAMED_BODY_BYTES_MIN
        return response


def _adopt_socket(sockets: WeakSet[socket.socket], connected: SupportsSetsockopt) -> None:
    end_when_unacked(connected, limits.CLIENT_UNACKED_S)
    # asyncio hands out a wrapper that cannot close the socket. uvloop closes its sockets together with the loop.
    if (sock := getattr(connected, "_sock", None)) is not None:
        sockets.add(sock)


def _framed_write(request: Request, connection: MultiplexedConnection | None) -> FramedWrite | None:
    """Return the request's structured form, if the node understands it and it has all of the request's parameters."""
    write = request.write
    if write is None or connection is None or not connection.supports_writes:
        return None
    return write if write.query() == request.query else None


def _exceeds_frame(byte_range: str) -> bool:
    """Return True if a Range header asks for more than any frame holds. A range from the start does not count, because
    downloaders request it before they know whether the file is small."""
    match = _INNER_RANGE.fullmatch(byte_range)
    return match is not None and int(match[2]) - int(match[1]) >= limits.FRAMED_BODY_BYTES_MAX


def _multiplexable_body(request: Request) -> bytes | None:
    """Return the request's body, or None if the request cannot use a multiplexed connection."""
    body = request.body
    if request.upload is not None or not request.target.startswith(_MULTIPLEXED_ROUTES):
        return None
    if body is None:
        return None if _exceeds_frame(request.headers.get("Range", "")) else b""
    return body.data if isinstance(body, BytesBody) and len(body.data) <= limits.FRAMED_BODY_BYTES_MAX else None
