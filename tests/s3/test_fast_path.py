"""GetObject and HeadObject get the same response on the fast path and on the slow path."""

from __future__ import annotations

import random
import re
import socket
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import pytest
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.common.http.fast_path import FAST_PATH_VARIABLE, Continuation, FastPathCall
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.gateway import S3Gateway
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.limits import FRAMED_BODY_BYTES_MAX, FRAMED_WINDOW_S
from tests.s3.conftest import Endpoint
from tests.server.api.test_fast_path import CountingFastPath, requires_fast_path

pytestmark = requires_fast_path
HOST = "s3.test"
VOLATILE_FIELDS = re.compile(rb"(Date: |x-amz-request-id: |<RequestId>|<ServerTime>)[^\r<]*")
"""The parts of a response that differ between requests."""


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
    token = endpoint.fs.token_create("gateways", ["admin:/"])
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
    endpoint.fs.token_revoke("gateways")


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
    endpoint: Endpoint, target: str, *, method: str = "GET", key: str = "", secret: str = "", url: bool = False,
    host: str = HOST, **headers: str,
) -> bytes:  # fmt: skip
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


@pytest.fixture
def filled(ways: GatewayPair, s3: Any, bucket: str) -> str:
    """Return a bucket with objects of all kinds."""
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x" * 4096)
    s3.put_object(Bucket=bucket, Key="empty", Body=b"")
    s3.put_object(Bucket=bucket, Key="medium", Body=random.randbytes(200_000))
    s3.put_object(Bucket=bucket, Key="long", Body=random.randbytes(FRAMED_BODY_BYTES_MAX + 1))
    s3.put_object(Bucket=bucket, Key="ä b+c%", Body=b"encoded")
    s3.put_object(Bucket=bucket, Key="folder/", Body=b"")
    s3.put_object(
        Bucket=bucket, Key="a/described", Body=b"1", ContentType="text/html; charset=utf-8", CacheControl="no-cache",
        ContentDisposition='attachment; filename="ä"', Metadata={"colour": "red", "x-amz-request-id": "x"},
        Tagging="a=b&c=d", ChecksumAlgorithm="SHA256",
    )  # fmt: skip
    fs = ways.endpoint.fs
    fs.write(f"/{bucket}/own", b"by another client", content_type="a/b", metadata={"n ö": "1", "ü": "ö"})
    s3.put_object(Bucket=bucket, Key="appended", Body=b"1")
    fs.append(f"/{bucket}/appended", b"2")
    ways.via_fast_path(partial(signed, ways.endpoint, f"/{bucket}/plain"))
    return bucket


KEYS = ("plain", "empty", "a/described", "own", "%C3%A4%20b%2Bc%25")


def same_response(ways: GatewayPair, request: bytes) -> bytes:
    """Check that both paths give the same response, and return it."""
    found = exchange(ways.slow.url, request)
    assert exchange(ways.fast.url, request) == found, request
    return found


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_fast_path_serves_the_requests_that_sdks_send(ways: GatewayPair, filled: str, method: str) -> None:
    sdk = {"User_Agent": "Boto3/1", "amz_sdk_invocation_id": "1", "amz_sdk_request": "attempt=1"}
    variants: list[dict[str, Any]] = [
        {}, sdk, sdk | {"x_amz_checksum_mode": "ENABLED"}, {"url": True}, {"host": f"{filled}.localhost"},
        {"query": f"?x-id={method.title()}Object"}, {"x_amz_api_version": "2006-03-01"}, {"x_amz_acl": "ignored"},
        {"Content_Type": "application/xml", "x_amz_checksum_mode": "enabled"}, {"X_Forwarded_For": "192.0.2.1"},
        {"If_Match": "*"},
    ]  # fmt: skip
    for key in KEYS if method == "GET" else (*KEYS, "long", "appended"):
        for variant in variants:
            target = f"/{key}" if "host" in variant else f"/{filled}/{key}{variant.get('query', '')}"
            headers = {name: value for name, value in variant.items() if name != "query"}
            request = signed(ways.endpoint, target, method=method, **headers)
            response = ways.via_fast_path(partial(bytes, request))
            assert response.startswith(b"HTTP/1.1 200 ")
            assert response == exchange(ways.slow.url, request), (key, variant)


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("key", "byte_range", "status"),
    [
        ("plain", "1-3", 206), ("plain", "4000-9999", 206), ("plain", "3-1", 200), ("a/described", "0-", 206),
        ("long", "-65616", 206), ("long", "70000-135615", 206), ("medium", "5-", 206), ("medium", "", 200),
    ],
)  # fmt: skip
def test_fast_path_serves_ranges_and_medium_objects(
    ways: GatewayPair, filled: str, s3: Any, key: str, byte_range: str, status: int
) -> None:
    headers = {"If_Match": s3.head_object(Bucket=filled, Key=key)["ETag"], "x_amz_checksum_mode": "ENABLED"}
    if byte_range:
        headers["Range"] = f"bytes={byte_range}"
    request = signed(ways.endpoint, f"/{filled}/{key}", **headers)  # type: ignore[arg-type]
    response = ways.via_fast_path(partial(bytes, request))
    assert response.startswith(b"HTTP/1.1 %d " % status)
    assert response == exchange(ways.slow.url, request)


def test_failed_conditions_and_ranges_get_the_same_response_on_both_paths(ways: GatewayPair, filled: str) -> None:
    for key, status, headers in (
        ("plain", 412, {"Range": "bytes=1-3", "If_Match": '"no"'}),
        ("own", 304, {"Range": "bytes=1-3", "If_None_Match": "*"}),
        ("a/described", 304, {"If_None_Match": "*"}),
        ("plain", 200, {"Range": "bytes=1-3", "If_Range": '"no"'}),
        ("empty", 416, {"Range": "bytes=-1"}),
        ("empty", 416, {"Range": "bytes=0-"}),
        ("long", 206, {"Range": "bytes=0-"}),
    ):
        request = signed(ways.endpoint, f"/{filled}/{key}", **headers)  # type: ignore[arg-type]
        assert same_response(ways, request).startswith(b"HTTP/1.1 %d " % status)


def test_other_requests_get_the_same_response_on_both_paths(ways: GatewayPair, filled: str) -> None:
    at, endpoint = f"/{filled}/plain", ways.endpoint
    requests = [
        signed(endpoint, target, method=method)
        for method in ("GET", "HEAD")
        for target in (
            at, f"/{filled}/long", f"/{filled}/appended", f"/{filled}/missing", f"/{filled}/plain/below",
            f"/{filled}/folder/", f"/{filled}/a", f"/{filled}", "/no-bucket/plain", f"/{filled}/a//b",
            f"/{filled}/../x", f"{at}?partNumber=1", f"{at}?versionId=null", f"{at}?response-content-type=a%2Fb",
            f"{at}?tagging", f"{at}?x-id=Other", "/readyz", f"/{filled}//plain", f"/{filled}///plain", f"/{filled}//",
            f"{at}?tomorrow", f"{at}?retention",
        )
    ]  # fmt: skip
    for headers in (
        {"Range": "bytes=1-3"}, {"Range": "bytes=9999-"}, {"If_None_Match": "*"}, {"If_Match": '"no"'},
        {"Origin": "http://a"}, {"x_amz_checksum_mode": "enabled"}, {"x_amz_checksum_mode": "x"}, {"x_amz_acl": "x"},
        {"x_amz_expected_bucket_owner": "x"}, {"x_amz_meta_a": "b"}, {"Connection": "keep-alive"}, {"Accept": "a  b"},
        {"x_amz_server_side_encryption_customer_algorithm": "AES256"},
    ):  # fmt: skip
        requests += [signed(endpoint, at, url=url, **headers) for url in (False, True)]
    year, end = str(datetime.now().year).encode(), b"\r\n\r\n"
    for changed in (
        (b"/plain", b"/empty"), (b"Authorization", b"Author"), (b"Signature=", b"Signature=0"), (year, b"2001"),
        (b"Date: " + year, b"Date: 2001"), (end, b"\r\nx-amz-checksum-mode: ENABLED" + end),
        (end, b"\r\nContent-Length: 1" + end + b"x"), (b" HTTP", b"&a=b HTTP"), (b"Expires=3600", b"Expires=3601"),
    ):  # fmt: skip
        requests += [signed(endpoint, at, url=url).replace(*changed) for url in (False, True)]
    requests += [signed(endpoint, at, secret="wrong"), signed(endpoint, at, key="nobody")]
    for data in requests:
        same_response(ways, data)


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_signature_that_is_not_ascii_does_not_match(ways: GatewayPair, filled: str, method: str) -> None:
    request = signed(ways.endpoint, f"/{filled}/plain", method=method, url=True)
    assert b"SignatureDoesNotMatch" in same_response(ways, request.replace(b"Signature=", b"Signature=%E2%80%9D"))


@pytest.mark.sample(1)
@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize("key", ["plain", "long", "missing", "a"])
def test_fallback_to_the_slow_path_sends_no_second_request_to_the_node(
    ways: GatewayPair, filled: str, key: str, method: str
) -> None:
    """Every request to the node counts against the key's rate limit."""
    request, counts = signed(ways.endpoint, f"/{filled}/{key}", method=method), []
    for server in (ways.slow, ways.fast):
        samples = []
        for _ in range(5):  # a gateway occasionally also reads the bucket settings
            before = ways.node_request_count()
            exchange(server.url, request)
            samples.append(ways.node_request_count() - before)
        counts.append(min(samples))
    assert counts[0] == counts[1] > 0
    if (method, key) == ("HEAD", "missing"):
        assert counts[0] == 1


def test_gateway_that_reads_only_long_ranges_reaches_the_fast_path(ways: GatewayPair, filled: str) -> None:
    time.sleep(2 * FRAMED_WINDOW_S)  # until earlier responses no longer count towards the frame window
    get = partial(signed, ways.endpoint, f"/{filled}/long", Range=f"bytes=1-{FRAMED_BODY_BYTES_MAX}")
    assert ways.via_fast_path(get) == exchange(ways.slow.url, get())


def test_large_range_inside_an_object_is_not_requested_in_a_frame(ways: GatewayPair, filled: str) -> None:
    request = signed(ways.endpoint, f"/{filled}/long", Range=f"bytes=1-{FRAMED_BODY_BYTES_MAX + 1}")
    before = ways.fast.counter.accepted
    assert same_response(ways, request).startswith(b"HTTP/1.1 206 ")
    assert ways.fast.counter.accepted == before


def test_fast_path_sees_changes_to_objects_and_bucket_settings(ways: GatewayPair, filled: str, s3: Any) -> None:
    get = partial(signed, ways.endpoint, f"/{filled}/plain", url=True)
    s3.put_bucket_versioning(Bucket=filled, VersioningConfiguration={"Status": "Enabled"})
    time.sleep(2.1)  # longer than a gateway caches bucket settings
    version = s3.put_object(Bucket=filled, Key="plain", Body=b"new")["VersionId"]
    response = ways.via_fast_path(get)
    assert response == exchange(ways.slow.url, get())
    assert response.endswith(b"new")
    assert f"x-amz-version-id: {version}\r\n".encode() in response
    s3.delete_object(Bucket=filled, Key="plain")
    assert b"x-amz-delete-marker: true" in same_response(ways, get())


def test_url_presigned_for_get_is_not_valid_for_head(ways: GatewayPair, filled: str) -> None:
    get = signed(ways.endpoint, f"/{filled}/plain", url=True)
    ways.via_fast_path(partial(bytes, get))
    assert same_response(ways, get.replace(b"GET", b"HEAD", 1)).startswith(b"HTTP/1.1 403 ")


def test_delete_lists_the_directory_only_after_its_last_key(ways: GatewayPair, s3: Any, bucket: str) -> None:
    for key in ("d/1", "d/2"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
    before = ways.node_request_count("dirs")
    s3.delete_object(Bucket=bucket, Key="d/1")
    assert ways.node_request_count("dirs") == before
    s3.delete_object(Bucket=bucket, Key="d/2")
    assert not ways.endpoint.fs.exists(f"/{bucket}/d")


def test_delete_reveals_nothing_about_an_unreadable_directory(endpoint: Endpoint, bucket: str) -> None:
    endpoint.fs.write(f"/{bucket}/own", b"")
    token = endpoint.fs.token_create(f"writer-of-{bucket}", [f"writer:/{bucket}/own"])
    url = f"{endpoint.fs.options.endpoints[0]}/v1/files/{bucket}/own"
    request = urllib.request.Request(url, method="DELETE", headers={"Authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request) as response:
        assert (response.status, response.headers["Raftfs-Parent-Empty"]) == (204, None)


def test_fast_path_enforces_permissions_and_revocation(ways: GatewayPair, filled: str) -> None:
    fs, name = ways.endpoint.fs, f"reader-of-{filled}"
    secret = fs.token_create(name, [f"reader:/{filled}/a"], s3=True)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        ways.via_fast_path(partial(get, f"/{filled}/a/described"))
        assert b"<Code>AccessDenied</Code>" in same_response(ways, get(f"/{filled}/plain"))
    fs.token_revoke(name)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        assert b"<Code>InvalidAccessKeyId</Code>" in exchange(ways.fast.url, get(f"/{filled}/a/described"))
