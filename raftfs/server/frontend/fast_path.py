"""The fast path of a frontend (see ``raftfs.common.http.fast_path``): sends one frame and relays the response
unchanged.

If the node rejects the request, fails or is slow, the slow path takes over the attempt in flight.
"""

import asyncio
from collections.abc import Awaitable
from functools import lru_cache, partial
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.http import header_names
from raftfs.common.http.fast_path import Continuation, FastPathCall, return_or_raise
from raftfs.common.http.host_names import AllowedHosts
from raftfs.common.http.interned_headers import InternedHeaders
from raftfs.common.http.rate_limits import AddressRateLimiter
from raftfs.common.http.request import ClientInfo, parse_hop_count
from raftfs.common.http.slow_call_timer import SlowCallTimer
from raftfs.common.net.frames import resolve_future
from raftfs.common.net.tokens import make_key
from raftfs.common.protocol.headers import IN_PLACE, LOOKUP
from raftfs.common.protocol.multiplexing_protocol import encode_headers
from raftfs.errors import TooManyRequests
from raftfs.server.frontend.forward import Forwarder
from raftfs.server.frontend.upstream import next_hop_headers
from raftfs.server.frontend.write_forwarding import PendingFastPathAttempt
lazy from raftfs.common.http import Response
lazy from raftfs.common.outgoing.multiplexing import MultiplexedConnection
lazy from raftfs.common.protocol.multiplexing_protocol import FramedResponse

_FORWARDED_PREFIXES: Final = tuple(
    name.lower()
    for name in (
        "Authorization",
        "Content-Type",
        "If-",
        "Range",
        LOOKUP,
        header_names.AUTH,
        header_names.IDEMPOTENCY_KEY,
        header_names.META_PREFIX,
        IN_PLACE,
    )
)
_HEADER_CACHE_SIZE: Final = 1024


@lru_cache(_HEADER_CACHE_SIZE)
def _encode_headers_for_node(sent: InternedHeaders, address: str, timeout_s: float, requires_auth: bool) -> msgspec.Raw:
    """Return the headers to send to a node for a request that came directly from the client at ``address``. No client
    header outside ``_FORWARDED_PREFIXES`` affects a node's response to a fast-path request."""
    hop = next_hop_headers(ClientInfo(address), 0, timeout_s=timeout_s, requires_auth=requires_auth)
    forwarded = [(str(name), value) for name, value in sent.items() if name.lower().startswith(_FORWARDED_PREFIXES)]
    return encode_headers([*hop.items(), *forwarded])


class FrontendFastPath:
    """Forwards fast-path requests to nodes with an established multiplexed connection."""

    def __init__(self, forwarder: Forwarder, rate_limiter: AddressRateLimiter, hosts: AllowedHosts | None) -> None:
        self.forwarder, self._rate_limiter, self._hosts = forwarder, rate_limiter, hosts
        self.slow_call_timer = SlowCallTimer(forwarder.directory.adaptive_timeout)
        self._is_eligible = lru_cache(_HEADER_CACHE_SIZE)(self._is_direct_to_known_host)

    def _is_direct_to_known_host(self, headers: InternedHeaders) -> bool:
        """Return True if the request comes directly from a client and names a known host."""
        return not parse_hop_count(headers) and (
            self._hosts is None or self._hosts.accepts_without_dns(headers.get("Host", ""))
        )

    def take(self, call: FastPathCall) -> Continuation | None:
        request, forwarder = call.request, self.forwarder
        if request.client.certificate is not None or not self._is_eligible(request.headers):
            return None
        if request.framed_write is not None or request.query_contains("forward=never"):  # the slow path redirects it
            return None
        if request.body.read_bytes > limits.INLINE_BYTES_MAX:  # it may not fit into a frame
            return None
        directory = forwarder.directory
        node = directory.known_leader() if request.write else directory.pick_read_node(set(), prefer_leader=True)
        connection = None if node is None else forwarder.upstream.fast_path_connection(node)
        if node is None or connection is None:
            return None
        try:
            self._rate_limiter.count(request.client.address)
        except TooManyRequests as error:
            asyncio.get_running_loop().call_soon(call.fall_back_to_slow_path)
            return partial(return_or_raise, error)
        return _FastPathAttempt(self, call, connection).resume_on_slow_path

    def on_attempt_done(self, attempt: _FastPathAttempt) -> None:
        """Release the timer of an attempt that has completed, failed or been abandoned."""
        self.slow_call_timer.discard(attempt.call)
        if not attempt.call.request.write:
            self.forwarder.directory.add_reads_in_flight(attempt.connection.node, -1)


class _FastPathAttempt:
    """The first attempt at a request, sent on the fast path."""

    __slots__ = ("_fast_path", "_request_id", "_result", "call", "connection", "sent_s")

    def __init__(self, fast_path: FrontendFastPath, call: FastPathCall, connection: MultiplexedConnection) -> None:
        self._fast_path, self.call, self.connection = fast_path, call, connection
        self._result: FramedResponse | Exception | None = None
        request, forwarder = call.request, fast_path.forwarder
        self.sent_s = request.clock()
        data = request.body.bytes_or_stream()
        assert isinstance(data, bytes), "fast-path requests have complete bodies"
        if request.write and header_names.IDEMPOTENCY_KEY not in request.headers:
            request.spare_key = make_key()
        assert isinstance(request.headers, InternedHeaders), "fast-path requests have interned headers"
        headers = _encode_headers_for_node(
            request.headers, request.client.address, request.timeout_s, forwarder.requires_auth
        )
        number = connection.start_request(
            request.method, request.target, headers, data, self._on_response, key=request.spare_key or ""
        )
        assert number is not None, "fast-path requests are small and ASCII-only"
        self._request_id = number
        if not request.write:
            forwarder.directory.add_reads_in_flight(connection.node, 1)
            forwarder.directory.refresh_leader_in_background(self.sent_s)
        fast_path.slow_call_timer.add(call, self.sent_s)

    def __repr__(self) -> str:
        return f"<_FastPathAttempt {self.call!r} at {self.connection.node}>"

    def _on_response(self, result: FramedResponse | Exception) -> None:
        self._result = result
        self._fast_path.on_attempt_done(self)
        if isinstance(result, Exception) or not result.is_raw:
            self.call.fall_back_to_slow_path()
        else:
            self._fast_path.forwarder.directory.note_success(self.connection.node, self.sent_s)
            self.call.relay_raw_response(result.status, result.body)

    def _on_response_after_fallback(self, future: asyncio.Future[FramedResponse]) -> None:
        self._fast_path.on_attempt_done(self)
        if not future.cancelled() and future.exception() is None:
            self._fast_path.forwarder.directory.note_success(self.connection.node, self.sent_s)

    def resume_on_slow_path(self) -> Awaitable[Response]:
        request, forwarder = self.call.request, self._fast_path.forwarder
        if self._result is None:
            future = self.connection.response_future(self._request_id, self.sent_s)
            future.add_done_callback(self._on_response_after_fallback)
        else:
            future = asyncio.get_running_loop().create_future()
            resolve_future(future, self._result)
        pending = PendingFastPathAttempt(self.connection.node, future, self.sent_s)
        return (forwarder.write if request.write else forwarder.read)(request, pending=pending)
