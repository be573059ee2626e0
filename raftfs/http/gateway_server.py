"""The server of a gateway, which speaks another protocol than the API of raftfs, on a port of its own."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import ClassVar, Self

from raftfs.errors import RaftfsError
from raftfs.http.dispatcher import App, RequestDispatcher, ResponseWriter
from raftfs.http.fast_path import Lane
from raftfs.http.request import Request
from raftfs.http.response import Response
from raftfs.http.server import HttpServer
from raftfs.net.tls import Credentials, watching


class _Dispatcher(RequestDispatcher):
    """Lets the gateway answer errors in its own protocol. ``route``: the name under which its requests are counted."""

    def __init__(self, gateway: App, route: str) -> None:
        super().__init__(gateway)
        self._route = route

    async def _respond(
        self, request: Request, wire: ResponseWriter, refusal: RaftfsError | None
    ) -> tuple[Response, bytes | None]:
        request.route = self._route
        return await (self._app.respond(request) if request.resume is None else request.resume()), None

    def resolve_plain(self, request: Request) -> bool:
        request.route = self._route
        return True


class GatewayServer(ABC):
    """The server of a gateway, as an async context manager: it serves while it is entered. ``url``: its address."""

    loading = False
    """Always False, as a gateway has no data to read at its start."""

    name: ClassVar[str]
    """Name of the gateway, for people."""

    route: ClassVar[str]
    """Name under which requests are counted in the metrics."""

    lane: Lane | None = None
    """Gets all requests first, if ``open`` sets it, and decides itself which of them are plain."""

    def __init__(self, listen: str, tls: Credentials | None) -> None:
        """``listen``: host:port, with port 0 for a free one. ``tls``: None for a port without TLS."""
        self._listen, self._tls = listen, tls
        self._stack = AsyncExitStack()
        self.url = ""

    @abstractmethod
    def open(self, stack: AsyncExitStack) -> App:
        """Return the gateway. Everything that has to be closed after it has served is put on the stack."""

    async def __aenter__(self) -> Self:
        """Start to serve. Raises OSError if the address cannot be used."""
        async with AsyncExitStack() as stack:
            gateway = self.open(stack)
            if self._tls is not None:
                await stack.enter_async_context(watching([self._tls]))
            answering = _Dispatcher(gateway, self.route)
            server = HttpServer(gateway, self._listen, tls=self._tls, answering=answering, lane=self.lane)
            self.url = (await stack.enter_async_context(server)).url
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    def describe(self) -> str:
        """Return one line for people: the name and the URL."""
        return f"{self.name} {self.url}"

    def reload(self) -> None:
        """Load the certificate files anew, for new connections. Files that cannot be used change nothing."""
        if self._tls is not None:
            self._tls.reload()
