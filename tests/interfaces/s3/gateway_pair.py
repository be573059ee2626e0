"""Two gateways, with and without the fast path, and raw signed requests to compare them."""

import hashlib
import re
import socket
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from typing import Any, NamedTuple

import pytest
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE, Continuation, FastPathCall
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.gateway import S3Gateway
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.interfaces.s3.conftest import Endpoint
from tests.server.api.fast_path_servers import CountingFastPath

HOST = "s3.test"
VOLATILE_FIELDS = re.compile(rb"(Date: |x-amz-request-id: |<RequestId>|<ServerTime>)[^\r<]*")
"""The parts of a response that differ between requests."""
DATA = b"contents"


class FallbackCounter(CountingFastPath):
    """A fast path wrapper that also counts the requests that fall back to the slow path."""

    fallbacks = 0

    def take(self, call: FastPathCall) -> Continuation | None:
        resume = super().take(call)

        async def count_and_resume() -> Any:
            self.fallbacks += 1
            assert resume is not None
            return await resume()

        return None if resume is None else count_and_resume

    @property
    def completed(self) -> int:
        return self.accepted - self.fallbacks


class CountingServer(S3Server):
    counter: FallbackCounter

    def create_app(self, stack: AsyncExitStack) -> S3Gateway:
        gateway = super().create_app(stack)
        self.fast_path = self.counter = FallbackCounter(gateway.fast_path)
        return gateway


class GatewayPair(NamedTuple):
    """Two S3 gateways for the node of ``endpoint``: ``fast`` has the fast path enabled, and ``slow`` does not."""

    endpoint: Endpoint
    fast: CountingServer
    slow: S3Server
    token: str

    def node_request_count(self, route: str = "files") -> int:
        """Return the number of requests that the node has served. Reading the metrics does not count."""
        url = f"{self.endpoint.fs.options.endpoints[0]}/metrics"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {self.token}"})
        with urllib.request.urlopen(request) as response:
            found = re.findall(
                rf'raftfs_http_request_seconds_count\{{.*route="{route}".*\}} (\S+)', response.read().decode()
            )
        return sum(map(int, map(float, found)))

    def via_fast_path(self, make_request: Callable[[], bytes]) -> bytes:
        """Repeat a request until the fast path serves it, and return that response. The key first needs a multiplexed
        connection to the leader, and every few seconds the slow path refreshes the bucket settings."""
        deadline_s = time.monotonic() + 20
        while True:
            before = self.fast.counter.completed
            response = exchange(self.fast.url, make_request())
            if self.fast.counter.completed > before:
                return response
            assert time.monotonic() < deadline_s, response


@pytest.fixture(scope="module")
def ways(endpoint: Endpoint) -> Iterator[GatewayPair]:
    token = endpoint.fs.admin.tokens.create("gateways", ["admin:/"])
    thread, options = EventLoopThread(), Options(endpoint.fs.options.endpoints, token=token)
    config = S3Config("127.0.0.1:0")
    fast, slow = CountingServer(config, AccessKeyCache(options)), S3Server(config, AccessKeyCache(options))
    with pytest.MonkeyPatch.context() as environment:
        thread.run(fast.__aenter__())
        environment.setenv(FAST_PATH_VARIABLE, "off")
        thread.run(slow.__aenter__())
    yield GatewayPair(endpoint, fast, slow, token)
    for server in (fast, slow):
        thread.run(server.__aexit__(None, None, None))
    thread.stop()
    endpoint.fs.admin.tokens.revoke("gateways")


def exchange(url: str, data: bytes) -> bytes:
    """Send a raw request and return the response without its volatile fields."""
    host, port = url.removeprefix("http://").split(":")
    with closing(socket.create_connection((host, int(port)), timeout=30)) as connection:
        connection.sendall(data)
        received = bytearray()
        while (end := received.find(b"\r\n\r\n") + 4) < 4 or len(received) < end + _body_length(received[:end], data):
            piece = connection.recv(1 << 20)
            assert piece, received
            received += piece
    return VOLATILE_FIELDS.sub(rb"\1", bytes(received[:16384])) + received[16384:]


def _body_length(head: bytearray, request: bytes) -> int:
    found = re.search(rb"\r\nContent-Length: (\d+)", head)
    return 0 if found is None or request.startswith(b"HEAD") else int(found[1])


def signed(
    endpoint: Endpoint,
    target: str,
    *,
    method: str = "GET",
    key: str = "",
    secret: str = "",
    url: bool = False,
    host: str = HOST,
    **headers: str,
) -> bytes:
    """Return a request signed like an AWS SDK's, presigned if ``url``. In header names, ``_`` stands for ``-``."""
    request = AWSRequest(
        method, f"http://{host}{target}", headers={name.replace("_", "-"): value for name, value in headers.items()}
    )
    request.context["payload_signing_enabled"] = True
    credentials = Credentials(key or endpoint.key, secret or endpoint.secret)
    (S3SigV4QueryAuth if url else S3SigV4Auth)(credentials, "s3", "us-east-1").add_auth(request)
    lines = [f"{method} {request.url.removeprefix(f'http://{host}')} HTTP/1.1", f"Host: {host}"]
    lines += [f"{name}: {value}" for name, value in request.headers.items()]
    return "\r\n".join([*lines, "", ""]).encode()


def same_response(ways: GatewayPair, request: bytes) -> bytes:
    """Check that both paths give the same response, and return it."""
    found = exchange(ways.slow.url, request)
    assert exchange(ways.fast.url, request) == found, request
    return found


def write(key: tuple[str, str], target: str, body: bytes | None = DATA, **headers: str) -> bytes:
    """Return a signed PUT of ``body`` or, if that is None, a DELETE. In header names, ``_`` stands for ``-``."""
    method, body = "DELETE" if body is None else "PUT", body or b""
    sent = {"X-Amz-Content-SHA256": hashlib.sha256(body).hexdigest(), "Content-Length": str(len(body))}
    request = AWSRequest(method, f"http://{HOST}{target}", headers=sent)
    for name, value in headers.items():
        del request.headers[name.replace("_", "-")]
        request.headers[name.replace("_", "-")] = value
    if "Transfer-Encoding" in request.headers:
        del request.headers["Content-Length"]
    auth = SigV4Auth(Credentials(*key), "s3", "us-east-1")
    auth._normalize_url_path = lambda path: path  # S3 signs the path as it is sent
    auth.add_auth(request)
    lines = [f"{method} {target} HTTP/1.1", f"Host: {HOST}", *map(": ".join, request.headers.items())]
    return "\r\n".join([*lines, "", ""]).encode() + body
