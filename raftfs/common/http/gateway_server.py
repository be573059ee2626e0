"""The base class of gateway servers, which speak another protocol, such as S3 or WebDAV, on their own port."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import ClassVar, Final, Self

from raftfs.common.http.admission.policy import AdmissionPolicy
from raftfs.common.http.dispatcher import HttpApp, RequestDispatcher, ResponseWriter
from raftfs.common.http.error_disclosure import Disclosure, redact_error
from raftfs.common.http.fast_path import FastPathHandler
from raftfs.common.http.monitoring import audit
from raftfs.common.http.request import Request
from raftfs.common.http.response import EndlessResponse, Response, problem_response
from raftfs.common.http.server import HttpServer
from raftfs.common.net.tls import Credentials, watch_certificate_files
from raftfs.common.redaction import Secret
from raftfs.errors import RaftfsError

METRICS_TARGETS: Final = ("/?metrics", "/?metrics=")  # a query, because any path could name a bucket or a file


class _GatewayDispatcher(RequestDispatcher):
    """A dispatcher that serves the metrics, and leaves all other routing and error responses to the gateway. ``route``
    is the label in the metrics."""

    def __init__(self, gateway: HttpApp, route: str, verify_scraper: Callable[[str], Awaitable[None]]) -> None:
        super().__init__(gateway)
        self._route = route
        self._verify_scraper = verify_scraper

    async def _respond(
        self, request: Request, writer: ResponseWriter, rejection: RaftfsError | None
    ) -> tuple[Response, bytes | None]:
        if rejection is not None:
            request.route = self._route
            return problem_response(rejection, write=False), None
        if _is_scrape(request):
            request.route = "metrics"
            return await self._scrape(request), None
        request.route = self._route
        response = await (self._app.respond(request) if request.resume is None else request.resume())
        if isinstance(response, EndlessResponse) and (task := asyncio.current_task()) is not None:
            self._endless_tasks.add(task)
        return response, None

    async def _scrape(self, request: Request) -> Response:
        try:
            await self._verify_scraper(Secret(request.headers.get("Authorization", "")))
        except RaftfsError as error:
            if isinstance(error, audit.UnauthorizedByGateway):
                audit.log_gateway_denial(request, "/", error.status, is_authenticated=False)
            return problem_response(redact_error(error, Disclosure.REQUEST_ERRORS), write=False)
        return self._app.metrics.scrape_response(request.headers.get("Accept", ""))

    def try_route_for_fast_path(self, request: Request) -> bool:
        request.route = self._route
        return True


def _is_scrape(request: Request) -> bool:
    """With a signature and a bucket's host name, the same target is an S3 operation."""
    if request.target not in METRICS_TARGETS or request.method != "GET":
        return False
    return not request.headers.get("Authorization", "").startswith("AWS")


class GatewayServer(ABC):
    """A gateway's HTTP server, which serves inside ``async with``."""

    loading = False
    """Always False, because a gateway loads no data at startup."""

    name: ClassVar[str]

    route: ClassVar[str]
    """The route label of the gateway's requests in the metrics."""

    admission_policy: AdmissionPolicy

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

    @abstractmethod
    async def verify_scraper(self, authorization: str) -> None:
        """Raise a RaftfsError unless the nodes accept the Authorization header of a request for the metrics."""

    async def __aenter__(self) -> Self:
        """Start serving. Raises OSError if the address cannot be bound."""
        async with AsyncExitStack() as stack:
            gateway = self.create_app(stack)
            if self._tls is not None:
                gateway.metrics.certificates = [self._tls]
                await stack.enter_async_context(watch_certificate_files([self._tls]))
            dispatcher = _GatewayDispatcher(gateway, self.route, self.verify_scraper)
            server = HttpServer(
                gateway,
                self._listen,
                tls=self._tls,
                dispatcher=dispatcher,
                fast_path=self.fast_path,
                admission_policy=self.admission_policy,
            )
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
