"""Sends a request with retries: rotates through the endpoints, enforces deadlines and classifies failures.

All attempts of a write carry the same idempotency key, so a retry returns the outcome of an earlier attempt instead of
repeating the write. Must never happen: a write is resent without a key, or a body is resumed from an offset that the
store has not confirmed.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import random
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from pathlib import Path
from typing import ClassVar, Final, TypeVar
from weakref import WeakSet

import aiohttp
from yarl import URL

from raftfs import limits
from raftfs.client.http import responses
from raftfs.client.http.body import BytesBody
from raftfs.client.http.connection_limit import ConnectionLimiter, NoFreeConnection
from raftfs.client.http.fencing import default_lease_claim
from raftfs.client.http.mutation_gate import wait_for_clearance
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.retry import AttemptFailure, CallDeadline, RetryState
from raftfs.client.http.routing import first_contact
from raftfs.client.http.routing.cluster_load import ClusterLoad, is_timeout
from raftfs.client.http.routing.endpoints import (
    LEADER_REQUEST,
    DirectRouter,
    can_route_directly,
    check_endpoint_path,
    classify_endpoint_response,
)
from raftfs.client.http.routing.failover import Failover
from raftfs.client.http.routing.stall_watch import StallWatch
from raftfs.client.http.send_watchdog import BodySender, IdleWatchdog
from raftfs.client.http.session_keeper import SESSION_ENDED, SessionKeeper, uses_session
from raftfs.client.http.write_buffers import WriteBufferPool
from raftfs.client.options import Options, check_duration
from raftfs.common.contexts import fresh_context
from raftfs.common.loop_shutdown import ShutdownHook
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.sockets import end_when_unacked
from raftfs.common.net.tls import client_context, explain, explain_certificate_error, is_expiry, refused_by_server
from raftfs.common.net.tokens import make_key
from raftfs.common.outgoing.liveness import PROBE_TARGET, LivenessProber, LivenessWatch, ProbeResult
from raftfs.common.outgoing.retry_rule import (
    RETRIED_BY_CLIENTS,
    RETRIED_FOR_UPLOADS,
    RetryDecision,
    classify_no_response,
    classify_response,
    decide_retry,
)
from raftfs.common.outgoing.sessions import CONNECT_ERRORS, NodeConnector, NodeResponse, discard_session, new_session
from raftfs.common.outgoing.uploads import parse_upload_offset
from raftfs.common.protocol.write_frames import DEFAULT_CONTENT_TYPE
from raftfs.errors import (
    BadAnswer,
    ConfigError,
    DeadlineExceeded,
    Forbidden,
    NotFound,
    NotTrusted,
    Outcome,
    RaftfsError,
    Unauthorized,
    Unavailable,
    UnknownOutcome,
    set_filenames,
)
from raftfs.models import LeaderStatus

T = TypeVar("T")
_NOT_LEADER_STATUS: Final = 307  # a follower's response to a write that it may not forward
_NOT_SENT: Final = classify_no_response(connected=False, sent=False)
_ATTEMPT_FRACTION: Final = 2 / 3  # of a call's timeout, if there is another endpoint
_LOCKING_ROUTES: Final = ("/v1/leases", "/v1/waiters/", "/v1/locks", "/v1/delegations")
_NO_WATCH: Final = contextlib.nullcontext()
# Servers reject a lease on the first two, and a caller who signs in has no permission for the lease yet.
_ROUTES_WITHOUT_LEASE = ("/v1/cluster/members", "/v1/cluster/leader", "/v1/session", "/v1/providers")
orphaned_connections: list[object] = []
"""Connections of a parent process. Closing them would remove the parent's sockets from the selector that both share."""


def _create_socket(
    sockets: WeakSet[socket.socket], address: aiohttp.AddrInfoType, *, has_ack_timeout: bool
) -> socket.socket:
    """Create a socket, and add it to ``sockets``. The timeout detects a dead peer: a machine that loses power does not
    close its connections."""
    family, kind, protocol, _, _ = address
    sock = socket.socket(family, kind, protocol)
    sockets.add(sock)
    if has_ack_timeout:
        end_when_unacked(sock, limits.CLIENT_UNACKED_S)
    return sock


class Transport:
    """Sends one client's requests. Bound to one event loop at a time; a new process or loop gets new sessions."""

    _leader_reads: ClassVar[bool] = False
    _transfers_max: ClassVar[int] = limits.CLIENT_CONNECTIONS_MAX  # large uploads, and as many downloads
    _read_buffer_bytes: ClassVar[int] = limits.CLIENT_BLOCK_BYTES  # aiohttp buffers twice this size of a response

    def __init__(self, options: Options, keeper: SessionKeeper | None = None) -> None:
        self.options, self._keeper = options, keeper
        self._rng = random.Random()
        self.failover = Failover(options, self._get_anonymously)
        self._sessions: dict[bool, aiohttp.ClientSession] = {}  # keyed by whether the request body is long
        self._sockets = WeakSet[socket.socket]()
        self._shutdown_hook: ShutdownHook | None = None
        self._reset_loop_state()
        # The process ID and event loop that own the sessions; None before the first request.
        self._owner: tuple[int, asyncio.AbstractEventLoop] | None = None
        self._closed = False
        self._cached_tls: ssl.SSLContext | None = None  # None: the PEM files must be (re)loaded
        self._router = DirectRouter(options, self._query_leader, leader_reads=self._leader_reads)
        self._load = ClusterLoad()
        self.can_patch_uploads: bool | None = None  # None until a file that may seek is opened
        self.written_file_idle_s = limits.WRITTEN_FILE_IDLE_S  # how long such an upload outlives its process
        self._checked_endpoints: set[str] = set()  # their paths passed check_endpoint_path

    def __repr__(self) -> str:
        return f"<Transport to {', '.join(self.options.endpoints)}>"

    async def send(self, request: Request, consume: Callable[[NodeResponse], Awaitable[T]]) -> T:
        """Send a request, retrying until an expected response arrives, and return the result of ``consume`` for it.

        Raises the server's error; Unavailable, DeadlineExceeded or UnknownOutcome at the deadline; BadAnswer; or the
        exception of the body's producer.
        """
        if request.mutation and request.pending is None:  # one that was sent can no longer be denied
            await wait_for_clearance()
        loop = asyncio.get_running_loop()
        failover = self.failover
        deadline = self._start_deadline(request, loop.time())
        retries = RetryState(mutation=request.mutation, endpoints=len(failover.members.urls), rng=self._rng)
        headers = self._build_headers(request)
        attempt = self._attempt if self._keeper is None else self._attempt_in_session
        last: AttemptFailure | None = None
        contact = self._track_first_contact(request, loop.time())
        failed_urls: set[str] = set()
        has_member_timed_out = False
        if request.pending is not None and not request.pending.is_claimed:
            member_url: str | None = request.pending.node
        else:
            member_url = await self._router.choose_member_url(request, failover.url, deadline.length_s)
        while deadline.left_s(loop.time()) > 0:
            failover.refresh_if_due()
            endpoint, sent_s = member_url or failover.url, time.monotonic()
            try:
                if member_url is None and endpoint not in self._checked_endpoints:
                    await self._require_root_endpoint(request, endpoint, deadline)
                result = await attempt(request, headers, endpoint, deadline, consume, direct=member_url is not None)
                self._record_success(request, member_url, sent_s, has_member_timed_out)
                return result
            except AttemptFailure as failure:
                last = failure.with_traceback(None)  # the traceback would keep this frame, and thus the body, alive
            except NoFreeConnection as error:
                raise retries.final_error(AttemptFailure(error, _NOT_SENT)) from None
            except Exception as error:  # the body's producer failed; an earlier attempt may have been applied
                if retries.maybe_applied:
                    raise UnknownOutcome(
                        f"the write may or may not have been applied, and the retry failed: {error}"
                    ) from error
                raise
            finally:
                if member_url is not None:
                    self._router.record_latency(request, member_url, time.monotonic() - sent_s)
            # The endpoints may succeed where the directly addressed member failed.
            fallback = last.attempt._replace(retryable=last.attempt.retryable or last.error.status >= 500)
            if member_url is not None and decide_retry(fallback) is RetryDecision.RETRY:
                retries.record_failure(last, direct=True)
                has_member_timed_out = is_timeout(last.error)
                if not self._load.is_only_busy(member_url, last.error, sent_s):
                    self._router.record_failure(member_url)
                member_url = None
                continue
            retries.record_failure(last)
            if contact is not None and contact.gives_up_after(last, loop.time(), maybe_applied=retries.maybe_applied):
                raise retries.final_error(last) from last.__cause__
            delay_s = retries.next_delay_s()
            can_replay = request.body is None or request.body.can_replay
            has_time = delay_s + retries.least_attempt_s(deadline) < deadline.left_s(loop.time())
            repeatable = can_replay and not retries.is_exhausted and has_time
            if decide_retry(last.attempt, repeatable=repeatable) is not RetryDecision.RETRY:
                retries.give_up(last)
            failover.record_failure(endpoint, failed_urls)
            if request.on_retry is not None:
                request.on_retry(last.error.detail)
            await asyncio.sleep(delay_s)
        late = DeadlineExceeded("the deadline passed before the request was sent")
        raise retries.final_error(last or AttemptFailure(late, _NOT_SENT))

    def _start_deadline(self, request: Request, now_s: float) -> CallDeadline:
        total_s = request.timeout_s
        if total_s is not None:
            check_duration("timeout", total_s)
        elif not request.is_transfer:
            total_s = self.options.deadline_s
        return CallDeadline(total_s=total_s, idle_s=self.options.deadline_s, now_s=now_s)

    def _track_first_contact(self, request: Request, now_s: float) -> first_contact.FirstContact | None:
        """Return None if the call must wait for a server until its deadline, as those of gateways do."""
        return None

    def _record_success(
        self, request: Request, member_url: str | None, sent_s: float, has_member_timed_out: bool
    ) -> None:
        if request.is_small and can_route_directly(request):
            self._load.record_success(member_url, sent_s)
        if has_member_timed_out and time.monotonic() - sent_s >= limits.CLIENT_SHORTCUT_S_MAX / 2:
            self._router.end_backoff()  # the endpoint was slow too, so the route was not to blame

    async def _require_root_endpoint(self, request: Request, endpoint: str, deadline: CallDeadline) -> None:
        """Raise AttemptFailure if the endpoint URL points to a path inside a raftfs server instead of its root."""
        try:
            await check_endpoint_path(
                endpoint, lambda url: self._attempt(LEADER_REQUEST, {}, url, deadline, classify_endpoint_response)
            )
        except ConfigError as error:
            error.outcome = "not_applied" if request.mutation else None
            raise AttemptFailure(error, _NOT_SENT._replace(retryable=False)) from None
        self._checked_endpoints.add(endpoint)

    def _build_headers(self, request: Request) -> dict[str, str]:
        # Request the bytes as they are stored: a compressed response would break ranges and lengths.
        headers = {"Accept-Encoding": "identity", **request.headers}
        if (token := self.options.read_token()) is not None:
            headers["Authorization"] = f"Bearer {token}"
        if request.mutation:
            headers.setdefault("Idempotency-Key", make_key())
            if (claim := default_lease_claim()) and not request.target.startswith(_ROUTES_WITHOUT_LEASE):
                headers.setdefault("Raftfs-Lease", claim)
        if request.body is not None:
            headers.setdefault("Content-Type", DEFAULT_CONTENT_TYPE)
            if request.body.size is not None:
                headers["Content-Length"] = str(request.body.size)
        return headers

    async def _attempt_in_session(
        self, request: Request, headers: Mapping[str, str], endpoint: str, deadline: CallDeadline,
        consume: Callable[[NodeResponse], Awaitable[T]], *, direct: bool = False,
    ) -> T:  # fmt: skip
        """Like ``_attempt``, with the keeper's token. If that is rejected, try once more with a new one."""
        keeper, loop = self._keeper, asyncio.get_running_loop()
        assert keeper is not None
        attempt = partial(self._attempt, request, endpoint=endpoint, deadline=deadline, consume=consume, direct=direct)
        if not uses_session(request):
            return await attempt(headers)
        if keeper.is_due:
            self.get_session()  # raises RuntimeError if the client is closed
            fetch = partial(self.fetch_without_session, contact=self._track_first_contact(request, loop.time()))
            await _sign_in_for(request, keeper.refresh(fetch, deadline.left_s(loop.time())))
        token = keeper.token
        was_sent = request.pending is not None and not request.pending.is_claimed  # maybe with an older token
        try:
            return await attempt(self._with_session(headers, endpoint))
        except AttemptFailure as failure:
            if not isinstance(failure.error, Unauthorized):
                raise
            replacing = keeper.replace(token, self.fetch_without_session, deadline.left_s(loop.time()))
            if await _sign_in_for(request, replacing) or was_sent:
                if request.body is not None and not request.body.can_replay:
                    raise
                return await attempt(self._with_session(headers, endpoint))
            if not keeper.has_stored_session:
                raise
            if not request.mutation and self.options.cert is None:  # a certificate would be another identity
                try:
                    return await attempt(headers)  # the path may be public
                except AttemptFailure as anonymous:
                    # A share may hide an entry that the session could read, so NotFound proves nothing.
                    if not isinstance(anonymous.error, Unauthorized | Forbidden | NotFound):
                        raise
            failure.error.detail = SESSION_ENDED
            failure.error.is_session_ended = True
            raise

    @property
    def _session_token(self) -> str | None:
        return None if self._keeper is None else self._keeper.token

    def _with_session(self, headers: Mapping[str, str], url: str) -> Mapping[str, str]:
        """Add the keeper's token, if there is one. Raises AttemptFailure for a member's URL that would expose it."""
        if (token := self._session_token) is None:
            return headers
        if in_the_clear(url):
            raise AttemptFailure(Unavailable(f"the session would be sent unencrypted to {url}"), _NOT_SENT)
        return {**headers, "Authorization": f"Bearer {token}"}

    async def fetch_without_session(self, request: Request, contact: first_contact.FirstContact | None = None) -> bytes:
        """Send one of the keeper's requests. It gets a transport of its own, because a subclass may hold back requests
        until another one succeeds, which in turn waits for the keeper. ``contact`` belongs to the call that waits."""
        plain = _KeeperTransport(self.options, contact)
        plain.failover.endpoint = self.failover.endpoint
        try:
            return await plain.send(request, read_response)
        finally:
            await plain.aclose()

    async def _attempt(
        self,
        request: Request,
        headers: Mapping[str, str],
        endpoint: str,
        deadline: CallDeadline,
        consume: Callable[[NodeResponse], Awaitable[T]],
        *,
        direct: bool = False,
    ) -> T:
        """Send a request once. With ``direct``, use a shorter timeout and forbid forwarding a write to the leader."""
        if request.upload is not None:
            await self._refresh_upload_offset(request, request.upload, endpoint, deadline, direct=direct)
        start = 0 if request.upload is None else request.upload.offset
        body = request.body
        sender = None
        data: bytes | BodySender | None = None
        if isinstance(body, BytesBody) and len(body.data) <= limits.BUFFERED_BODY_BYTES_MAX and not start:
            data, body = body.data, None
        long_body = body is not None
        self.get_session(long_body=long_body)
        limiter = self._limiter_for(request, long_body=long_body)
        idle_s = self._idle_timeout_s(request, deadline, direct=direct)
        watchdog = IdleWatchdog(idle_s, deadline, limiter)
        if body is not None:
            data = sender = BodySender(body, watchdog, start)
            if start and body.size is not None:
                headers = {**headers, "Content-Length": str(body.size - start)}
        is_queued = limiter.is_exhausted
        await limiter.acquire(deadline)
        if is_queued and request.is_renewal and endpoint != self.failover.url:
            limiter.release()  # the renewals of many leases have no time to find that out one after another
            raise AttemptFailure(Unavailable(f"earlier requests to {endpoint} have failed"), _NOT_SENT)
        if not request.is_transfer or request.timeout_s is not None:
            headers = {**headers, "Raftfs-Timeout": self._timeout_header_value(deadline, mutation=request.mutation)}
        try:
            async with watchdog:
                try:
                    url = request.url(endpoint, direct=direct)
                    with (
                        self._extend_timeout_while_alive(
                            request, endpoint, idle_s, deadline, watchdog.extend, watchdog
                        ),
                        self._abandon_if_stalled(request, endpoint, idle_s, deadline, watchdog.expire, watchdog),
                    ):
                        response = await self._send_http(endpoint, request.method, url, headers, data)
                except BaseException:
                    limiter.release()
                    raise
                if response.connection is None or self._has_long_body(response):
                    limiter.release()
                else:
                    response.connection.add_callback(limiter.release)
                try:
                    result = await self._handle_response(request, response, endpoint, consume, direct=direct)
                except BaseException:
                    response.close()
                    raise
        except (RaftfsError, aiohttp.ClientError, OSError, asyncio.IncompleteReadError) as error:
            if sender is not None and sender.error is not None:
                raise sender.error  # noqa: B904  # the caller gets its producer's exception unchanged
            if isinstance(error, RaftfsError):
                raise classify_error_response(error, request, sender) from None
            failure = classify_connection_error(error, sender, endpoint, request.mutation)
            if isinstance(failure.error, NotTrusted):
                self._cached_tls = None  # the files may have been renewed since they were read
            raise failure from error
        if isinstance(data, bytes) and request.body is not None:
            request.body.on_progress(len(data))
        return result

    def _limiter_for(self, request: Request, *, long_body: bool) -> ConnectionLimiter:
        if request.is_probe:
            return self._probe_limiter
        if request.is_held:
            return self._held_limiter
        if request.is_renewal:
            return self.renewal_limiter
        if request.target.startswith(_LOCKING_ROUTES):
            return self._locking_limiter
        return self._limiters[long_body]

    def _has_long_body(self, response: NodeResponse) -> bool:
        """Return True if the body may take long to read, as for a watch or a large file."""
        return response.content_length is None or response.content_length > self._read_buffer_bytes

    def _attempt_limit_s(self, deadline: CallDeadline) -> float:
        """Leave time for another endpoint, because a request can hang at a server that passes its probes."""
        if len(self.options.endpoints) == 1:
            return self.options.attempt_s
        return min(self.options.attempt_s, deadline.length_s * _ATTEMPT_FRACTION)

    def _idle_timeout_s(self, request: Request, deadline: CallDeadline, *, direct: bool) -> float:
        limit_s = self._attempt_limit_s(deadline)
        if not direct:
            return limit_s
        max_s = limits.CLIENT_SHORTCUT_S_MAX if request.is_small else limits.CLIENT_SHORTCUT_IDLE_S
        return min(limit_s, self._load.adjusted_timeout_s(max_s))

    def _abandon_if_stalled(
        self,
        request: Request,
        endpoint: str,
        idle_s: float,
        deadline: CallDeadline,
        abandon: Callable[[], None],
        watchdog: IdleWatchdog | None = None,
    ) -> contextlib.AbstractContextManager[None]:
        """Return a ``StallWatch`` if the attempt's timeout would leave too little time for another server."""
        left_s = deadline.left_s(asyncio.get_running_loop().time())
        servers = self.failover.members.urls
        if idle_s < left_s / 2 or servers == (endpoint,):
            return _NO_WATCH
        if request.body is not None and not request.body.can_replay:
            return _NO_WATCH

        def moved_s() -> float:
            return 0.0 if watchdog is None else watchdog.last_progress_s

        return StallWatch(self._liveness, endpoint, servers, left_s, abandon, moved_s)

    def _extend_timeout_while_alive(
        self, request: Request, endpoint: str, idle_s: float, deadline: CallDeadline, extend: Callable[[float], None],
        watchdog: IdleWatchdog | None = None,
    ) -> contextlib.AbstractContextManager[None]:  # fmt: skip
        """Return a context manager that extends an attempt's timeout beyond ``idle_s``: for a read while its server is
        alive, and for a write while its server replicates chunks. A HEAD is never slow, so it gets no extension."""
        if request.may_write_chunks:
            return LivenessWatch(
                self._liveness, endpoint, idle_s, ProbeResult.TRANSFERRING, deadline.end_s, extend,
                on_transfer=partial(self._count_replication_as_progress, request, deadline),
                moved_s=lambda: 0.0 if watchdog is None else watchdog.last_progress_s,
            )  # fmt: skip
        if request.mutation or request is LEADER_REQUEST or request.method == "HEAD":
            return contextlib.nullcontext()
        needed = ProbeResult.RUNNING if request.query.get("consistency") in ("stale", "bounded") else ProbeResult.READY
        reads_file = request.target.startswith("/v1/files/")
        on_transfer = partial(self._count_replication_as_progress, request, deadline) if reads_file else None
        return LivenessWatch(self._liveness, endpoint, idle_s, needed, deadline.end_s, extend, on_transfer=on_transfer)

    def _count_replication_as_progress(self, request: Request, deadline: CallDeadline) -> None:
        """Count chunk transfers between members as progress, for this call and for calls waiting for a connection."""
        now_s = self._limiters[True].last_activity_s = asyncio.get_running_loop().time()
        if request.timeout_s is None:
            deadline.extend_for_replication(now_s)

    async def _probe_liveness(self, endpoint: str) -> NodeResponse:
        """Send a liveness probe. It bypasses the connection limit, because waiting reads may hold all permits."""
        return await self._get_anonymously(endpoint, PROBE_TARGET)

    async def _get_anonymously(self, server: str, target: str) -> NodeResponse:
        return await self._send_http(server, "GET", URL(server + target, encoded=True), {}, None)

    @staticmethod
    async def _handle_response(
        request: Request,
        response: NodeResponse,
        endpoint: str,
        consume: Callable[[NodeResponse], Awaitable[T]],
        *,
        direct: bool,
    ) -> T:
        """Return the result of ``consume`` for a response. Raises RaftfsError if its status is unexpected."""
        first_contact.record_response(endpoint)
        if direct and response.status == _NOT_LEADER_STATUS:
            raise Unavailable(f"{endpoint} is no longer the leader", outcome="not_applied")
        if not request.expects_status(response.status):
            raise await _read_error_response(response, endpoint)
        return await consume(response)

    async def _send_http(
        self, endpoint: str, method: str, url: URL, headers: Mapping[str, str], data: bytes | BodySender | None
    ) -> NodeResponse:
        """Send a request, and return once the response headers have arrived. Raises aiohttp.ClientError, OSError."""
        # Redirects are not followed, so that only the configured servers respond. ``Expect: 100-continue`` would not
        # help, because a frontend answers it before the leader has checked the preconditions.
        return await self.get_session(long_body=isinstance(data, BodySender)).request(
            method, url, headers=headers, data=data, allow_redirects=False, ssl=self._tls_context(endpoint)
        )

    async def _refresh_upload_offset(
        self, request: Request, upload: ResumableUpload, endpoint: str, deadline: CallDeadline, *, direct: bool
    ) -> None:
        """Set the upload's offset to the number of bytes that the store holds durably. Raises AttemptFailure."""
        if not upload.is_started:
            upload.is_started, upload.on_resume = True, None
            return

        async def consume(response: NodeResponse) -> int:
            return parse_upload_offset(response.headers)

        head = Request("HEAD", upload.target)
        headers = self._with_session(self._build_headers(head), endpoint)
        try:
            offset = await self._attempt(head, headers, endpoint, deadline, consume, direct=direct)
        except AttemptFailure as failure:
            if failure.attempt.retryable:
                raise
            offset = 0  # no such upload, or an error that the PUT will report with its outcome
        upload.set_offset(offset)
        if request.body is not None:
            request.body.on_progress(offset)

    async def _query_leader(self, url: str) -> LeaderStatus | None:
        """Query a server for the leader. No token is sent, because the URL may belong to another server. The query
        bypasses the connection limit, because under load it would time out in that queue."""
        timeout_s = min(self._load.adjusted_timeout_s(limits.CLIENT_LOOK_S_MAX), limits.CLIENT_LOOK_LOADED_S_MAX)
        return await self.failover.query_leader(url, timeout_s)

    def _tls_context(self, endpoint: str) -> ssl.SSLContext | bool:
        """Return the TLS context for an endpoint, loading the PEM files on first use. Raises ConfigError."""
        if not endpoint.startswith("https://"):
            return True
        if self._cached_tls is None:
            names = (self.options.ca, self.options.cert, self.options.key)
            ca, cert, key = (None if name is None else Path(name) for name in names)
            try:
                self._cached_tls = client_context(ca, cert, key)
            except OSError as error:  # includes ssl.SSLError
                raise ConfigError(explain_certificate_error(error, cert, key, ca)) from error
        return self._cached_tls

    def _timeout_header_value(self, deadline: CallDeadline, *, mutation: bool) -> str:
        """Return the Raftfs-Timeout value: slightly less than the client's limit, so that the response arrives in time.
        A single attempt of a read may use all of the call's remaining time."""
        max_s = self._attempt_limit_s(deadline) if mutation else limits.REQUEST_DEADLINE_S_MAX
        left_s = min(deadline.left_s(asyncio.get_running_loop().time()), max_s)
        return f"{max(0.05, left_s - min(0.5, left_s / 10)):.3f}"

    def get_session(self, *, long_body: bool = False) -> aiohttp.ClientSession:
        """Return the aiohttp session. Raises RuntimeError after ``aclose``, or if another open event loop owns it."""
        if self._closed:
            raise RuntimeError("this raftfs client is closed; connect again")
        owner = (os.getpid(), asyncio.get_running_loop())
        if self._owner is not None and self._owner != owner:
            if self._owner[0] == owner[0] and not self._owner[1].is_closed():
                raise RuntimeError("this raftfs client belongs to another event loop that is still open")
            self._orphan_connections()
            self._reset_loop_state()
            # Count the requests anew, so that a short-lived loop starts no connections in the background.
            self._router = DirectRouter(self.options, self._query_leader, leader_reads=self._leader_reads)
        if self._owner != owner:
            self._owner = owner
            self._shutdown_hook = ShutdownHook(self._end_with_loop)
            self.failover.start()
        if long_body not in self._sessions:
            self._sessions[long_body] = self._new_session(long_body)
        return self._sessions[long_body]

    def _orphan_connections(self) -> None:
        """Give up the connections of another process or event loop."""
        if self._has_loop_closed():  # without a shutdown, or ``_end_with_loop`` would have left nothing
            self.close_sockets()
            for session in self._sessions.values():
                discard_session(session)
        else:
            orphaned_connections.extend(self._sessions.values())
        self._sessions = {}
        self._sockets = WeakSet()

    def _has_loop_closed(self) -> bool:
        return self._owner is None or self._owner[1].is_closed()

    def close_sockets(self) -> None:
        """Close the descriptors of all connections, whose event loop must never run again in this process."""
        for sock in list(self._sockets):
            with contextlib.suppress(OSError):
                sock.close()

    def _reset_loop_state(self) -> None:
        """Create the connection limiters. Large transfers and held requests have their own, so that small requests
        never wait for them. Locks wait for no file operations, and renewals only for other renewals."""
        self._limiters = {
            False: ConnectionLimiter(limits.CLIENT_CONNECTIONS_MAX),
            True: ConnectionLimiter(self._transfers_max),
        }
        self.download_limiter = ConnectionLimiter(self._transfers_max)
        self._held_limiter = ConnectionLimiter(limits.CLIENT_CONNECTIONS_MAX)
        self._locking_limiter = ConnectionLimiter(limits.CLIENT_CONNECTIONS_MAX)
        self.renewal_limiter = ConnectionLimiter(limits.CLIENT_CONNECTIONS_MAX)
        self._probe_limiter = ConnectionLimiter(limits.CLIENT_CONNECTIONS_MAX)
        self.held_request_permits = asyncio.Semaphore(limits.CLIENT_CONNECTIONS_MAX)
        self.write_buffers = WriteBufferPool()
        self._liveness = LivenessProber(self._probe_liveness)
        self._background_tasks: set[asyncio.Task[None]] = set()
        self._cleanups: set[asyncio.Task[None]] = set()

    def _new_session(self, long_body: bool) -> aiohttp.ClientSession:
        # Linux also applies the ACK timeout when a live but busy server's buffer stays full. Resending the whole body
        # would add to its load, so long bodies rely on the watchdog alone.
        socket_factory = partial(_create_socket, self._sockets, has_ack_timeout=not long_body)
        return new_session(
            NodeConnector(limit=0, socket_factory=socket_factory),  # ConnectionLimiter enforces the limit
            self.options.connect_s,
            read_bufsize=self._read_buffer_bytes,
            headers={"User-Agent": "raftfs-python"},
        )

    def start_background_task(
        self, work: Coroutine[None, None, None], context: contextvars.Context | None = None
    ) -> asyncio.Task[None]:
        """Run ``work`` independently of the current call, until ``aclose`` cancels it."""
        task = asyncio.create_task(work, context=context or fresh_context())
        self._background_tasks.add(task)
        task.add_done_callback(self._background_tasks.discard)
        return task

    def start_cleanup(
        self, work: Coroutine[None, None, None], context: contextvars.Context | None = None
    ) -> asyncio.Task[None]:
        """Like ``start_background_task``, but ``aclose`` gives the work a moment to finish."""
        task = self.start_background_task(work, context)
        self._cleanups.add(task)
        task.add_done_callback(self._cleanups.discard)
        return task

    async def _end_background_tasks(self) -> None:
        if self._cleanups:
            await asyncio.wait(self._cleanups, timeout=limits.UPLOAD_DISCARD_WAIT_S)
        for task in self._background_tasks:
            task.cancel()
        await asyncio.gather(*self._background_tasks, return_exceptions=True)

    async def aclose(self) -> None:
        """Close the connections. Idempotent, and safe in a forked child, where the parent's connections stay open."""
        if self._owns_sessions():
            self.write_buffers.discard_all()
        if self._background_tasks and self._owns_sessions():
            await self._end_background_tasks()
        self._closed = True
        await self.failover.close()
        if not self._owns_sessions():
            self._orphan_connections()
            return
        await self._close_connections()
        if self._shutdown_hook is not None:
            await self._shutdown_hook.cancel()
        if self._keeper is not None:
            await self._keeper.sign_out(self.fetch_without_session)

    async def _end_with_loop(self) -> None:
        """Close the connections of an event loop that shuts down. The client stays open for the next loop."""
        if self._owns_sessions():
            await self._end_background_tasks()
            await self._close_connections()

    async def _close_connections(self) -> None:
        sessions, self._sessions = list(self._sessions.values()), {}
        await self._liveness.close()
        for session in sessions:
            await session.close()

    def _owns_sessions(self) -> bool:
        return self._owner == (os.getpid(), asyncio.get_running_loop())

    def close_from_finalizer(self) -> None:
        """Run ``aclose`` from any thread, and wait a limited time for it unless waiting could deadlock."""
        pid, loop = self._owner or (None, None)
        if loop is None or pid != os.getpid() or not loop.is_running():
            return
        closing = asyncio.run_coroutine_threadsafe(self.aclose(), loop)
        if loop is not asyncio._get_running_loop():
            with contextlib.suppress(TimeoutError):
                closing.result(limits.CLIENT_LET_GO_S_MAX)


class _KeeperTransport(Transport):
    """Sends a request of the session keeper. If no server responds, it gives up as early as the waiting call would."""

    def __init__(self, options: Options, contact: first_contact.FirstContact | None) -> None:
        super().__init__(options)
        self._contact = contact

    def _track_first_contact(self, request: Request, now_s: float) -> first_contact.FirstContact | None:
        return self._contact


async def _sign_in_for(request: Request, signing_in: Awaitable[T]) -> T:
    """Await a call of the keeper. Its error is that of an attempt of ``request`` that was never sent."""
    try:
        return await signing_in
    except RaftfsError as error:
        error.outcome = "not_applied" if request.mutation else None
        raise AttemptFailure(error, _NOT_SENT._replace(retryable=False)) from None


async def _read_error_response(response: NodeResponse, endpoint: str) -> RaftfsError:
    if response.method == "HEAD":  # no body names the path, so report the whole URL
        return responses.parse_error(response.status, response.headers, b"", response.url.human_repr())
    return responses.parse_error(response.status, response.headers, await read_response(response), endpoint)


def classify_error_response(error: RaftfsError, request: Request, sender: BodySender | None) -> AttemptFailure:
    set_filenames(error, *request.filenames)
    if isinstance(error, BadAnswer) and request.mutation:
        error.outcome = error.outcome or "unknown"
    retried_codes = RETRIED_BY_CLIENTS if request.upload is None else RETRIED_FOR_UPLOADS
    attempt = classify_response(error.status, error.code, error.outcome, retried=retried_codes, write=request.mutation)
    return AttemptFailure(error, attempt, sender.sent_bytes if sender else 0, from_server=True)


def classify_connection_error(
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
        return AttemptFailure(untrusted, _NOT_SENT)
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
