"""``Channel``: the connections to a cluster, and the knowledge of its routes. All callers of a gateway share one.

Must never happen: a channel adds a token to a request, or keeps anything that contains a caller's token.
"""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import os
import random
import socket
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final
from weakref import WeakSet

import aiohttp
from yarl import URL

from raftfs import limits
from raftfs.client.http.request import Request
from raftfs.client.http.routing.cluster_load import ClusterLoad
from raftfs.client.http.routing.endpoints import DirectRouter
from raftfs.client.http.routing.failover import Failover
from raftfs.client.http.send_watchdog import BodySender
from raftfs.client.http.socket_watch import SocketWatch
from raftfs.client.http.write_buffers import WriteBufferPool
from raftfs.client.options import Options
from raftfs.common.contexts import fresh_context
from raftfs.common.fork_hooks import never_finalize
from raftfs.common.limit_waits import LimitWaits
from raftfs.common.loop_shutdown import ShutdownHook
from raftfs.common.net.sockets import end_when_unacked
from raftfs.common.net.tls import client_context, explain_certificate_error
from raftfs.common.outgoing.liveness import PROBE_TARGET, LivenessProber
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool
from raftfs.common.outgoing.route_log import RouteLog
from raftfs.common.outgoing.sessions import NodeConnector, NodeResponse, discard_session, new_session
from raftfs.common.protocol.headers import LIBRARY_USER_AGENT
from raftfs.errors import ConfigError
from raftfs.models import LeaderStatus

CLIENT_LOOK_LOADED_S_MAX: Final = 2.0  # per query for the list of members, if other responses are slow too
CLIENT_UNACKED_S: Final = 3  # a host that acknowledges nothing for this long has lost its power or its network


@dataclass(frozen=True)
class Profile:
    """How a kind of program uses its channel. The defaults are the client library's.

    - ``leader_reads``: see ``DirectRouter``.
    - ``always_multiplexes``: all small requests travel in frames. Otherwise, a client that sends few requests, or
      reaches the cluster through a proxy, uses plain HTTP.
    - ``is_unattended``: a call waits for a server until its deadline; see ``first_contact``.
    - ``prefers_local_member``: for long downloads; see ``download_routing``.
    - ``requires_auth``: only a node with access control may execute the requests; see ``header_names.AUTH``.
    - ``create_route_log``: only a server logs the members that it avoids.
    """

    leader_reads: bool = False
    always_multiplexes: bool = False
    is_unattended: bool = False
    prefers_local_member: bool = False
    requires_auth: bool = False
    create_route_log: Callable[[], RouteLog] | None = None
    transfers_max: int = limits.CLIENT_CONNECTIONS_MAX  # large uploads of one caller, and as many downloads
    read_buffer_bytes: int = limits.CLIENT_BLOCK_BYTES  # aiohttp buffers twice this size of a response
    connection_waits: LimitWaits | None = None  # only a server has metrics


class Channel:
    """Bound to one event loop at a time; a new process or loop gets new connections, and a new ``generation``."""

    def __init__(self, options: Options, profile: Profile) -> None:
        self.options = options
        self.profile = profile
        self.failover = Failover(options, partial(self._get_over_http, headers={}))
        self.load = ClusterLoad()
        self.route_log = None if profile.create_route_log is None else profile.create_route_log()
        self.rng = random.Random()
        self.checked_endpoints: set[str] = set()  # their paths passed check_endpoint_path
        self.generation = 0
        self._sessions: dict[bool, aiohttp.ClientSession] = {}  # keyed by whether the request body is long
        self._sockets = WeakSet[socket.socket]()
        self._shutdown_hook: ShutdownHook | None = None
        self._reset_loop_state()
        # The process ID and event loop that own the sessions; None before the first request.
        self._owner: tuple[int, asyncio.AbstractEventLoop] | None = None
        self._closed = False
        self._cached_tls: ssl.SSLContext | None = None  # None: the PEM files must be (re)loaded
        self._expects_long_file = False  # the last file that was read over HTTP would not have fitted into a frame

    def _reset_loop_state(self) -> None:
        # A new router counts the requests anew, so that a short-lived loop starts no connections in the background.
        self.router = DirectRouter(
            self.options, self._query_leader, leader_reads=self.profile.leader_reads, route_log=self.route_log
        )
        self.bulk_router = DirectRouter(self.options, self._query_leader)
        self.liveness = LivenessProber(partial(self.get, target=PROBE_TARGET, headers={}))
        self.write_buffers = WriteBufferPool()
        self._pool = MultiplexedPool(self._sockets.add, unacked_s=CLIENT_UNACKED_S)
        self._background_tasks: set[asyncio.Task[None]] = set()
        self._cleanups: set[asyncio.Task[None]] = set()

    async def send_http(
        self,
        endpoint: str,
        method: str,
        url: URL,
        headers: Mapping[str, str],
        data: bytes | BodySender | None,
        watch: SocketWatch | None = None,
    ) -> NodeResponse:
        """Send a request, and return once the response headers have arrived. Raises aiohttp.ClientError, OSError."""
        sent_s = asyncio.get_running_loop().time()
        payload = data if watch is None or data is None else watch.payload(data)
        # Redirects are not followed, so that only the configured servers respond. ``Expect: 100-continue`` would not
        # help, because a frontend answers it before the leader has checked the preconditions.
        response = await self.get_session(long_body=isinstance(data, BodySender)).request(
            method, url, headers=headers, data=payload, allow_redirects=False, ssl=self._tls_context(endpoint)
        )
        self._pool.record_http_transfer(endpoint, response, sent_s)
        if method == "GET" and url.raw_path.startswith("/v1/files/"):
            self._expects_long_file = (response.content_length or 0) > limits.FRAMED_BODY_BYTES_MIN
        return response

    async def get(self, server: str, target: str, headers: Mapping[str, str]) -> NodeResponse:
        """Send one GET, in a frame if possible. It bypasses the connection limits, which waiting reads may exhaust."""
        connection = self.multiplexed_connection(server)
        response = None if connection is None else await connection.request("GET", target, headers, b"")
        return response or await self._get_over_http(server, target, headers)

    async def _get_over_http(self, server: str, target: str, headers: Mapping[str, str]) -> NodeResponse:
        return await self.send_http(server, "GET", URL(server + target, encoded=True), headers, None)

    def may_multiplex(self, request: Request, *, direct: bool) -> bool:
        if self.profile.always_multiplexes:
            return True
        if request.method == "GET":  # a file that does not fit costs a second request
            return direct and not self._expects_long_file
        return direct and not request.may_write_chunks

    def multiplexed_connection(self, server: str) -> MultiplexedConnection | None:
        """Return None if there is none, or if it is full: one caller's backlog must not hold up the others."""
        connection = self._pool.get(server, self._tls_context(server))
        return None if connection is None or connection.is_full else connection

    def start_multiplexing(self, endpoint: str) -> None:
        # An endpoint with a path is a proxy, whose root may belong to another server.
        if not self._closed and URL(endpoint).path == "/":
            self._pool.connect_in_background(endpoint, self._tls_context(endpoint))

    async def _query_leader(self, url: str) -> LeaderStatus | None:
        """Query a server for the leader. No token is sent, because the URL may belong to another server. The query
        bypasses the connection limit, because under load it would time out in that queue."""
        timeout_s = min(self.load.adjusted_timeout_s(limits.CLIENT_LOOK_S_MAX), CLIENT_LOOK_LOADED_S_MAX)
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

    def reload_tls_files(self) -> None:
        self._cached_tls = None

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
            self.generation += 1
        if self._owner != owner:
            self._owner = owner
            self._shutdown_hook = ShutdownHook(self._end_with_loop)
            self.failover.start()
        if long_body not in self._sessions:
            self._sessions[long_body] = self._new_session(long_body)
        return self._sessions[long_body]

    def _orphan_connections(self) -> None:
        """Give up the connections of another process or event loop."""
        if self._owner is None or self._owner[1].is_closed():  # without a shutdown, which would have left nothing
            self.close_sockets()
            for session in self._sessions.values():
                discard_session(session)
        elif self._sessions:
            # Closing them would remove the parent's sockets from the selector that both processes share.
            never_finalize([self._pool, *self._sessions.values()])
        self._sessions = {}
        self._sockets = WeakSet()

    def close_sockets(self) -> None:
        """Close the descriptors of all connections, whose event loop must never run again in this process."""
        for sock in list(self._sockets):
            with contextlib.suppress(OSError):
                sock.close()

    def _new_session(self, long_body: bool) -> aiohttp.ClientSession:
        # Linux also applies the ACK timeout when a live but busy server's buffer stays full. Resending the whole body
        # would add to its load, so long bodies rely on the watchdog alone.
        on_socket = partial(_prepare_socket, self._sockets, has_ack_timeout=not long_body)
        return new_session(
            NodeConnector(limit=0, on_socket=on_socket),  # ConnectionLimiter enforces the limit
            self.options.connect_s,
            read_bufsize=self.profile.read_buffer_bytes,
            headers={"User-Agent": LIBRARY_USER_AGENT},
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

    async def aclose(self, sign_out: Callable[[], Awaitable[None]]) -> None:
        """Close the connections. Idempotent, and safe in a forked child, where the parent's connections stay open.
        ``sign_out`` sends the last request, after the cleanups that need the session."""
        if self._owns_sessions():
            self.write_buffers.discard_all()
            await self._end_background_tasks()
            await sign_out()
        self._closed = True
        await self.failover.close()
        if not self._owns_sessions():
            self._orphan_connections()
            return
        await self._close_connections()
        if self._shutdown_hook is not None:
            await self._shutdown_hook.cancel()

    async def _end_with_loop(self) -> None:
        """Close the connections of an event loop that shuts down. The client stays open for the next loop."""
        if self._owns_sessions():
            await self._end_background_tasks()
            await self._close_connections()

    async def _close_connections(self) -> None:
        sessions, self._sessions = list(self._sessions.values()), {}
        await self.liveness.close()
        for session in sessions:
            await session.close()
        await self._pool.close()

    def _owns_sessions(self) -> bool:
        return self._owner == (os.getpid(), asyncio.get_running_loop())

    def run_from_finalizer(self, close: Callable[[], Coroutine[None, None, None]]) -> None:
        """Run ``close`` from any thread, and wait a limited time for it unless waiting could deadlock."""
        pid, loop = self._owner or (None, None)
        if pid != os.getpid():
            self._orphan_connections()
            return
        if loop is None or not loop.is_running():
            return
        closing = asyncio.run_coroutine_threadsafe(close(), loop)
        if loop is not asyncio._get_running_loop():
            concurrent.futures.wait([closing], limits.CLIENT_LET_GO_S_MAX)
            if closing.done():
                closing.result()


def _prepare_socket(sockets: WeakSet[socket.socket], sock: socket.socket, *, has_ack_timeout: bool) -> None:
    """Add a new socket to ``sockets``. The timeout detects a dead peer: a machine that loses power does not close its
    connections."""
    sockets.add(sock)
    if has_ack_timeout:
        end_when_unacked(sock, CLIENT_UNACKED_S)
