"""An open-loop load generator: requests are sent on a schedule, whether or not earlier ones have completed.

It uses callbacks instead of tasks, because it has to be several times faster than the system under test.
"""

import asyncio
import re
import ssl
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Final, NamedTuple, cast
from urllib.parse import urlsplit

CONNECTIONS_MAX: Final = 6000
TIMEOUT_S: Final = 30.0

_TICK_S: Final = 0.002
_CONTENT_LENGTH: Final = re.compile(rb"\r\ncontent-length: *(\d+)")
_LAST_CHUNK: Final = b"\r\n0\r\n\r\n"
_SAMPLE_BYTES: Final = 512
_RECEIVE_BUFFER: Final = memoryview(bytearray(1024 * 1024))  # shared: no connection retains a response


class Exchange(NamedTuple):
    """A request. ``is_correct`` gets the start of a successful response's body, and the length of all of it."""

    head: bytes
    body: bytes | memoryview = b""
    is_correct: Callable[[bytes, int], bool] = lambda start, length: True


class Outcome(Enum):
    COMPLETED = "completed"
    REJECTED = "rejected"  # with status 429 or 503, and Retry-After
    FAILED = "failed"  # any other error, a reset, or a timeout
    WRONG = "wrong"  # success, but not with the expected body


class Record(NamedTuple):
    """Times are those of the event loop."""

    sent_s: float
    ended_s: float
    outcome: Outcome
    detail: str = ""


class Generator:
    """The connections to one server. Each request gets an idle one or a new one, and is never retried."""

    def __init__(self, url: str, make_exchange: Callable[[], Exchange], tls: ssl.SSLContext | None = None) -> None:
        host, _, port = urlsplit(url).netloc.partition(":")
        self._address = host, int(port)
        self._tls = tls
        self._make_exchange = make_exchange
        self._loop = asyncio.get_running_loop()
        self.records: list[Record] = []
        self.idle: dict[_Connection, None] = {}
        self._busy: set[_Connection] = set()
        self._connecting: set[asyncio.Task[None]] = set()

    async def run_open_loop(self, per_s: float, seconds: float) -> None:
        """Send ``per_s`` requests per second. Those that find all CONNECTIONS_MAX connections busy are not sent."""
        started_s = self._loop.time()
        scheduled = 0
        while (elapsed_s := self._loop.time() - started_s) < seconds:
            due = int(elapsed_s * per_s) + 1
            for _ in range(min(due - scheduled, CONNECTIONS_MAX - len(self._busy))):
                self._send(None)
            scheduled = due
            await asyncio.sleep(max(_TICK_S, min(1 / per_s, 0.1) / 2))

    async def run_closed_loop(self, clients: int, seconds: float) -> None:
        """Let each client send its next request when the previous one has ended."""
        ends_s = self._loop.time() + seconds

        def send_next() -> None:
            if self._loop.time() < ends_s:
                self._send(send_next)

        for _ in range(clients):
            send_next()
        await asyncio.sleep(seconds)

    async def run_batch(self, count: int, clients: int) -> None:
        """Like ``run_closed_loop``, for ``count`` requests. Return when they have ended."""
        remaining = iter(range(count))

        def send_next() -> None:
            if next(remaining, None) is not None:
                self._send(send_next)

        for _ in range(clients):
            send_next()
        await self.finish()

    async def finish(self) -> None:
        """Wait for the requests in flight until they time out, and close all connections."""
        while self._busy:
            for connection in [each for each in self._busy if self._loop.time() - each.sent_s > TIMEOUT_S]:
                connection.fail("timed out")
            await asyncio.sleep(0.05)
        for connection in list(self.idle):
            connection.close()

    def _send(self, on_ended: Callable[[], None] | None) -> None:
        is_new = not self.idle
        connection = _Connection(self) if is_new else self.idle.popitem()[0]
        self._busy.add(connection)
        connection.start(self._make_exchange(), self._loop.time(), partial(self._record, connection, on_ended))
        if is_new:
            task = self._loop.create_task(self._connect(connection))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)

    async def _connect(self, connection: _Connection) -> None:
        try:
            await self._loop.create_connection(lambda: connection, *self._address, ssl=self._tls)
        except OSError as error:
            connection.fail(f"cannot connect: {error}")

    def _record(
        self, connection: _Connection, on_ended: Callable[[], None] | None, outcome: Outcome, detail: str
    ) -> None:
        self._busy.discard(connection)
        now_s = self._loop.time()
        if now_s - connection.sent_s > TIMEOUT_S:
            outcome = Outcome.FAILED
            detail = "timed out"
        self.records.append(Record(connection.sent_s, now_s, outcome, detail))
        if on_ended is not None:
            on_ended()


class _Connection(asyncio.BufferedProtocol):
    """Like curl and Go's client, it stops sending a body once it has a response."""

    def __init__(self, generator: Generator) -> None:
        self._generator = generator
        self._transport: asyncio.Transport | None = None
        self._exchange = Exchange(b"")
        self._on_ended: Callable[[Outcome, str], None] | None = None
        self.sent_s = 0.0
        self._received = b""  # an incomplete head, or the start of the body
        self._head = b""  # in lower case
        self._length: int | None = None  # None: chunked
        self._body_bytes = 0
        self._tail = b""

    def start(self, exchange: Exchange, now_s: float, on_ended: Callable[[Outcome, str], None]) -> None:
        self._exchange = exchange
        self.sent_s = now_s
        self._on_ended = on_ended
        self._received = self._head = self._tail = b""
        if self._transport is not None:
            self._transport.writelines((exchange.head, exchange.body))

    def fail(self, detail: str) -> None:
        self.close()
        self._end(Outcome.FAILED, detail)

    def close(self) -> None:
        self._generator.idle.pop(self, None)
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._on_ended is None:
            self.close()
        else:
            self._transport.writelines((self._exchange.head, self._exchange.body))

    def connection_lost(self, exc: Exception | None) -> None:
        self.fail(type(exc).__name__ if exc else "closed without a response")

    def get_buffer(self, sizehint: int) -> memoryview:
        return _RECEIVE_BUFFER

    def buffer_updated(self, nbytes: int) -> None:
        data = _RECEIVE_BUFFER[:nbytes]
        if not self._head:
            before = len(self._received)
            self._received += data[:8192]
            head, separator, _ = self._received.partition(b"\r\n\r\n")
            if not separator:
                return
            data = data[len(head) + len(separator) - before :]
            self._start_body(head.lower())
        self._received += data[: _SAMPLE_BYTES - len(self._received)]
        self._body_bytes += len(data)
        if self._length is None:
            self._tail = (self._tail + data[-len(_LAST_CHUNK) :])[-len(_LAST_CHUNK) :]
        if self._body_bytes == self._length or self._tail == _LAST_CHUNK:
            self._on_response()

    def _start_body(self, head: bytes) -> None:
        self._head = head
        self._received = b""
        self._body_bytes = 0
        found = _CONTENT_LENGTH.search(head)
        if found is not None:
            self._length = int(found[1])
        else:
            self._length = None if b"\r\ntransfer-encoding: chunked" in head else 0

    def _on_response(self) -> None:
        assert self._transport is not None
        if b"\r\nconnection: close" in self._head or self._transport.get_write_buffer_size():
            self.close()
        else:
            self._generator.idle[self] = None
        status = int(self._head[9:12])
        if status < 300:
            is_correct = self._exchange.is_correct(self._received, self._body_bytes)
            self._end(Outcome.COMPLETED if is_correct else Outcome.WRONG, "")
        elif status in (429, 503) and b"\r\nretry-after: " in self._head:
            self._end(Outcome.REJECTED, "")
        else:
            self._end(Outcome.FAILED, f"status {status}: {self._received[:200]!r}")

    def _end(self, outcome: Outcome, detail: str) -> None:
        on_ended, self._on_ended = self._on_ended, None
        if on_ended is not None:
            on_ended(outcome, detail)
