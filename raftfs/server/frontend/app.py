"""The frontend server: forwards API requests, and serves health checks, metrics and the dashboard itself."""

import asyncio
from collections import deque
from contextlib import AsyncExitStack
from typing import Final, Self

from msgspec.structs import replace
from multidict import CIMultiDict

from raftfs.common.http import HttpMetrics, HttpServer, Request, RequestBody, Response, ReverseProxies, header_names
from raftfs.common.http.cross_origin import ALLOW_ORIGIN, REQUEST_METHOD
from raftfs.common.http.host_names import AllowedHosts
from raftfs.common.http.monitoring.accepted_callers import AcceptedCallers
from raftfs.common.http.rate_limits import AddressRateLimiter
from raftfs.common.http.request import FLAG_SCHEMA
from raftfs.common.http.response import health_response
from raftfs.common.net.tls import Credentials, dialing_credentials, frontend_credentials, watch_certificate_files
from raftfs.common.protocol.routes import RequiredAccess
from raftfs.common.redaction import redact
from raftfs.errors import Unavailable
from raftfs.limits import CORS_ORIGINS_MAX
from raftfs.server.dashboard.routes import page_response
from raftfs.server.frontend.error_details import error_detail
from raftfs.server.frontend.fast_path import FrontendFastPath
from raftfs.server.frontend.forward import Forwarder
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.upstream import Upstream
lazy from raftfs.config import FrontendConfig

_AUTH_CHECK_S_MAX: Final = 2.0
_ORIGIN_CHECK_S_MAX: Final = 5.0
_HEALTH_QUERY: Final = {"verbose": FLAG_SCHEMA}
_READINESS_QUERY: Final = _HEALTH_QUERY | {"complete": FLAG_SCHEMA}  # a frontend has no data, so it lacks none
_LOCAL_ROUTES: Final = {"livez": _HEALTH_QUERY, "readyz": _READINESS_QUERY, "metrics": {}, "page": {}}
"""The routes that the frontend serves itself, with their query parameters."""


class FrontendApp:
    """The HTTP application of a frontend. Requests for a host not in ``hosts`` need a token; None allows any host."""

    def __init__(
        self, forwarder: Forwarder, *, deadline_s: float, requests_per_s: int = 0, hosts: AllowedHosts | None = None
    ) -> None:
        self.metrics = HttpMetrics()
        self.deadline_s = deadline_s
        # The audit log records requests that the frontend rejected or could not forward. Nodes log the rest.
        self.has_audit_log = True
        self._forwarder = forwarder
        self._rate_limiter = AddressRateLimiter(requests_per_s)
        self._hosts = hosts
        self.fast_path = FrontendFastPath(forwarder, self._rate_limiter, hosts)
        self._accepted_callers = AcceptedCallers()
        self._accepted_origins: deque[str] = deque(maxlen=CORS_ORIGINS_MAX)

    async def respond(self, request: Request) -> Response:
        if request.required_access is not RequiredAccess.NOTHING:
            self._rate_limiter.count(request.client.address, request.allowance)
            request.claim_connection_share(_credentials_of(request))
        if self._hosts is not None and not await self._hosts.is_request_allowed(request):
            request.client.unknown_host = request.headers["Host"].encode("ascii", "backslashreplace").decode()
        if request.write:
            return await self._forwarder.write(request)
        if request.route not in _LOCAL_ROUTES:  # cluster queries prefer the leader, which knows the most
            return await self._forwarder.read(
                request, leader_first=request.required_access not in (RequiredAccess.PATHS, RequiredAccess.LINK)
            )
        request.parse_query(_LOCAL_ROUTES[request.route])
        if request.required_access is not RequiredAccess.NOTHING or request.client.unknown_host:
            rejection = await self._authenticate_via_node(request)
            if rejection is not None:
                return rejection
        match request.route:
            case "livez":
                return health_response(
                    [("process", True, "the process is running")], verbose=request.query.get("verbose")
                )
            case "readyz":
                leader = await self._forwarder.directory.find_leader()  # the cached leader may be gone
                detail = "no node reports a leader" if leader is None else f"{leader} is the leader"
                return health_response(
                    [("leader", leader is not None, detail)],
                    verbose=request.query.get("verbose"),
                    transferring=self._forwarder.upstream.liveness.is_any_server_transferring,
                )
            case "metrics":
                return self.metrics.scrape_response(request.headers.get("Accept", ""))
            case _:
                return page_response(request)

    async def allows_origin(self, request: Request) -> bool:
        """While no node responds, a recently allowed origin stays allowed, so that its pages can see the errors."""
        origin = request.headers["Origin"]
        try:
            response = await self._send_preflight_to_node(origin, request.hop_count())
        except Unavailable:
            if origin in self._accepted_origins:
                return True
            raise
        if origin in self._accepted_origins:
            self._accepted_origins.remove(origin)
        if response.headers.get(ALLOW_ORIGIN) != origin:
            return False
        self._accepted_origins.append(origin)
        return True

    async def _send_preflight_to_node(self, origin: str, hops: int) -> Response:
        """Ask as a browser does, because a frontend has no token to read the list with. Raises Unavailable."""
        headers = CIMultiDict({"Origin": origin, REQUEST_METHOD: "GET", header_names.FORWARDED: str(hops)})
        preflight = Request("OPTIONS", "/v1/whoami", headers, RequestBody(0, data=b""), _ORIGIN_CHECK_S_MAX)
        preflight.route = "whoami"
        preflight.deadline = preflight.clock() + preflight.timeout_s
        response = await self._forwarder.read(preflight)
        if response.status >= 500:
            raise Unavailable(
                f"no node can check the request's origin: {error_detail(response.headers, response.body)}"
            )
        return response

    async def _authenticate_via_node(self, request: Request) -> Response | None:
        """Have a node authenticate the caller. Return the node's error response, or None if the caller is accepted.
        While no node responds, recently accepted callers are still accepted, and others get Unavailable."""
        credentials = redact(repr((request.headers.get("Authorization"), request.client.certificate)))
        whoami = replace(
            request,
            method="GET",
            target="/v1/whoami",
            route="whoami",
            deadline=min(request.deadline, asyncio.get_running_loop().time() + _AUTH_CHECK_S_MAX),
        )
        try:
            response = await self._forwarder.read(whoami)
        except Unavailable:
            if credentials in self._accepted_callers:
                return None
            raise
        if response.status == 401 and request.route == "page":
            return None  # the dashboard prompts for a token itself
        if response.status != 200:
            self._accepted_callers.discard(credentials)
            request.relayed = True  # the node has logged the rejection
            return response
        self._accepted_callers.add(credentials)
        return None


def _credentials_of(request: Request) -> str:
    """Return the secret or the certificate with which a request is sent. A frontend cannot verify them, but nobody can
    use up another client's connections without knowing its secret."""
    if request.route == "link":
        return request.path.partition("/")[0]
    token = redact(request.headers.get("Authorization", "").rstrip().rpartition(" ")[2].strip())
    if token or request.client.certificate is None:
        return token
    return f"certificate {request.client.certificate}"


def load_certificates(config: FrontendConfig) -> tuple[Credentials | None, Credentials | None]:
    """Return the TLS credentials for the listening port and for connections to nodes. Raises ConfigError."""
    cluster_ca = None if config.nodes_tls is None else config.nodes_tls.ca
    tls = None if config.tls is None else frontend_credentials(config.tls, cluster_ca)
    return tls, None if config.nodes_tls is None else dialing_credentials(config.nodes_tls)


def _allowed_host_names(config: FrontendConfig) -> AllowedHosts:
    given = [config.public_url, config.listen, *config.host_names, *config.nodes]
    return AllowedHosts(given, "host_names in the configuration of this frontend, or its --host-name")


class Frontend:
    """An in-process frontend: an async context manager that serves at ``url`` while it is entered."""

    loading = False
    """Always False: a frontend has no data to load before it can serve."""

    def __init__(self, config: FrontendConfig) -> None:
        self._config = config
        self._credentials: list[Credentials] = []
        self._stack = AsyncExitStack()
        self._directory: NodeDirectory
        self.url = ""

    def __repr__(self) -> str:
        return f"<Frontend {self.url} of {self._config.nodes}>"

    async def __aenter__(self) -> Self:
        """Raises OSError if the address cannot be bound, and ConfigError if a certificate file is unusable."""
        config = self._config
        tls, nodes_tls = load_certificates(config)
        self._credentials = [each for each in (tls, nodes_tls) if each is not None]
        async with AsyncExitStack() as stack:
            upstream = Upstream(nodes_tls)
            stack.push_async_callback(upstream.close)
            directory = self._directory = NodeDirectory(upstream, config.nodes, secure=not config.insecure)
            stack.push_async_callback(directory.close)
            directory.start_tracking_members()
            # Nodes on loopback may skip authentication, which must not extend to the clients of this frontend.
            forwarder = Forwarder(directory, upstream, requires_auth=config.guarded)
            hosts = None if tls is not None else _allowed_host_names(config)
            app = FrontendApp(
                forwarder, deadline_s=config.request_deadline_s, requests_per_s=config.requests_per_s, hosts=hosts
            )
            app.metrics.certificates = self._credentials
            await stack.enter_async_context(watch_certificate_files(self._credentials))
            proxies = ReverseProxies(config.public_url, config.trusted_proxies)
            server = await stack.enter_async_context(
                HttpServer(app, config.listen, tls=tls, proxies=proxies, fast_path=app.fast_path)
            )
            self.url = server.url
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    def describe(self) -> str:
        """Return the address and the known leader as one line for logs."""
        return f"frontend {self.url}: leader {self._directory.known_leader() or 'unknown'}"

    def reload(self) -> None:
        """Reload the certificate files for new connections. Unusable files are ignored."""
        for each in self._credentials:
            each.reload()
