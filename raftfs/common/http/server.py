"""The HTTP server: listening, connection limits, idle timeouts and graceful shutdown."""

import asyncio
import heapq
import logging
import os
import resource
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Self

from raftfs.common.contexts import fresh_context
from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.admission.policy import AdmissionPolicy, ApiAdmissionPolicy
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.connection_shares import ConnectionShares
from raftfs.common.http.connections.aiohttp_server import AiohttpExchange, AiohttpServer, warn_if_aiohttp_unsupported
from raftfs.common.http.connections.connection import HttpConnection
from raftfs.common.http.connections.excess_connections import ExcessConnections
from raftfs.common.http.dispatcher import HttpApp, RequestDispatcher
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE, FastPathCall, FastPathHandler, FastPathWriter
from raftfs.common.http.http11 import encode_response
from raftfs.common.http.proxies import NO_PROXIES, Headers, ReverseProxies
from raftfs.common.http.request import ClientInfo, ConnectionPeer, Request
from raftfs.common.http.response import problem_response
from raftfs.common.net.addresses import split_listen_address
from raftfs.common.net.listener import (
    BacklogDrainer,
    PlainListener,
    TlsListener,
    bind_sockets,
    start_plain_connection,
    stop_listening,
)
from raftfs.common.net.resolver import resolve_listen_address_blocking
from raftfs.common.net.shared_listener import SharedListener
from raftfs.common.net.tls import Contexts
from raftfs.common.tracebacks import drop_variables_from_logs
from raftfs.common.workers import Budget, Gauge, Worker, current_worker, per_worker
from raftfs.errors import TlsRequired
from raftfs.limits import HTTP_CONNECTIONS_MAX, TLS_HANDSHAKES_MAX, TOKEN_CONNECTIONS_MAX

HTTP_CONNECTIONS_ENDED_PERCENTS: Final = 1  # share of the connection limit that is freed by closing idle connections
KEEP_ALIVE_S: Final = 75.0  # a connection is closed after this time without a complete request

_LISTEN_BACKLOG = 4096
_IDLE_SWEEPS = 4  # scans for idle connections per ``keep_alive_s``
_EVICTION_PAUSE_FACTOR = 20  # of the time that an unsuccessful search for idle connections took
_PUBLISH_S = 1.0  # how often a worker publishes the metrics that it does not keep in shared memory
_CONNECTIONS = Budget(Gauge.CONNECTIONS, HTTP_CONNECTIONS_MAX)


class HttpServer:
    """Serves ``app`` on ``address`` (host:port; port 0 picks a free one) inside ``async with``, which sets ``url``.

    On exit, it stops listening, cancels endless responses, and gives other requests ``grace_s`` to finish. At
    ``connections_max``, idle connections are closed, or new ones are rejected if none is idle: the journal, database,
    chunks and peers need the remaining file descriptors. ``keep_alive_s`` is the idle timeout. ``dispatcher`` replaces
    the default one, for a different error format. ``fast_path`` is offered each simple request first.
    ``admission_policy`` replaces that of the HTTP API.

    In a worker process, the server accepts from the sockets that its supervisor has bound to ``address``.
    """

    def __init__(
        self,
        app: HttpApp,
        address: str,
        *,
        tls: Contexts | None = None,
        grace_s: float = 5.0,
        connections_max: int | None = None,
        keep_alive_s: float = KEEP_ALIVE_S,
        proxies: ReverseProxies = NO_PROXIES,
        dispatcher: RequestDispatcher | None = None,
        fast_path: FastPathHandler | None = None,
        admission_policy: AdmissionPolicy | None = None,
    ) -> None:
        self._app, self._proxies = app, proxies
        # The fast path does not support a reverse proxy's path prefix.
        self._fast_path = None if proxies.path_prefix or _is_fast_path_off() else fast_path
        self._host, self._port = _split_allowing_port_zero(address)
        self._grace_s = grace_s
        self._connections_max, self._keep_alive_s = connections_max or _default_connections_max(), keep_alive_s
        self._shares = ConnectionShares(_token_connections_max(self._connections_max))
        self._tls = tls
        self._admission_policy = admission_policy or ApiAdmissionPolicy(proxies.path_prefix)
        self.admission: AdmissionController
        self._listener: TlsListener | PlainListener | None = None
        self._backlog: BacklogDrainer | None = None
        self._shared_listener: SharedListener | None = None
        self._publish_timer: asyncio.TimerHandle | None = None
        self.aiohttp_server: AiohttpServer  # handles the requests that are not simple
        self.connections: set[HttpConnection] = set()
        self._idle_timer: asyncio.TimerHandle | None = None
        self._next_eviction_s = 0.0
        self.excess_connections: ExcessConnections
        self.dispatcher, self.is_closing = dispatcher or RequestDispatcher(app, proxies), False
        self._clock: Callable[[], float]
        self.url = ""

    def __repr__(self) -> str:
        return f"<HttpServer {self.url!r}, {len(self.connections)} connections>"

    async def __aenter__(self) -> Self:
        drop_variables_from_logs()
        warn_if_aiohttp_unsupported()
        self._clock = asyncio.get_running_loop().time
        waiting_max = max(1, self._connections_max * 4 // 5)  # another client must still get a connection
        self.admission = AdmissionController(self._admission_policy, self._app.metrics, waiting_max)
        self.dispatcher.admission = self.admission
        self.excess_connections = ExcessConnections(self.admission, self._connections_max // 4)
        self.aiohttp_server = AiohttpServer(self._dispatch_aiohttp_request, self._app.metrics, self._keep_alive_s)
        worker = current_worker()
        if worker is None:
            host, port = await self._listen()
        else:
            host, port = self._listen_as_worker(worker)
            self._publish_metrics()
        scheme = "http" if self._tls is None else "https"
        self.url = f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"
        self._sweep_idle_connections()
        return self

    async def _listen(self) -> tuple[str, int]:
        """Start listening, and return the bound host and port."""
        if self._tls is None:
            self._listener = PlainListener(partial(HttpConnection, self))
            await self._listener.start(self._host, self._port, backlog=_LISTEN_BACKLOG)
            self._backlog = BacklogDrainer(self._listener, partial(HttpConnection, self))
        else:
            self._listener = self._create_tls_listener(self._tls)
            await self._listener.start(self._host, self._port, backlog=_LISTEN_BACKLOG)
        host, port = self._listener.sockets[0].getsockname()[:2]
        return host, port

    def _listen_as_worker(self, worker: Worker) -> tuple[str, int]:
        sockets = worker.group.sockets
        start_connection: Callable[[socket.socket, str], asyncio.Task[None]] = self._start_plain_connection
        if self._tls is not None:
            self._listener = self._create_tls_listener(self._tls)
            start_connection = self._listener.start_handshake
        self._shared_listener = SharedListener(worker, sockets, start_connection, lambda: len(self.connections))
        self._shared_listener.start()
        host, port = sockets[0].getsockname()[:2]
        return host, port

    def _create_tls_listener(self, tls: Contexts) -> TlsListener:
        handshakes_max = max(TLS_HANDSHAKES_MAX, self._connections_max // 8)  # each has two file descriptors
        return TlsListener(
            "client",
            tls,
            partial(HttpConnection, self),
            plain=_tls_required_response,
            handshakes_max=handshakes_max,
            count_connections=lambda: len(self.connections),
        )

    def _start_plain_connection(self, conn: socket.socket, address: str) -> asyncio.Task[None]:
        return asyncio.create_task(start_plain_connection(partial(HttpConnection, self), conn))

    def _publish_metrics(self) -> None:
        self._publish_timer = asyncio.get_running_loop().call_later(_PUBLISH_S, self._publish_metrics)
        self._app.metrics.publish()

    async def __aexit__(self, *_: object) -> None:
        self.is_closing = True
        if self._shared_listener is not None:
            self._shared_listener.close()
        if self._backlog is not None:
            await self._backlog.close()
        if self._listener is not None:
            await stop_listening(self._listener)
            if isinstance(self._listener, TlsListener):
                await self._listener.wait_closed()
        if self._shared_listener is not None:
            await self._shared_listener.wait_closed()
        for timer in (self._idle_timer, self._publish_timer):
            if timer is not None:
                timer.cancel()
        self.admission.close()
        self.excess_connections.close()
        self.dispatcher.cancel_endless_responses()
        shutdowns = [connection.shutdown(self._grace_s) for connection in self.connections]
        await asyncio.gather(self.aiohttp_server.shutdown(self._grace_s), *shutdowns)

    # --- called by connections -----------------------------------------------------------------------------------

    def try_register(self, connection: HttpConnection) -> bool:
        """Register a new connection. Return False at the connection limit."""
        if self._backlog is not None:
            self._backlog.accept_queued_connections()
        connections_max = min(self._connections_max, _CONNECTIONS.limit)
        if len(self.connections) >= connections_max and not self._evict_idle_connections():
            return False
        self.connections.add(connection)
        return True

    def release(self, connection: HttpConnection) -> None:
        """Forget a connection that has been closed."""
        self.connections.discard(connection)
        if self._shared_listener is not None:
            self._shared_listener.publish_load()

    def create_request(
        self, method: str, target: str, headers: Headers, body: RequestBody, peer: ConnectionPeer, ticket: Ticket | None
    ) -> Request:
        client = ClientInfo(self._proxies.client_address(peer.address, headers))
        request = Request(
            method, target, headers, body, self._app.deadline_s, peer, client, shares=self._shares, clock=self._clock
        )
        request.ticket = ticket
        if not body.is_complete:
            body.on_buffered_slowly = request.extend_deadline
            if ticket is not None:
                ticket.follow(body)
        return request

    def try_fast_path(self, request: Request, writer: FastPathWriter) -> FastPathCall | None:
        """Start a request on the fast path. Return None if it has to take the slow path."""
        if self._fast_path is None:
            return None
        call = FastPathCall(self.dispatcher, writer, request)
        return call if fresh_context().run(call.begin, self._fast_path) else None

    async def _dispatch_aiohttp_request(self, writer: AiohttpExchange) -> None:
        if writer.ticket is None:
            writer.ticket = self.admission.issue(writer.method, writer.target, writer.headers, writer.body.size)
        ticket = writer.ticket
        try:
            if ticket is not None and not ticket.is_admitted:
                is_admitted = await self.admission.wait(ticket, writer.buffered_bytes_max)
                if not is_admitted or writer.has_client_left():
                    await writer.reject(self.admission.rejection(writer.method))
                    return
            request = self.create_request(
                writer.method, writer.target, writer.headers, writer.body, writer.peer, ticket
            )
            await self.dispatcher.dispatch(request, writer, writer.rejection)
        finally:
            if ticket is not None:
                ticket.release()

    def _evict_idle_connections(self) -> bool:
        """Close the connections that have been idle the longest, so that clients that hold connections open or send
        requests byte by byte cannot lock others out. Return False if no connection is idle."""
        now_s = time.monotonic()
        if now_s < self._next_eviction_s:
            return False
        idle = [connection for connection in self.connections if connection.is_idle]
        count = max(1, self._connections_max * HTTP_CONNECTIONS_ENDED_PERCENTS // 100)
        if len(idle) < count and count > 1:  # searching thousands of connections for each new one adds to an overload
            self._next_eviction_s = now_s + _EVICTION_PAUSE_FACTOR * (time.monotonic() - now_s)
        for each in heapq.nsmallest(count, idle, key=lambda one: one.idle_since_s):
            each.evict()
        return bool(idle)

    def _sweep_idle_connections(self) -> None:
        """Close the connections whose keep-alive has expired, and schedule the next sweep."""
        loop = asyncio.get_running_loop()
        self._idle_timer = loop.call_later(self._keep_alive_s / _IDLE_SWEEPS, self._sweep_idle_connections)
        oldest_s = time.monotonic() - self._keep_alive_s
        for connection in [each for each in self.connections if each.idle_since_s < oldest_s and each.is_idle]:
            connection.close()


def bind_for_workers(address: str) -> list[socket.socket]:
    """Listen on host:port for workers that are forked later. Raises OSError, also if the port is in use."""
    host, port = _split_allowing_port_zero(address)
    return bind_sockets(resolve_listen_address_blocking(host), port, _LISTEN_BACKLOG)


def _default_connections_max() -> int:
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return HTTP_CONNECTIONS_MAX if files == resource.RLIM_INFINITY else min(HTTP_CONNECTIONS_MAX, files // 2)


def _token_connections_max(connections_max: int) -> int:
    """Return half of the connections, or fewer if open files are scarce: relaying a download takes four."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    limit = min(per_worker(TOKEN_CONNECTIONS_MAX), max(1, connections_max // 2))
    return limit if files == resource.RLIM_INFINITY else min(limit, files // 8)


def _split_allowing_port_zero(address: str) -> tuple[str | None, int]:
    host, _, port = address.rpartition(":")
    return (host.strip("[]"), 0) if host and port == "0" else split_listen_address(address)


_TLS_REQUIRED = encode_response(problem_response(TlsRequired(), write=False), close=True)


def _tls_required_response(first: bytes) -> bytes:
    """Return the error response for a plain-text request on a TLS port. ``first`` is the start of that request."""
    head, _, body = _TLS_REQUIRED.partition(b"\r\n\r\n")
    return head + b"\r\n\r\n" + (b"" if first.startswith(b"HEAD ") else body)


def _is_fast_path_off() -> bool:
    value = os.environ.get(FAST_PATH_VARIABLE, "")
    if value not in ("", "on", "off"):
        logging.getLogger(__name__).warning("ignoring %s=%s: the values are on and off", FAST_PATH_VARIABLE, value)
    return value == "off"
