"""A minimal raftfs HTTP server with TLS, for tests that only concern connections."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response, json_response
from raftfs.common.net.tls import Credentials, frontend_credentials
from raftfs.config import FrontendTLS
from tests.system.tls.invalid_certificates import valid_certificate


class EmptyListingApp:
    """Responds to every request except ``/metrics`` with an empty directory listing."""

    def __init__(self) -> None:
        self.metrics = HttpMetrics()
        self.deadline_s = 60.0
        self.has_audit_log = False

    async def respond(self, request: Request) -> Response:
        if request.route == "metrics":
            return self.metrics.scrape_response()
        return json_response({"entries": [], "next": None, "revision": 1})


def server_credentials(ca: Path, *, name: str = "server", require_client_cert: bool = False) -> Credentials:
    files = valid_certificate(ca, name)
    return frontend_credentials(
        FrontendTLS(cert=files.cert, key=files.key, ca=files.ca, require_client_cert=require_client_cert)
    )


@asynccontextmanager
async def running_server(credentials: Credentials | None) -> AsyncIterator[str]:
    """Run the server and yield its URL."""
    app = EmptyListingApp()
    app.metrics.certificates = [] if credentials is None else [credentials]
    async with HttpServer(app, "127.0.0.1:0", tls=credentials) as server:
        yield server.url
