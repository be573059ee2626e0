"""The listeners of all servers, with and without TLS.

The TLS listener uses the newest certificate for each handshake and limits concurrent handshakes. asyncio's own server
would keep one TLS context forever, and let any number of silent connections wait for a handshake.
"""

import asyncio
import contextlib
import errno
import logging
import os
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Final

lazy from cachetools import FIFOCache

from raftfs.common.net.resolver import RESOLVER, Resolver
from raftfs.common.net.small_tls_buffers import accept_with_small_buffers
from raftfs.common.net.sockets import enable_keepalive
from raftfs.common.net.tls import Contexts, describe_expiry
from raftfs.common.workers import per_worker
from raftfs.limits import TLS_HANDSHAKES_MAX

log = logging.getLogger(__name__)

TLS_HANDSHAKE_S_MAX: Final = 5.0
TLS_REFUSALS_LOGGED_MAX: Final = 64  # addresses and reasons that are remembered, to log each once a minute

_LARGE_BUFFERS_CONNECTIONS_MAX: Final = 100  # a server with this many connections gives new ones small buffers
_STARTING_MAX: Final = 1024  # large, because admission control cannot see a request in the accept queue
_OUT_OF_RESOURCES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_ACCEPT_BACKOFF_S: Final = 0.5
_TLS_HANDSHAKE_BYTE: Final = b"\x16"
"""The first byte of every TLS connection (RFC 8446, 5.1: the content type of a handshake record)."""
_LOG_INTERVAL_S: Final = 60.0
_PEEK_BYTES: Final = 16
_NOT_TLS_REASON: Final = "the client did not use TLS"


class TlsListener:
    """Accepts TLS connections on all addresses of a host. After the handshake, ``factory`` creates the protocol.

    A connection that does not start with a TLS handshake is sent the response that ``plain`` builds from its first
    bytes, and is closed. At most ``handshakes_max`` handshakes run at once, each for up to ``handshake_s`` seconds.
    If there are many handshakes and established connections (``count_connections``), new ones get small buffers.
    """

    def __init__(
        self,
        name: str,
        tls: Contexts,
        factory: Callable[[], asyncio.BaseProtocol],
        *,
        plain: Callable[[bytes], bytes] = lambda _: b"",
        handshakes_max: int = TLS_HANDSHAKES_MAX,
        handshake_s: float = TLS_HANDSHAKE_S_MAX,
        count_connections: Callable[[], int] = lambda: 0,
    ) -> None:
        self.sockets: list[socket.socket] = []
        self.rejected_count = 0
        """The number of connections whose handshake failed, timed out or never started."""
        self._name = name
        self._tls = tls
        self._factory = factory
        self._plain_text_response = plain
        self._handshakes_max = handshakes_max
        self._handshake_s = handshake_s
        self._count_connections = count_connections
        self._handshakes: dict[asyncio.Task[None], None] = {}  # in progress, oldest first
        self._last_logged_s = FIFOCache[tuple[str, str], float](TLS_REFUSALS_LOGGED_MAX)  # by (address, reason)

    def __repr__(self) -> str:
        return f"<TlsListener {self._name}, {len(self._handshakes)} handshakes>"

    async def start(self, host: str | None, port: int, *, backlog: int = 100) -> None:
        """Start listening. Raises OSError if an address is in use or unavailable."""
        loop = asyncio.get_running_loop()
        addresses = await RESOLVER.resolve_listen_address(host)
        self.sockets = bind_sockets(addresses, port, backlog)
        for sock in self.sockets:
            sock.setblocking(False)
            loop.add_reader(sock.fileno(), self._accept_queued_connections, sock)

    def close(self) -> None:
        """Stop accepting connections, and cancel unfinished handshakes. Established connections stay open."""
        loop = asyncio.get_running_loop()
        for sock in self.sockets:
            loop.remove_reader(sock.fileno())
            sock.close()
        self.sockets.clear()
        for task in self._handshakes:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until all handshakes have ended."""
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    def _accept_queued_connections(self, sock: socket.socket) -> None:
        for _ in range(max(1, self._handshakes_max // 4)):  # a handshake takes several iterations of the event loop
            try:
                conn, address = sock.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                if error.errno not in _OUT_OF_RESOURCES:
                    raise
                log.error("%s: cannot accept a connection: %s", self._name, error)
                self._pause_accepting(sock)
                return
            conn.setblocking(False)
            self.start_handshake(conn, str(address[0]))

    def start_handshake(self, conn: socket.socket, address: str) -> asyncio.Task[None]:
        """Take over an accepted, non-blocking socket from the client at ``address``."""
        if len(self._handshakes) >= self._handshakes_max:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()
        task = asyncio.create_task(self._handle_new_connection(conn, address), name="tls-handshake")
        self._handshakes[task] = None
        task.add_done_callback(lambda done: self._handshakes.pop(done, None))
        return task

    def _pause_accepting(self, sock: socket.socket) -> None:
        """Stop accepting briefly after running out of resources; retrying at once would be a busy loop."""
        loop = asyncio.get_running_loop()
        loop.remove_reader(sock.fileno())

        def resume() -> None:
            if sock in self.sockets:
                loop.add_reader(sock.fileno(), self._accept_queued_connections, sock)

        loop.call_later(_ACCEPT_BACKOFF_S, resume)

    async def _handle_new_connection(self, conn: socket.socket, address: str) -> None:
        try:
            async with asyncio.timeout(self._handshake_s):
                if not await self._is_tls_else_reject(conn, address):
                    return
                await self._perform_tls_handshake(conn)
        except TimeoutError:
            self._record_rejection(address, "the TLS handshake timed out")
        except ssl.SSLError as error:
            self._record_rejection(address, error.reason or str(error))
        except ConnectionError:  # a healthy client does that if it cancels a request, or exits
            self._record_rejection(address, "the client closed it during the TLS handshake", logging.INFO)
        except OSError as error:
            self._record_rejection(address, error.strerror or str(error) or type(error).__name__)

    async def _perform_tls_handshake(self, conn: socket.socket) -> None:
        """Perform the handshake. On failure, send the TLS alert on a duplicate socket; asyncio closes the original."""
        duplicate = conn.dup()
        duplicate.setblocking(False)
        try:
            if self._count_connections() + len(self._handshakes) > per_worker(_LARGE_BUFFERS_CONNECTIONS_MAX):
                await accept_with_small_buffers(self._factory(), conn, self._tls.server, self._handshake_s)
            else:
                await asyncio.get_running_loop().connect_accepted_socket(
                    self._factory, conn, ssl=self._tls.server, ssl_handshake_timeout=self._handshake_s
                )
        except ssl.SSLError as error:
            with contextlib.suppress(OSError):
                await _send_and_linger(duplicate, getattr(error, "alert", b""))
            raise
        finally:
            duplicate.close()

    async def _is_tls_else_reject(self, conn: socket.socket, address: str) -> bool:
        """Return True if the connection starts with a TLS handshake. Otherwise respond with an error and close it."""
        must_close = True
        try:
            first = await _peek_first_bytes(conn)
            must_close = not first.startswith(_TLS_HANDSHAKE_BYTE)
            if must_close and first:
                self._record_rejection(address, _NOT_TLS_REASON)
                await _send_and_linger(conn, self._plain_text_response(first))
        finally:
            if must_close:
                conn.close()
        return not must_close

    def _record_rejection(self, address: str, reason: str, level: int = logging.WARNING) -> None:
        """Count a rejected connection. Log only once a minute per address and reason, because clients retry."""
        self.rejected_count += 1
        now_s = asyncio.get_running_loop().time()
        expiry = describe_expiry(self._tls)  # most clients then close the connection without saying why
        if expiry:
            level = logging.WARNING
        if now_s - self._last_logged_s.get((address, reason), float("-inf")) < _LOG_INTERVAL_S:
            level = logging.DEBUG
        else:
            self._last_logged_s[(address, reason)] = now_s
        if expiry:
            reason = f"{reason}; {expiry}: renew it"
        log.log(level, "%s port: rejected a connection from %s: %s", self._name, address, reason)


class PlainListener:
    """Accepts connections without TLS on all addresses of a host. ``factory`` creates their protocols."""

    def __init__(self, factory: Callable[[], asyncio.BaseProtocol], resolver: Resolver = RESOLVER) -> None:
        self.sockets: list[socket.socket] = []
        self._factory = factory
        self._resolver = resolver
        self._servers: list[asyncio.Server] = []

    async def start(self, host: str | None, port: int, *, backlog: int = 100) -> None:
        """Start listening. Raises OSError if an address is in use or unavailable."""
        loop = asyncio.get_running_loop()
        addresses = await self._resolver.resolve_listen_address(host)
        self.sockets = bind_sockets(addresses, port, backlog)
        try:
            for sock in self.sockets:
                server = await loop.create_server(self._factory, sock=sock, backlog=backlog, start_serving=False)
                self._servers.append(server)
            for server in self._servers:
                await server.start_serving()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop accepting connections. Established connections stay open."""
        for server in self._servers:
            server.close()
        for sock in self.sockets[len(self._servers) :]:  # a server closes its own
            sock.close()

    async def wait_closed(self) -> None:
        for server in self._servers:
            await server.wait_closed()


class BacklogDrainer:
    """Accepts further queued connections of a plain-text server. uvloop accepts only one in each iteration of the event
    loop, so on a busy server a new client would wait for seconds behind a crowd that has arrived before it."""

    def __init__(self, listener: PlainListener, factory: Callable[[], asyncio.BaseProtocol]) -> None:
        self._loop = asyncio.get_running_loop()
        self._factory = factory
        self._sockets = [socket.socket(fileno=os.dup(sock.fileno())) for sock in listener.sockets]
        self._starting: set[asyncio.Task[None]] = set()
        for sock in self._sockets:
            sock.setblocking(False)

    def accept_queued_connections(self) -> None:
        for sock in self._sockets:
            with contextlib.suppress(OSError):  # none is left, or the server will report the error
                while len(self._starting) < _STARTING_MAX:
                    task = self._loop.create_task(start_plain_connection(self._factory, sock.accept()[0]))
                    self._starting.add(task)
                    task.add_done_callback(self._starting.discard)

    async def close(self) -> None:
        while self._sockets:
            self._sockets.pop().close()
        if self._starting:
            await asyncio.wait(self._starting)


def bind_sockets(ip_addresses: Sequence[str], port: int, backlog: int) -> list[socket.socket]:
    """Return a listening socket for each IP address; that of an IPv6 address accepts no IPv4 clients. A machine without
    IPv6 uses only the IPv4 addresses, if there are any. Raises OSError if an address is in use or unavailable."""
    found = [one for ip in ip_addresses for one in socket.getaddrinfo(ip, port, type=socket.SOCK_STREAM)]
    has_ipv4 = any(family == socket.AF_INET for family, *_ in found)
    sockets: list[socket.socket] = []
    with contextlib.ExitStack() as on_failure:
        for family, _, _, _, address in dict.fromkeys(found):
            ip = str(address[0])
            try:
                sock = on_failure.enter_context(socket.create_server(address, family=family, backlog=backlog))
            except OSError as error:
                if family == socket.AF_INET6 and has_ipv4 and _is_ipv6_disabled(error, ip):
                    continue
                where = f"[{ip}]:{port}" if family == socket.AF_INET6 else f"{ip}:{port}"
                raise OSError(error.errno, f"cannot listen on {where}: {os.strerror(error.errno or 0)}") from None
            # Connections inherit this. asyncio sets it only for the listening sockets that it has created itself.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            enable_keepalive(sock)
            sockets.append(sock)
        on_failure.pop_all()
    return sockets


def _is_ipv6_disabled(error: OSError, ip: str) -> bool:
    """A boot option removes the address family, and a sysctl all addresses, even that of loopback."""
    return error.errno == errno.EAFNOSUPPORT or (error.errno == errno.EADDRNOTAVAIL and ip in ("::", "::1"))


async def start_plain_connection(factory: Callable[[], asyncio.BaseProtocol], conn: socket.socket) -> None:
    """Connect an accepted socket to a new protocol, without TLS."""
    try:
        conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().connect_accepted_socket(factory, conn)
    except OSError:
        conn.close()


async def stop_listening(listener: PlainListener | TlsListener) -> None:
    """Close a listener without leaking a connection that it has just accepted. asyncio sets up each connection in a
    new task, which abandons the socket if the listener is closed before the task starts."""
    try:
        await asyncio.sleep(1e-9)  # unlike sleep(0), a timer resumes after those tasks and before the next accept
    finally:
        listener.close()
    await asyncio.sleep(0)  # let the new connections register with their server


async def _peek_first_bytes(conn: socket.socket) -> bytes:
    """Return the first bytes of a connection without consuming them, or empty bytes at the end of the stream."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            return conn.recv(_PEEK_BYTES, socket.MSG_PEEK)
        except BlockingIOError, InterruptedError:
            pass
        readable = asyncio.Event()
        loop.add_reader(conn.fileno(), readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(conn.fileno())


async def _send_and_linger(conn: socket.socket, response: bytes) -> None:
    """Send ``response``, then read until the client closes. Closing a socket with unread data resets the connection,
    which would discard the response."""
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(conn, response)
    conn.shutdown(socket.SHUT_WR)
    while await loop.sock_recv(conn, 65536):
        pass
