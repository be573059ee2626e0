"""Sends a request with retries: rotates through the endpoints, enforces deadlines and classifies failures.

All attempts of a write carry the same idempotency key, so a retry returns the outcome of an earlier attempt instead of
repeating the write. Must never happen: a write is resent without a key, or a body is resumed from an offset that the
store has not confirmed.

A full HTTP client would use most of the CPU time of a small request, so an attempt travels in a frame if a multiplexed
connection is established, and both the request and its response fit.
"""

import asyncio
import contextlib
import os
import re
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Literal, Protocol, TypeAlias

import aiohttp
import msgspec

from raftfs import limits
from raftfs.client.http import responses
from raftfs.client.http.body import BytesBody
from raftfs.client.http.channel import Channel
from raftfs.client.http.connection_limit import ConnectionLimiter, NoFreeConnection
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.fencing import default_lease_claim
from raftfs.client.http.pending_request import PendingRequest, ResponseCallback
from raftfs.client.http.pending_write import PendingWrite
from raftfs.client.http.request import IS_EXACT_COPY, Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.retry import NOT_SENT, UNAVAILABLE_REASON, AttemptFailure, CallDeadline, RetryState
from raftfs.client.http.routing import first_contact
from raftfs.client.http.routing.cluster_load import is_timeout
from raftfs.client.http.routing.endpoints import (
    LEADER_REQUEST,
    DirectRouter,
    UrlKind,
    can_route_directly,
    check_endpoint_path,
    classify_endpoint_response,
)
from raftfs.client.http.routing.stall_watch import StallWatch
from raftfs.client.http.send_watchdog import BodySender, IdleWatchdog
from raftfs.client.http.session_keeper import SessionKeeper
from raftfs.client.http.socket_watch import SocketWatch
from raftfs.client.http.stamps import record_stamps
from raftfs.client.isolation import require_not_blocked
from raftfs.client.options import DefaultDeadline, check_duration
from raftfs.common.net.tls import explain, is_expiry, refused_by_server
from raftfs.common.net.tokens import make_key
from raftfs.common.outgoing.liveness import LivenessWatch, ProbeResult
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, ResponseDeadline
from raftfs.common.outgoing.retry_rule import (
    RETRIED_BY_CLIENTS,
    RETRIED_FOR_UPLOADS,
    RetryDecision,
    classify_no_response,
    classify_response,
    decide_retry,
)
from raftfs.common.outgoing.sessions import CONNECT_ERRORS, NodeResponse
from raftfs.common.outgoing.uploads import parse_upload_offset
from raftfs.common.protocol.headers import AUTH, AUTH_REQUIRED, EXACT_COPY, GRANTS_DIGEST
from raftfs.common.protocol.misses import parse_miss, with_miss
from raftfs.common.protocol.multiplexing_protocol import encode_headers
from raftfs.common.protocol.routes import ROUTES, Delivery
from raftfs.common.protocol.write_frames import DEFAULT_CONTENT_TYPE, FramedWrite, without_framed_headers
from raftfs.errors import (
    BadAnswer,
    ConfigError,
    DeadlineExceeded,
    Forbidden,
    NotFound,
    NotTrusted,
    Outcome,
    Overloaded,
    RaftfsError,
    TooManyRequests,
    Unauthorized,
    Unavailable,
    UnknownOutcome,
    set_filenames,
)

CLIENT_SHORTCUT_S_MAX: Final = 0.5  # time without progress before a client queries its endpoints for the new leader
CLIENT_SHORTCUT_IDLE_S: Final = 2.0  # the same for large bodies and transactions, which a busy disk may delay

type Consumer[T] = Callable[[NodeResponse], Awaitable[T]]
LimiterKind: TypeAlias = Literal["small", "upload", "download", "held", "locking", "renewal", "probe"]
_NOT_LEADER_STATUS: Final = 307  # a follower's response to a write that it may not forward
_ATTEMPT_FRACTION: Final = 2 / 3  # of a call's timeout, if there is another endpoint
_NO_WATCH: Final = contextlib.nullcontext()
# Servers reject a lease on the first two, and a caller who signs in has no permission for the lease yet.
_ROUTES_WITHOUT_LEASE = ("/v1/cluster/members", "/v1/cluster/leader", "/v1/session", "/v1/providers")
_INNER_RANGE: Final = re.compile(r"bytes=([1-9][0-9]*)-([0-9]+)")


class Observer(Protocol):
    """Sees a transport's calls and attempts, and may delay or fail them."""

    async def observe_call[T](
        self, request: Request, consume: Consumer[T], send: Callable[[Request, Consumer[T]], Awaitable[T]]
    ) -> T: ...

    async def before_attempt(self, request: Request, left_s: float) -> None: ...


@dataclass(slots=True)  # never modified, but a frozen one takes several times as long to create
class _Exchange[T]:
    """A request on its way to one server, and the consumer of the response."""

    request: Request
    headers: Mapping[str, str]  # without credentials, because a session may try several
    endpoint: str
    deadline: CallDeadline
    consume: Consumer[T]
    direct: bool = False  # to a member: the timeout is shorter, and it may not forward a write to the leader


class Transport:
    """Sends one caller's requests over a channel. It owns no socket, so a gateway can have one for each caller."""

    def __init__(
        self, channel: Channel, credentials: Credentials | SessionKeeper, observer: Observer | None = None
    ) -> None:
        self.channel = channel
        self.options = channel.options
        self.credentials = credentials
        self._observer = observer
        self._is_bulk = False
        self._frame_headers: dict[bool, tuple[Credentials, dict[str, str], msgspec.Raw]] = {}  # of reads and writes
        self.written_file_idle_s = limits.WRITTEN_FILE_IDLE_S  # how long such an upload outlives its process
        self._reset_limiters()

    def __repr__(self) -> str:
        return f"<Transport to {', '.join(self.options.endpoints)}>"

    def for_bulk_reads(self) -> Transport:
        """Return a transport that uses no frames, and reads from a follower if the leader is busy or far away."""
        transport = Transport(self.channel, self.credentials, self._observer)
        transport._is_bulk = True
        return transport

    @property
    def _router(self) -> DirectRouter:
        return self.channel.bulk_router if self._is_bulk else self.channel.router

    def open(self) -> None:
        """Bind to the running event loop. Raises RuntimeError after ``aclose``, or if another open loop is bound."""
        self.channel.get_session()
        if self._generation != self.channel.generation:
            self._reset_limiters()

    async def aclose(self) -> None:
        """Close the channel, for all transports that share it."""
        await self.channel.aclose(self._sign_out)

    async def _sign_out(self) -> None:
        if isinstance(self.credentials, SessionKeeper):
            await self.credentials.sign_out(self.fetch_without_session)

    def send[T](self, request: Request, consume: Consumer[T]) -> Coroutine[Any, Any, T]:
        """Send a request, retrying until an expected response arrives, and return the result of ``consume`` for it.

        Raises the server's error; Unavailable, DeadlineExceeded or UnknownOutcome at the deadline; BadAnswer; or the
        exception of the body's producer.
        """
        if self._observer is None:
            return self._send(request, consume)
        return self._observer.observe_call(request, consume, self._send)

    async def send_once[T](self, member_url: str, request: Request, consume: Consumer[T]) -> T:
        """Send a read to one member over HTTP, without affecting the route of other requests. Raises AttemptFailure."""
        self._require_not_blocked(request)
        credentials = self.credentials.current()
        request = _limit_to_public_paths(request, credentials)
        deadline = self._start_deadline(request, asyncio.get_running_loop().time())
        exchange = _Exchange(request, self._build_headers(request), member_url, deadline, consume)
        return await self._attempt_over_http(exchange, {**exchange.headers, **credentials.headers_for(member_url)})

    async def fetch_without_session(self, request: Request, waiting: Request | None = None) -> bytes:
        """Send one of the keeper's requests, and give up as early as the request that is ``waiting`` for it would. It
        bypasses the limiters and the observer, which may wait for requests that in turn wait for the keeper."""
        return await Transport(self.channel, Credentials())._send(request, read_response, waiting)

    async def _send[T](self, request: Request, consume: Consumer[T], waiting: Request | None = None) -> T:
        self._require_not_blocked(waiting or request)
        credentials = self.credentials.current()
        request = _limit_to_public_paths(request, credentials)
        loop = asyncio.get_running_loop()
        failover = self.channel.failover
        deadline = self._start_deadline(request, loop.time())
        retries = RetryState(mutation=request.mutation, endpoints=len(failover.members.urls), rng=self.channel.rng)
        headers = self._build_headers(request)
        if request.mutation and credentials.grants_digest is not None:
            headers[GRANTS_DIGEST] = credentials.grants_digest
        last: AttemptFailure | None = None
        contact = self._track_first_contact(waiting or request, loop.time())
        failed_urls: set[str] = set()
        has_member_timed_out = False
        if request.pending is not None and not request.pending.is_claimed:
            member_url: str | None = request.pending.node
        else:
            member_url = await self._router.choose_member_url(request, failover.url, deadline.length_s)
            if member_url is not None and not credentials.may_send_to(member_url):
                member_url = None
        while deadline.left_s(loop.time()) > 0:
            failover.refresh_if_due()
            endpoint, sent_s = member_url or failover.url, time.monotonic()
            try:
                if member_url is None and endpoint not in self.channel.checked_endpoints:
                    await self._require_root_endpoint(request, endpoint, deadline)
                exchange = _Exchange(request, headers, endpoint, deadline, consume, direct=member_url is not None)
                if isinstance(self.credentials, Credentials):
                    result = await self._attempt(exchange, credentials)
                else:  # the keeper of a session may have newer credentials than those with which the call began
                    attempt = partial(self._attempt, exchange)
                    fetch = partial(self.fetch_without_session, waiting=request)
                    result = await self.credentials.attempt_in_session(request, attempt, fetch, deadline)
                self._record_success(exchange, sent_s, has_member_timed_out)
                return result
            except AttemptFailure as failure:
                last = failure.with_traceback(None)  # the traceback would keep this frame, and thus the body, alive
            except NoFreeConnection as error:
                raise retries.final_error(AttemptFailure(error, NOT_SENT)) from None
            except Exception as error:  # the body's producer failed; an earlier attempt may have been applied
                if retries.maybe_applied:
                    raise UnknownOutcome(
                        f"the write may or may not have been applied, and the retry failed: {error}"
                    ) from error
                raise
            finally:
                if member_url is not None:
                    self._router.record_latency(request, member_url, time.monotonic() - sent_s)
            if isinstance(last.error, Overloaded) and loop.time() >= request.overload_deadline_s:
                retries.give_up(last)
            # The endpoints may succeed where the directly addressed member failed.
            fallback = last.attempt._replace(retryable=last.attempt.retryable or last.error.status >= 500)
            if member_url is not None and decide_retry(fallback) is RetryDecision.RETRY:
                retries.record_failure(last, direct=True)
                has_member_timed_out = is_timeout(last.error)
                self._record_direct_failure(member_url, last.error, sent_s)
                member_url = None
                continue
            retries.record_failure(last)
            if contact is not None and contact.gives_up_after(last, loop.time(), maybe_applied=retries.maybe_applied):
                raise retries.final_error(last) from last.__cause__
            delay_s = _delay_before_retry_s(request, retries, last, deadline)
            failover.record_failure(endpoint, failed_urls)
            self._log_avoided(endpoint, last.error)
            if request.on_retry is not None:
                request.on_retry(last.error.detail)
            await asyncio.sleep(delay_s)
        late = DeadlineExceeded("the deadline passed before the request was sent")
        raise retries.final_error(last or AttemptFailure(late, NOT_SENT))

    def _require_not_blocked(self, request: Request) -> None:
        if not request.is_renewal:  # a lease that the program holds must outlast a test
            require_not_blocked(self.options.endpoints, is_write=request.mutation)

    def _start_deadline(self, request: Request, now_s: float) -> CallDeadline:
        total_s = request.timeout_s
        if total_s is not None:
            check_duration("timeout", total_s)
        elif not request.is_transfer:
            total_s = self.options.deadline_s
        is_explicit = request.timeout_s is not None
        return CallDeadline(total_s=total_s, idle_s=self.options.deadline_s, now_s=now_s, is_explicit=is_explicit)

    def _track_first_contact(self, request: Request, now_s: float) -> first_contact.FirstContact | None:
        """Return None if the call must wait for a server until its deadline."""
        if self.channel.profile.is_unattended:
            return None
        has_call_timeout = request.timeout_s is not None or UNAVAILABLE_REASON.get() is not None
        if has_call_timeout or not isinstance(self.options.deadline_s, DefaultDeadline):
            return None
        return first_contact.FirstContact(self.options.endpoints, now_s)

    def _record_success[T](self, exchange: _Exchange[T], sent_s: float, has_member_timed_out: bool) -> None:
        if exchange.request.is_small and can_route_directly(exchange.request):
            self.channel.load.record_success(exchange.endpoint if exchange.direct else None, sent_s)
        if self.channel.route_log is not None:
            self.channel.route_log.record_success(exchange.endpoint)
        if has_member_timed_out and time.monotonic() - sent_s >= CLIENT_SHORTCUT_S_MAX / 2:
            self._router.end_backoff()  # the endpoint was slow too, so the route was not to blame

    def _record_direct_failure(self, member_url: str, error: RaftfsError, sent_s: float) -> None:
        if not self.channel.load.is_only_busy(member_url, error, sent_s):
            self._router.record_failure(member_url)
            self._log_avoided(member_url, error)

    def _log_avoided(self, url: str, error: RaftfsError) -> None:
        is_only_busy = isinstance(error, Overloaded | TooManyRequests)
        if self.channel.route_log is not None and not is_only_busy:
            self.channel.route_log.record_failure(url, error.detail)

    async def _require_root_endpoint(self, request: Request, endpoint: str, deadline: CallDeadline) -> None:
        """Raise AttemptFailure if the endpoint URL points to a path inside a raftfs server instead of its root."""

        def probe(url: str) -> Awaitable[UrlKind]:
            exchange = _Exchange(LEADER_REQUEST, {}, url, deadline, classify_endpoint_response)
            return self._attempt_over_http(exchange, exchange.headers)

        try:
            await check_endpoint_path(endpoint, probe)
        except ConfigError as error:
            error.outcome = "not_applied" if request.mutation else None
            raise AttemptFailure(error, NOT_SENT._replace(retryable=False)) from None
        self.channel.checked_endpoints.add(endpoint)

    def _build_headers(self, request: Request) -> dict[str, str]:
        # Request the bytes as they are stored: a compressed response would break ranges and lengths.
        headers = {"Accept-Encoding": "identity", **request.headers}
        if self.channel.profile.requires_auth:
            headers[AUTH] = AUTH_REQUIRED
        if request.mutation:
            headers.setdefault("Idempotency-Key", make_key())
            if (claim := default_lease_claim()) and not request.target.startswith(_ROUTES_WITHOUT_LEASE):
                headers.setdefault("Raftfs-Lease", claim)
            if IS_EXACT_COPY.get():
                headers[EXACT_COPY] = "true"
        if request.body is not None:
            headers.setdefault("Content-Type", DEFAULT_CONTENT_TYPE)
            if request.body.size is not None:
                headers["Content-Length"] = str(request.body.size)
        return headers

    async def _attempt[T](self, exchange: _Exchange[T], credentials: Credentials) -> T:
        """Send a request once: in a frame if possible, and otherwise over HTTP."""
        request = exchange.request
        endpoint = exchange.endpoint
        deadline = exchange.deadline
        direct = exchange.direct
        channel = self.channel
        headers = {**exchange.headers, **credentials.headers_for(endpoint)}
        if self._observer is not None:
            await self._observer.before_attempt(request, deadline.left_s(asyncio.get_running_loop().time()))
        if request.upload is not None:
            await self._refresh_upload_offset(exchange, request.upload, credentials)
        data = _multiplexable_body(request) if channel.may_multiplex(request, direct=direct) else None
        if data is None or self._is_bulk:
            return await self._attempt_over_http(exchange, headers)
        self.open()
        connection = channel.multiplexed_connection(endpoint)
        pending = None if request.pending is None or request.pending.is_claimed else request.pending
        if connection is None and pending is None:
            try:
                result = await self._attempt_over_http(exchange, headers)
            except AttemptFailure as failure:
                if isinstance(failure.error, Unauthorized | Forbidden | NotFound):  # the usual responses to a probe
                    channel.start_multiplexing(endpoint)
                raise
            channel.start_multiplexing(endpoint)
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
        key = sent.pop("Idempotency-Key", "") if direct and connection is not None else ""
        now_s = asyncio.get_running_loop().time()
        if not request.is_transfer or request.timeout_s is not None:
            sent["Raftfs-Timeout"] = self._timeout_header_value(request, deadline, now_s)
        idle_s = self._idle_timeout_s(exchange)
        timeout = ResponseDeadline(min(now_s + idle_s, deadline.end_s), deadline.end_s)
        try:
            with (
                self._extend_timeout_while_alive(exchange, idle_s, timeout.extend),
                self._abandon_if_stalled(exchange, idle_s, deadline.left_s(now_s), timeout.expire),
            ):
                if pending is not None:
                    response = await pending.wait(timeout)
                elif connection is not None:
                    target = request.path_with_query(direct=direct) if write is None else request.target
                    response = await connection.request(request.method, target, sent, data, None, timeout, key, write)
        except (aiohttp.ClientError, OSError) as error:
            raise _classify_connection_error(error, None, endpoint, request.mutation) from error
        finally:
            if pending is None:
                limiter.release()
        if response is None or (response.status == 0 and not request.expects_status(0)):
            return await self._attempt_over_http(exchange, headers)
        try:
            result = await self._handle_response(exchange, response)
        except RaftfsError as error:
            raise _classify_error_response(error, request, None) from None
        if request.body is not None:
            request.body.on_progress(len(data))
        return result

    async def _attempt_over_http[T](self, exchange: _Exchange[T], headers: Mapping[str, str]) -> T:
        """``headers``: those of the exchange, with the credentials of this attempt."""
        request = exchange.request
        endpoint = exchange.endpoint
        deadline = exchange.deadline
        start = 0 if request.upload is None else request.upload.offset
        body = request.body
        sender = None
        data: bytes | BodySender | None = None
        if isinstance(body, BytesBody) and len(body.data) <= limits.BUFFERED_BODY_BYTES_MAX and not start:
            data, body = body.data, None
        long_body = body is not None
        self.open()
        limiter = self._limiter_for(request, long_body=long_body)
        idle_s = self._idle_timeout_s(exchange)
        watchdog = IdleWatchdog(idle_s, deadline, limiter)
        if body is not None:
            data = sender = BodySender(body, watchdog, start)
            if start and body.size is not None:
                headers = {**headers, "Content-Length": str(body.size - start)}
        socket_watch = SocketWatch(idle_s, watchdog.record_delivery) if data else None
        is_queued = limiter.is_exhausted
        await limiter.acquire(deadline)
        if is_queued and request.is_renewal and endpoint != self.channel.failover.url:
            limiter.release()  # the renewals of many leases have no time to find that out one after another
            raise AttemptFailure(Unavailable(f"earlier requests to {endpoint} have failed"), NOT_SENT)
        now_s = asyncio.get_running_loop().time()
        left_s = deadline.left_s(now_s)
        if not request.is_transfer or request.timeout_s is not None:
            headers = {**headers, "Raftfs-Timeout": self._timeout_header_value(request, deadline, now_s)}
        try:
            async with watchdog:
                try:
                    url = request.url(endpoint, direct=exchange.direct)
                    with (
                        self._extend_timeout_while_alive(exchange, idle_s, watchdog.extend, watchdog),
                        self._abandon_if_stalled(exchange, idle_s, left_s, watchdog.expire, watchdog),
                        socket_watch or _NO_WATCH,
                    ):
                        response = await self.channel.send_http(
                            endpoint, request.method, url, headers, data, socket_watch
                        )
                except BaseException:
                    limiter.release()
                    raise
                if response.connection is None or self._has_long_body(response):
                    limiter.release()
                else:
                    response.connection.add_callback(limiter.release)
                try:
                    result = await self._handle_response(exchange, response)
                except BaseException:
                    response.close()
                    raise
        except (RaftfsError, aiohttp.ClientError, OSError, asyncio.IncompleteReadError) as error:
            if sender is not None and sender.error is not None:
                raise sender.error  # noqa: B904  # the caller gets its producer's exception unchanged
            if sender is not None:
                deadline.record_attempt(sender.sent_bytes)
            if isinstance(error, RaftfsError):
                raise _classify_error_response(error, request, sender) from None
            failure = _classify_connection_error(error, sender, endpoint, request.mutation)
            if isinstance(failure.error, NotTrusted):
                self.channel.reload_tls_files()  # the files may have been renewed since they were read
            raise failure from error
        if isinstance(data, bytes) and request.body is not None:
            request.body.on_progress(len(data))
        return result

    def start_read(
        self, method: str, target: str, byte_range: str | None, on_response: ResponseCallback
    ) -> PendingRequest | None:
        """Send a GET or HEAD to the leader immediately, for use as ``Request.pending``. Return None if that
        would require waiting or a multiplexed connection cannot be used. Call it only on the client's event loop."""
        credentials = self.credentials.current()
        if (connection := self._leader_connection(credentials)) is None:
            return None
        headers, encoded = self._default_headers(credentials, connection.node, mutation=False)
        if byte_range is not None:
            if exceeds_frame(byte_range):
                return None
            encoded = encode_headers([*headers.items(), ("Range", byte_range)])
        return PendingRequest(connection, method, target, encoded, on_response)

    def start_write(self, write: FramedWrite, data: bytes | None, on_response: ResponseCallback) -> PendingWrite | None:
        """Like ``start_read``, for a PUT of ``data`` or, if that is None, a DELETE."""
        credentials = self.credentials.current()
        connection = self._leader_connection(credentials)
        if connection is None:
            return None
        _, encoded = self._default_headers(credentials, connection.node, mutation=True)
        pending = PendingWrite(connection, write, data, encoded, on_response)
        return pending if pending.is_sent else None

    def can_start_write(self, size: int) -> bool:
        connection = self._leader_connection(self.credentials.current())
        return connection is not None and connection.can_send_body(size)

    def _leader_connection(self, credentials: Credentials) -> MultiplexedConnection | None:
        leader = self._router.cached_leader_url
        # Such a frame lacks the parameter that limits a request to public paths.
        if leader is None or credentials.is_public or not credentials.may_send_to(leader):
            return None
        return self.channel.multiplexed_connection(leader)

    def _default_headers(
        self, credentials: Credentials, url: str, *, mutation: bool
    ) -> tuple[dict[str, str], msgspec.Raw]:
        """Return the headers that all requests with the full default deadline share, and their encoding."""
        cached = self._frame_headers.get(mutation)
        if cached is not None:
            owner, headers, encoded = cached
            if owner is credentials:
                return headers, encoded
        request = Request("", "", mutation=mutation)
        now_s = asyncio.get_running_loop().time()
        deadline = self._start_deadline(request, now_s)
        headers = {**self._build_headers(request), **credentials.headers_for(url)}
        headers.pop("Idempotency-Key", None)
        headers["Raftfs-Timeout"] = self._timeout_header_value(request, deadline, now_s)
        encoded = encode_headers([*headers.items()])
        self._frame_headers[mutation] = credentials, headers, encoded
        return headers, encoded

    def _reset_limiters(self) -> None:
        self._generation = self.channel.generation
        self._limiters: dict[LimiterKind, ConnectionLimiter] = {}
        self.held_request_permits = asyncio.Semaphore(limits.CLIENT_CONNECTIONS_MAX)

    def limiter(self, kind: LimiterKind) -> ConnectionLimiter:
        """A request waits only for requests of the same caller and kind, so a small one never waits for a transfer."""
        if kind not in self._limiters:
            is_transfer = kind in ("upload", "download")
            permits = self.channel.profile.transfers_max if is_transfer else limits.CLIENT_CONNECTIONS_MAX
            self._limiters[kind] = ConnectionLimiter(permits, self.channel.profile.connection_waits)
        return self._limiters[kind]

    def _limiter_for(self, request: Request, *, long_body: bool) -> ConnectionLimiter:
        if request.is_probe:
            return self.limiter("probe")
        if request.is_held:
            return self.limiter("held")
        if request.is_renewal:
            return self.limiter("renewal")
        if request.route.locking:
            return self.limiter("locking")
        return self.limiter("upload" if long_body else "small")

    def _has_long_body(self, response: NodeResponse) -> bool:
        """Return True if the body may take long to read, as for a watch or a large file."""
        return response.content_length is None or response.content_length > self.channel.profile.read_buffer_bytes

    def _attempt_limit_s(self, deadline: CallDeadline) -> float:
        """Leave time for another endpoint, because a request can hang at a server that passes its probes."""
        if len(self.options.endpoints) == 1:
            return self.options.attempt_s
        return min(self.options.attempt_s, deadline.length_s * _ATTEMPT_FRACTION)

    def _idle_timeout_s[T](self, exchange: _Exchange[T]) -> float:
        limit_s = self._attempt_limit_s(exchange.deadline)
        if not exchange.direct:
            return limit_s
        max_s = CLIENT_SHORTCUT_S_MAX if exchange.request.is_small else CLIENT_SHORTCUT_IDLE_S
        return min(limit_s, self.channel.load.adjusted_timeout_s(max_s))

    def _abandon_if_stalled[T](
        self,
        exchange: _Exchange[T],
        idle_s: float,
        left_s: float,
        abandon: Callable[[], None],
        watchdog: IdleWatchdog | None = None,
    ) -> contextlib.AbstractContextManager[None]:
        """Return a ``StallWatch`` if the attempt's timeout would leave too little time for another server."""
        servers = self.channel.failover.members.urls
        if idle_s < left_s / 2 or servers == (exchange.endpoint,):
            return _NO_WATCH
        if exchange.request.body is not None and not exchange.request.body.can_replay:
            return _NO_WATCH

        def moved_s() -> float:
            return 0.0 if watchdog is None else watchdog.last_progress_s

        return StallWatch(self.channel.liveness, exchange.endpoint, servers, left_s, abandon, moved_s)

    def _extend_timeout_while_alive[T](
        self,
        exchange: _Exchange[T],
        idle_s: float,
        extend: Callable[[float], None],
        watchdog: IdleWatchdog | None = None,
    ) -> contextlib.AbstractContextManager[None]:
        """Return a context manager that extends an attempt's timeout beyond ``idle_s``: for a read while its server is
        alive, and for a write while its server replicates chunks. A HEAD is never slow, so it gets no extension."""
        request = exchange.request
        endpoint = exchange.endpoint
        deadline = exchange.deadline
        if request.may_write_chunks:
            return LivenessWatch(
                self.channel.liveness,
                endpoint,
                idle_s,
                ProbeResult.TRANSFERRING,
                deadline.end_s,
                extend,
                on_transfer=partial(self._count_replication_as_progress, deadline),
                moved_s=lambda: 0.0 if watchdog is None else watchdog.last_progress_s,
            )
        if request.mutation or request is LEADER_REQUEST or request.method == "HEAD":
            return _NO_WATCH
        needed = ProbeResult.RUNNING if request.query.get("consistency") in ("stale", "bounded") else ProbeResult.READY
        reads_file = request.route is ROUTES["files"]
        on_transfer = partial(self._count_replication_as_progress, deadline) if reads_file else None
        end_s = deadline.end_s
        if exchange.direct and needed is ProbeResult.READY and self.channel.router.is_follower(endpoint):
            # A follower passes its probes even while it lacks the entries that a linearizable read waits for.
            patience_s = self.channel.load.adjusted_timeout_s(CLIENT_SHORTCUT_IDLE_S)
            end_s = min(end_s, asyncio.get_running_loop().time() + patience_s)
        return LivenessWatch(self.channel.liveness, endpoint, idle_s, needed, end_s, extend, on_transfer=on_transfer)

    def _count_replication_as_progress(self, deadline: CallDeadline) -> None:
        """Count chunk transfers between members as progress, for this call and for calls waiting for a connection."""
        now_s = self.limiter("upload").last_activity_s = asyncio.get_running_loop().time()
        deadline.extend_for_replication(now_s)

    @staticmethod
    async def _handle_response[T](exchange: _Exchange[T], response: NodeResponse) -> T:
        """Return the result of ``consume`` for a response. Raises RaftfsError if its status is unexpected."""
        first_contact.record_response(exchange.endpoint)
        record_stamps(response.headers)
        if exchange.direct and response.status == _NOT_LEADER_STATUS:
            raise Unavailable(f"{exchange.endpoint} is no longer the leader", outcome="not_applied")
        if not exchange.request.expects_status(response.status):
            raise with_miss(await _read_error_response(response, exchange.endpoint), parse_miss(response.headers))
        return await exchange.consume(response)

    async def _refresh_upload_offset[T](
        self, exchange: _Exchange[T], upload: ResumableUpload, credentials: Credentials
    ) -> None:
        """Set the upload's offset to the number of bytes that the store holds durably. Raises AttemptFailure."""
        if not upload.is_started:
            upload.is_started, upload.on_resume = True, None
            return

        async def consume(response: NodeResponse) -> int:
            return parse_upload_offset(response.headers)

        head = Request("HEAD", upload.target)
        lookup = _Exchange(
            head, self._build_headers(head), exchange.endpoint, exchange.deadline, consume, exchange.direct
        )
        try:
            offset = await self._attempt(lookup, credentials)
        except AttemptFailure as failure:
            if failure.attempt.retryable:
                raise
            offset = 0  # no such upload, or an error that the PUT will report with its outcome
        upload.set_offset(offset)
        if exchange.request.body is not None:
            exchange.request.body.on_progress(offset)

    def _timeout_header_value(self, request: Request, deadline: CallDeadline, now_s: float) -> str:
        """Return the Raftfs-Timeout value: slightly less than the client's limit, so that the response arrives in time.
        A single attempt of a read may use all of the call's remaining time."""
        max_s = self._attempt_limit_s(deadline) if request.mutation else limits.REQUEST_DEADLINE_S_MAX
        left_s = min(deadline.left_s(now_s), max_s)
        return f"{max(0.05, left_s - min(0.5, left_s / 10)):.3f}"


def _limit_to_public_paths(request: Request, credentials: Credentials) -> Request:
    """An anonymous caller must not get the permissions of the gateway that sends its request."""
    if credentials.is_public:
        return replace(request, query={**request.query, "public": "true"})
    return request


def _delay_before_retry_s(request: Request, retries: RetryState, last: AttemptFailure, deadline: CallDeadline) -> float:
    """Return how long to wait before the next attempt. Raises the call's final error if there must be none."""
    delay_s = retries.next_delay_s()
    can_replay = request.body is None or request.body.can_replay
    has_time = delay_s + retries.least_attempt_s(deadline) < deadline.left_s(asyncio.get_running_loop().time())
    repeatable = can_replay and not retries.is_exhausted and has_time
    if decide_retry(last.attempt, repeatable=repeatable) is not RetryDecision.RETRY:
        retries.give_up(last)
    return delay_s


def _framed_write(request: Request, connection: MultiplexedConnection | None) -> FramedWrite | None:
    """Return the request's structured form, if it is multiplexed and that form has all of the request's parameters."""
    write = request.write
    if write is None or connection is None:
        return None
    return write if write.query() == request.query else None


def exceeds_frame(byte_range: str) -> bool:
    """Return True if a Range header asks for more than any frame holds. A range from the start does not count, because
    downloaders request it before they know whether the file is small."""
    match = _INNER_RANGE.fullmatch(byte_range)
    return match is not None and int(match[2]) - int(match[1]) >= limits.FRAMED_BODY_BYTES_MAX


def _multiplexable_body(request: Request) -> bytes | None:
    """Return the request's body, or None if the request cannot use a multiplexed connection."""
    body = request.body
    if request.upload is not None or request.delivery is Delivery.ENDPOINT:
        return None
    if body is None:
        return None if exceeds_frame(request.headers.get("Range", "")) else b""
    return body.data if isinstance(body, BytesBody) and len(body.data) <= limits.FRAMED_BODY_BYTES_MAX else None


async def _read_error_response(response: NodeResponse, endpoint: str) -> RaftfsError:
    if response.method == "HEAD":  # no body names the path, so report the whole URL
        return responses.parse_error(response.status, response.headers, b"", response.url.human_repr())
    return responses.parse_error(response.status, response.headers, await read_response(response), endpoint)


def _classify_error_response(error: RaftfsError, request: Request, sender: BodySender | None) -> AttemptFailure:
    set_filenames(error, *request.filenames)
    if isinstance(error, BadAnswer) and request.mutation:
        error.outcome = error.outcome or "unknown"
    retried_codes = RETRIED_BY_CLIENTS if request.upload is None else RETRIED_FOR_UPLOADS
    attempt = classify_response(error.status, error.code, error.outcome, retried=retried_codes, write=request.mutation)
    return AttemptFailure(error, attempt, sender.sent_bytes if sender else 0, from_server=True)


def _classify_connection_error(
    error: Exception, sender: BodySender | None, endpoint: str, mutation: bool
) -> AttemptFailure:
    not_connected = isinstance(error, CONNECT_ERRORS)
    attempt = classify_no_response(
        connected=not not_connected, sent=sender is None or sender.is_complete, write=mutation
    )
    sent_bytes = sender.sent_bytes if sender else 0
    if isinstance(error, aiohttp.ClientResponseError):
        detail = f"{endpoint} sent an invalid HTTP response: {error.message or error}"
        outcome: Outcome | None = None if not mutation else "unknown" if attempt.maybe_applied else "not_applied"
        return AttemptFailure(BadAnswer(detail, outcome=outcome), attempt._replace(retryable=False))
    result: RaftfsError
    tls_problem = explain(error) if endpoint.startswith("https://") else None
    if tls_problem is not None and (not_connected or refused_by_server(error)):
        untrusted = NotTrusted(f"cannot reach {endpoint}: {tls_problem}")
        untrusted.is_expired = is_expiry(error)
        return AttemptFailure(untrusted, NOT_SENT)
    if isinstance(error, TimeoutError) and not not_connected:
        result = DeadlineExceeded(f"{endpoint} did not respond in time")
    elif not_connected:
        number = error.errno if isinstance(error, aiohttp.ClientConnectorError) else None
        # The system's message is clearer than aiohttp's. A DNS failure has a negative errno.
        unreachable = Unavailable(f"cannot reach {endpoint}: {os.strerror(number) if number and number > 0 else error}")
        unreachable.unreachable_endpoint = endpoint
        result = unreachable
    else:
        result = Unavailable(f"lost the connection to {endpoint}: {error}")
    return AttemptFailure(result, attempt, sent_bytes)
