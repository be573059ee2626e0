"""The base class of gateway servers, which speak another protocol, such as S3 or WebDAV, on their own port."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import ClassVar, Self

from raftfs.errors import RaftfsError
from raftfs.http.dispatcher import HttpApp, RequestDispatcher, ResponseWriter
from raftfs.http.fast_path import FastPathHandler
from raftfs.http.request import Request
from raftfs.http.response import EndlessResponse, Response
from raftfs.http.server import HttpServer
from raftfs.net.tls import Credentials, watch_certificate_files


class _GatewayDispatcher(RequestDispatcher):
    """A dispatcher that leaves routing and error responses to the gateway. ``route`` is the label in the metrics."""

    def __init__(self, gateway: HttpApp, route: str) -> None:
        super().__init__(gateway)
        self._route = route

    async def _respond(
        self, request: Request, writer: ResponseWriter, rejection: RaftfsError | None
    ) -> tuple[Response, bytes | None]:
        request.route = self._route
        response = await (self._app.respond(request) if request.resume is None else request.resume())
        if isinstance(response, EndlessResponse) and (task := asyncio.current_task()) is not None:
            self._endless_tasks.add(task)
        return response, None

    def try_route_for_fast_path(self, request: Request) -> bool:
        request.route = self._route
        return True


class GatewayServer(ABC):
    """A gateway's HTTP server, which serves inside ``async with``."""

    loading = False
    """Always False, because a gateway loads no data at startup."""

    name: ClassVar[str]

    route: ClassVar[str]
    """The route label of the gateway's requests in the metrics."""

    fast_path: FastPathHandler | None = None
    """If set by ``create_app``, it is offered every request first and decides which ones are eligible."""

    def __init__(self, listen: str, tls: Credentials | None) -> None:
        """``listen`` is host:port; port 0 picks a free port. ``tls`` is None for plain HTTP."""
        self._listen, self._tls = listen, tls
        self._stack = AsyncExitStack()
        self.url = ""

    @abstractmethod
    def create_app(self, stack: AsyncExitStack) -> HttpApp:
        """Create the gateway's application, and register its cleanup on ``stack``."""

    async def __aenter__(self) -> Self:
        """Start serving. Raises OSError if the address cannot be bound."""
        async with AsyncExitStack() as stack:
            gateway = self.create_app(stack)
            if self._tls is not None:
                await stack.enter_async_context(watch_certificate_files([self._tls]))
            dispatcher = _GatewayDispatcher(gateway, self.route)
            server = HttpServer(gateway, self._listen, tls=self._tls, dispatcher=dispatcher, fast_path=self.fast_path)
            self.url = (await stack.enter_async_context(server)).url
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    def describe(self) -> str:
        return f"{self.name} {self.url}"

    def reload(self) -> None:
        """Reload the certificate files for new connections. Invalid files leave the current certificates in use."""
        if self._tls is not None:
            self._tls.reload()
