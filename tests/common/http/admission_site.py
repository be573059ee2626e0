"""A server with admission control, and raw connections that wait for it."""

import asyncio
import math
from collections.abc import Callable
from contextlib import AsyncExitStack
from urllib.parse import urlsplit

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.http.admission.policy import RequestClass
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.response import health_response

SIZES = {RequestClass.SMALL_WRITE: 100, RequestClass.MEDIUM_WRITE: 300_000, RequestClass.LARGE_WRITE: 6_000_000}
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class RecordingApp:
    """Records the requests that it has received whole."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()
        self.stored: dict[str, bytes] = {}
        self.timeouts_s: list[float] = []
        self.is_transferring = False

    async def respond(self, request: Request) -> Response:
        if request.route == "readyz":
            return health_response([], verbose=False, transferring=self.is_transferring)
        self.stored[request.path] = await request.body.read_all(10_000_000)
        self.timeouts_s.append(request.timeout_s)
        return Response()


class Site:
    def __init__(self, app: RecordingApp, server: HttpServer, stack: AsyncExitStack) -> None:
        self.app, self.server, self.url, self._stack = app, server, server.url, stack
        self._tickets = []

    def fill(self, request_class: RequestClass) -> None:
        """Keep the window of a class full, whatever the speed of the test."""
        queue = self.server.admission._queues[request_class]
        window = queue.window
        while not window.is_at_maximum:
            ticket = Ticket(queue, 0.0)
            window.add(ticket, math.inf)  # it never ages
            self._tickets.append(ticket)

    def open_up(self) -> None:
        while self._tickets:
            self._tickets.pop().release()

    async def connect(self) -> Connection:
        reader, writer = await asyncio.open_connection(urlsplit(self.url).hostname, urlsplit(self.url).port)
        self._stack.callback(lambda: writer.transport.abort())  # keeps the writer, which warns if it is dropped open
        return reader, writer

    async def until_waiting(self, count: int) -> None:
        await until(lambda: self.server.admission.waiting_count == count)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(15):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)
