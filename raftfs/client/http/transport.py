"""Sends a request with retries: rotates through the endpoints, enforces deadlines and classifies failures.

All attempts of a write carry the same idempotency key, so a retry returns the outcome of an earlier attempt instead of
repeating the write. Must never happen: a write is resent without a key, or a body is resumed from an offset that the
store has not confirmed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path
from typing import ClassVar, Final, TypeVar

import aiohttp
from yarl import URL

from raftfs import limits
from raftfs.client.environment import LEASE_VARIABLE
from raftfs.client.http import responses
from raftfs.client.http.body import BytesBody
from raftfs.client.http.connection_limit import ConnectionSlots, NoFreeConnection
from raftfs.client.http.endpoints import QUESTION, Shortcuts, check_folder, judge
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_answer
from raftfs.client.http.resume import Upload
from raftfs.client.http.retry import Budget, Failure, Retries
from raftfs.client.http.send_watchdog import Sending, Watchdog
from raftfs.client.options import Options, check_time
from raftfs.errors import (
    BadAnswer,
    ConfigError,
    DeadlineExceeded,
    NotTrusted,
    Outcome,
    RaftfsError,
    Unavailable,
    UnknownOutcome,
)
from raftfs.models import LeaderStatus
from raftfs.net.sockets import end_when_unacked
from raftfs.net.tls import client_context, explain, name_fault, refused_by_server
from raftfs.net.tokens import make_key
from raftfs.outgoing.liveness import PROBE_TARGET, Health, Heartbeat, Liveness
from raftfs.outgoing.retry_rule import REPEATED_BY_CLIENTS, REPEATED_FOR_UPLOADS, Next, answered, decide, lost
from raftfs.outgoing.sessions import CONNECT_ERRORS, Answer, Connector, new_session
from raftfs.outgoing.uploads import durable_bytes

T = TypeVar("T")
_NOT_LEADING: Final = 307  # a follower's response to a write that it may not forward
_NOT_SENT: Final = lost(connected=False, sent=False)
_NOT_UNDER_A_LEASE = ("/v1/cluster/members", "/v1/cluster/leader")  # servers reject a lease on these
_abandoned: list[aiohttp.ClientSession] = []
"""Sessions of a parent process or a closed event loop. Never closed, because that would affect the parent's sockets."""


def _watched_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Create a socket that detects a dead peer: a machine that loses power does not close its connections."""
    family, kind, protocol, _, _ = address
    sock = socket.socket(family, kind, protocol)
    end_when_unacked(sock, limits.CLIENT_UNACKED_S)
    return sock


class Transport:
    """Sends one client's requests. Bound to one event loop at a time; a new process or loop gets new sessions."""

    _reads_lead: ClassVar[bool] = False

    def __init__(self, options: Options) -> None:
        self.options = options
        self._rng = random.Random()
        self._preferred = 0  # the endpoint that the next request tries first
        self._sessions: dict[bool, aiohttp.ClientSession] = {}  # keyed by whether the request body is long
        self._reset()
        # The process ID and event loop that own the sessions; None before the first request.
        self._owner: tuple[int, asyncio.AbstractEventLoop] | None = None
        self._closed = False
        self._tls: ssl.SSLContext | None = None  # None: the PEM files must be (re)loaded
        self._shortcuts = Shortcuts(options, self._ask_leader, self._rng, reads_lead=self._reads_lead)
        self._checked: set[str] = set()  # their paths passed check_endpoint_path

    def __repr__(self) -> str:
        return f"<Transport to {', '.join(self.options.endpoints)}>"

    async def send(self, request: Request, consume: Callable[[Answer], Awaitable[T]]) -> T:
        """Send a request, retrying until an expected response arrives, and return the result of ``consume`` for it.

        Raises the server's error; Unavailable, DeadlineExceeded or UnknownOutcome at the deadline; BadAnswer; or the
        exception of the body's producer.
        """
        loop = asyncio.get_running_loop()
        options = self.options
        total_s = request.timeout_s
        if total_s is None and not request.transfer:
            total_s = options.deadline_s
        if request.timeout_s is not None:
            check_time("timeout", request.timeout_s)
        budget = Budget(total_s=total_s, idle_s=options.deadline_s, now_s=loop.time())
        retries = Retries(mutation=request.mutation, endpoints=len(options.endpoints), rng=self._rng)
        headers = self._headers(request)
        last: Failure | None = None
        shortcut = await self._shortcuts.find(request, options.endpoints[self._preferred])
        while budget.left_s(loop.time()) > 0:
            index = self._preferred
            endpoint = shortcut or options.endpoints[index]
            try:
                if shortcut is None and endpoint not in self._checked:
                    await self._check_folder(request, endpoint, budget)
                return await self._attempt(request, headers, endpoint, budget, consume, direct=shortcut is not None)
            except Failure as failure:
                last = failure.with_traceback(None)  # the traceback would keep this frame, and thus the body, alive
            except NoFreeConnection as error:
                raise retries.verdict(Failure(error, _NOT_SENT)) from None
            except Exception as error:  # the body's producer failed; an earlier attempt may have been applied
                if retries.maybe_applied:
                    raise UnknownOutcome(
                        f"the write may or may not have been applied, and the retry failed: {error}"
                    ) from error
                raise
            # The endpoints may succeed where the directly addressed member failed.
            elsewhere = last.attempt._replace(passes=last.attempt.passes or last.error.status >= 500)
            if shortcut is not None and decide(elsewhere) is Next.RETRY:
                retries.failed(last, beside=True)
                self._shortcuts.failed()
                shortcut = None
                continue
            retries.failed(last)
            delay_s = retries.delay_s()
            can_start = request.body is None or request.body.can_start
            repeatable = can_start and not retries.exhausted and delay_s < budget.left_s(loop.time())
            if decide(last.attempt, repeatable=repeatable) is not Next.RETRY:
                raise retries.verdict(last) from last.__cause__
            if self._preferred == index:  # unless another call has already advanced it
                self._preferred = (index + 1) % len(options.endpoints)
            if request.on_retry is not None:
                request.on_retry(last.error.detail)
            await asyncio.sleep(delay_s)
        late = DeadlineExceeded("the deadline passed before the request was sent")
        raise retries.verdict(last or Failure(late, _NOT_SENT))

    async def _check_folder(self, request: Request, endpoint: str, budget: Budget) -> None:
        """Raise AttemptFailure if the endpoint's path is below the root of a raftfs server."""
        try:
            await check_folder(endpoint, lambda url: self._attempt(QUESTION, {}, url, budget, judge))
        except ConfigError as error:
            error.outcome = "not_applied" if request.mutation else None
            raise Failure(error, _NOT_SENT._replace(passes=False)) from None
        self._checked.add(endpoint)

    def _headers(self, request: Request) -> dict[str, str]:
        # Request the bytes as they are stored: a compressed response would break ranges and lengths.
        headers = {"Accept-Encoding": "identity", **request.headers}
        if (token := self.options.read_token()) is not None:
            headers["Authorization"] = f"Bearer {token}"
        if request.mutation:
            headers.setdefault("Idempotency-Key", make_key())
            if (claim := os.environ.get(LEASE_VARIABLE)) and not request.target.startswith(_NOT_UNDER_A_LEASE):
                headers.setdefault("Raftfs-Lease", claim)
        if request.body is not None:
            headers.setdefault("Content-Type", "application/octet-stream")
            if request.body.size is not None:
                headers["Content-Length"] = str(request.body.size)
        return headers

    async def _attempt(
        self,
        request: Request,
        headers: Mapping[str, str],
        endpoint: str,
        budget: Budget,
        consume: Callable[[Answer], Awaitable[T]],
        *,
        direct: bool = False,
    ) -> T:
        """Send a request once. ``direct``: to a discovered member, with a shorter timeout and no write forwarding."""
        if request.upload is not None:
            await self._find_offset(request, request.upload, endpoint, budget, direct=direct)
        start = 0 if request.upload is None else request.upload.offset
        body = request.body
        sending = None
        data: bytes | Sending | None = None
        if isinstance(body, BytesBody) and len(body.data) <= limits.BUFFERED_BODY_BYTES_MAX and not start:
            data, body = body.data, None
        long_body = body is not None
        self.session(long_body=long_body)
        slots = self._turns[long_body]
        idle_s = self._idle_s(request, direct=direct)
        watchdog = Watchdog(idle_s, budget, slots)
        if body is not None:
            data = sending = Sending(body, watchdog, start)
            if start and body.size is not None:
                headers = {**headers, "Content-Length": str(body.size - start)}
        await slots.acquire(budget)
        if not request.transfer or request.timeout_s is not None:
            headers = {**headers, "Raftfs-Timeout": self._server_time(budget, mutation=request.mutation)}
        try:
            async with watchdog:
                try:
                    url = request.url(endpoint, direct=direct)
                    with self._heartbeat(request, endpoint, idle_s, budget, watchdog.extend, watchdog):
                        response = await self._exchange(endpoint, request.method, url, headers, data)
                except BaseException:
                    slots.release()
                    raise
                if response.connection is None or _is_long(response):
                    slots.release()
                else:
                    response.connection.add_callback(slots.release)
                try:
                    result = await self._accept(request, response, endpoint, consume, direct=direct)
                except BaseException:
                    response.close()
                    raise
        except (RaftfsError, aiohttp.ClientError, OSError, asyncio.IncompleteReadError) as error:
            if sending is not None and sending.error is not None:
                raise sending.error  # noqa: B904  # the caller gets its producer's exception unchanged
            if isinstance(error, RaftfsError):
                raise judge_answer(error, request, sending) from None
            failure = judge_loss(error, sending, endpoint, request.mutation)
            if isinstance(failure.error, NotTrusted):
                self._tls = None  # the files may have been renewed since they were read
            raise failure from error
        if isinstance(data, bytes) and request.body is not None:
            request.body.moved(len(data))
        return result

    def _idle_s(self, request: Request, *, direct: bool) -> float:
        """Return how long an attempt may go without sending or receiving anything."""
        if not direct:
            return self.options.attempt_s
        most_s = limits.CLIENT_SHORTCUT_S_MAX if request.is_small else limits.CLIENT_SHORTCUT_IDLE_S
        return min(self.options.attempt_s, most_s)

    def _heartbeat(
        self, request: Request, endpoint: str, idle_s: float, budget: Budget, extend: Callable[[float], None],
        watchdog: Watchdog | None = None,
    ) -> contextlib.AbstractContextManager[None]:  # fmt: skip
        """Return a context that extends an attempt beyond ``idle_s``: a read while its server is alive, and a write
        while its server is replicating chunks. A HEAD is never slow, so its silence means a stalled connection."""
        if request.may_write_chunks:
            return Heartbeat(
                self._liveness, endpoint, idle_s, Health.TRANSFERRING, budget.end_s, extend,
                on_transfer=partial(self._note_transfer, request, budget),
                moved_s=lambda: 0.0 if watchdog is None else watchdog.moved_s,
            )  # fmt: skip
        if request.mutation or request is QUESTION or request.method == "HEAD":
            return contextlib.nullcontext()
        needed = Health.RUNNING if request.query.get("consistency") in ("stale", "bounded") else Health.READY
        on_transfer = partial(self._note_transfer, request, budget) if request.target.startswith("/v1/files/") else None
        return Heartbeat(self._liveness, endpoint, idle_s, needed, budget.end_s, extend, on_transfer=on_transfer)

    def _note_transfer(self, request: Request, budget: Budget) -> None:
        """Count chunk transfers between members as progress, for this call and for calls waiting for a connection."""
        now_s = self._turns[True].moved_s = asyncio.get_running_loop().time()
        if request.timeout_s is None:
            budget.server_transfers(now_s)

    async def _probe(self, endpoint: str) -> Answer:
        """Send a liveness probe. It bypasses the connection limit, because waiting reads may hold all permits."""
        return await self._exchange(endpoint, "GET", URL(endpoint + PROBE_TARGET, encoded=True), {}, None)

    @staticmethod
    async def _accept(
        request: Request, response: Answer, endpoint: str, consume: Callable[[Answer], Awaitable[T]], *, direct: bool
    ) -> T:
        """Return the result of ``consume`` for a response. Raises RaftfsError if its status is unexpected."""
        if direct and response.status == _NOT_LEADING:
            raise Unavailable(f"{endpoint} is no longer the leader", outcome="not_applied")
        if not request.is_answered_by(response.status):
            raise await _answered(response, endpoint)
        return await consume(response)

    async def _exchange(
        self, endpoint: str, method: str, url: URL, headers: Mapping[str, str], data: bytes | Sending | None
    ) -> Answer:
        """Send a request, and return once the response headers have arrived. Raises aiohttp.ClientError, OSError."""
        return await self.session(long_body=isinstance(data, Sending)).request(
            method, url, headers=headers, data=data, allow_redirects=False, ssl=self._context(endpoint)
        )

    async def _find_offset(
        self, request: Request, upload: Upload, endpoint: str, budget: Budget, *, direct: bool
    ) -> None:
        """Set the upload's offset to the number of bytes that the store holds durably. Raises AttemptFailure."""
        if not upload.begun:
            upload.begun, upload.on_found = True, None
            return

        async def consume(response: Answer) -> int:
            return durable_bytes(response.headers)

        question = Request("HEAD", upload.target)
        try:
            held = await self._attempt(question, self._headers(question), endpoint, budget, consume, direct=direct)
        except Failure as failure:
            if failure.attempt.passes:
                raise
            held = 0  # no such upload, or an error that the PUT will report with its outcome
        upload.note(held)
        if request.body is not None:
            request.body.moved(held)

    async def _ask_leader(self, url: str) -> LeaderStatus | None:
        """Query a server for the leader. No token is sent, because the URL may belong to another server."""
        budget = Budget(total_s=limits.CLIENT_LOOK_S_MAX, idle_s=0.0, now_s=asyncio.get_running_loop().time())
        try:
            return await self._attempt(QUESTION, {}, url, budget, partial(responses.read_model, LeaderStatus))
        except (Failure, NoFreeConnection):
            return None

    def _context(self, endpoint: str) -> ssl.SSLContext | bool:
        """Return the TLS context for an endpoint, loading the PEM files on first use. Raises ConfigError."""
        if not endpoint.startswith("https://"):
            return True
        if self._tls is None:
            names = (self.options.ca, self.options.cert, self.options.key)
            ca, cert, key = (None if name is None else Path(name) for name in names)
            try:
                self._tls = client_context(ca, cert, key)
            except OSError as error:  # includes ssl.SSLError
                raise ConfigError(name_fault(error, cert, key, ca)) from error
        return self._tls

    def _server_time(self, budget: Budget, *, mutation: bool) -> str:
        """Return the Raftfs-Timeout value: slightly less than the client's limit, so that the response arrives in time.
        A single attempt of a read may use all of the call's remaining time."""
        most_s = self.options.attempt_s if mutation else limits.REQUEST_DEADLINE_S_MAX
        left_s = min(budget.left_s(asyncio.get_running_loop().time()), most_s)
        return f"{max(0.05, left_s - min(0.5, left_s / 10)):.3f}"

    def session(self, *, long_body: bool = False) -> aiohttp.ClientSession:
        """Return this process's and loop's session. Raises RuntimeError after ``aclose`` or on a second open loop."""
        if self._closed:
            raise RuntimeError("this raftfs client is closed; connect again")
        owner = (os.getpid(), asyncio.get_running_loop())
        if self._owner is not None and self._owner != owner:
            if self._owner[0] == owner[0] and not self._owner[1].is_closed():
                raise RuntimeError("this raftfs client belongs to another event loop that is still open")
            _abandoned.extend(self._sessions.values())
            self._sessions = {}
            self._reset()
        self._owner = owner
        if long_body not in self._sessions:
            self._sessions[long_body] = self._new_session(long_body)
        return self._sessions[long_body]

    def _reset(self) -> None:
        """Create new limiters. Long bodies and downloads have their own, so that small requests never wait for them."""
        self._turns = {long_body: ConnectionSlots(limits.CLIENT_CONNECTIONS_MAX) for long_body in (False, True)}
        self.downloads = ConnectionSlots(limits.CLIENT_CONNECTIONS_MAX)
        self._liveness = Liveness(self._probe)

    def _new_session(self, long_body: bool) -> aiohttp.ClientSession:
        # Linux also applies the ACK timeout when a live but busy server's buffer stays full. Resending the whole body
        # would add to its load, so long bodies rely on the watchdog alone.
        socket_factory = None if long_body else _watched_socket
        return new_session(
            Connector(limit=0, socket_factory=socket_factory),  # ConnectionLimiter enforces the limit
            self.options.connect_s,
            read_bufsize=limits.CLIENT_BLOCK_BYTES,
            headers={"User-Agent": "raftfs-python"},
        )

    async def aclose(self) -> None:
        """Close the connections. Idempotent, and safe in a forked child, where the parent's connections stay open."""
        self._closed = True
        sessions, self._sessions = list(self._sessions.values()), {}
        if not self._is_at_home():
            _abandoned.extend(sessions)
            return
        await self._liveness.close()
        for session in sessions:
            await session.close()

    def _is_at_home(self) -> bool:
        return self._owner == (os.getpid(), asyncio.get_running_loop())

    def abandon(self) -> None:
        """Run ``aclose`` from any thread. Waits, for a limited time, only if that cannot deadlock."""
        pid, loop = self._owner or (None, None)
        if loop is None or pid != os.getpid() or not loop.is_running():
            return
        closing = asyncio.run_coroutine_threadsafe(self.aclose(), loop)
        if loop is not asyncio._get_running_loop():
            with contextlib.suppress(TimeoutError):
                closing.result(limits.CLIENT_LET_GO_S_MAX)


def _is_long(response: Answer) -> bool:
    """Return True if the body may take long to read, as for a watch or a large file."""
    return response.content_length is None or response.content_length > limits.CLIENT_BLOCK_BYTES


async def _answered(response: Answer, endpoint: str) -> RaftfsError:
    if response.method == "HEAD":  # no body names the path, so report the whole URL
        return responses.error_of(response.status, response.headers, b"", response.url.human_repr())
    return responses.error_of(response.status, response.headers, await read_answer(response), endpoint)


def judge_answer(error: RaftfsError, request: Request, sending: Sending | None) -> Failure:
    if isinstance(error, BadAnswer) and request.mutation:
        error.outcome = error.outcome or "unknown"
    repeated = REPEATED_BY_CLIENTS if request.upload is None else REPEATED_FOR_UPLOADS
    attempt = answered(error.status, error.code, error.outcome, repeated=repeated, write=request.mutation)
    return Failure(error, attempt, sending.sent_bytes if sending else 0, from_server=True)


def judge_loss(error: Exception, sending: Sending | None, endpoint: str, mutation: bool) -> Failure:
    not_connected = isinstance(error, CONNECT_ERRORS)
    attempt = lost(connected=not not_connected, sent=sending is None or sending.complete, write=mutation)
    sent_bytes = sending.sent_bytes if sending else 0
    if isinstance(error, aiohttp.ClientResponseError):
        why = f"{endpoint} sent an invalid HTTP response: {error.message or error}"
        outcome: Outcome | None = None if not mutation else "unknown" if attempt.doubtful else "not_applied"
        return Failure(BadAnswer(why, outcome=outcome), attempt._replace(passes=False))
    found: RaftfsError
    distrust = explain(error) if endpoint.startswith("https://") else None
    if distrust is not None and (not_connected or refused_by_server(error)):
        return Failure(NotTrusted(f"cannot reach {endpoint}: {distrust}"), _NOT_SENT)
    if isinstance(error, TimeoutError) and not not_connected:
        found = DeadlineExceeded(f"{endpoint} did not respond in time")
    elif not_connected:
        number = error.errno if isinstance(error, aiohttp.ClientConnectorError) else None
        # The system's message is clearer than aiohttp's. A DNS failure has a negative errno.
        found = Unavailable(f"cannot reach {endpoint}: {os.strerror(number) if number and number > 0 else error}")
    else:
        found = Unavailable(f"lost the connection to {endpoint}: {error}")
    return Failure(found, attempt, sent_bytes)
