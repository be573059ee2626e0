"""GetObject gets the same response on the fast path and on the slow path."""

from __future__ import annotations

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

from raftfs.client.blocking.loop_thread import LoopThread
from raftfs.client.options import Options
from raftfs.http.fast_path import VARIABLE, Call, Resume
from raftfs.s3.auth.access_keys import Keys
from raftfs.s3.gateway import Gateway
from raftfs.s3.server import S3Config, S3Server
from tests.s3.conftest import Endpoint
from tests.server.api.test_fast_path import Watched, open_lane

pytestmark = open_lane
HOST = "s3.test"
PASSING = re.compile(rb"(Date: |x-amz-request-id: |<RequestId>|<ServerTime>)[^\r<]*")
"""The parts of a response that differ between requests."""


class Answering(Watched):
    """A fast path wrapper that also counts the requests that fall back to the slow path."""

    left = 0

    def take(self, call: Call) -> Resume | None:
        resume = super().take(call)

        async def go_on() -> Any:
            self.left += 1
            assert resume is not None
            return await resume()

        return None if resume is None else go_on

    @property
    def answered(self) -> int:
        return self.taken - self.left


class WatchedServer(S3Server):
    watched: Answering

    def open(self, stack: AsyncExitStack) -> Gateway:
        gateway = super().open(stack)
        self.lane = self.watched = Answering(gateway.lane)
        return gateway


class Ways(NamedTuple):
    """Two S3 gateways for the node of ``endpoint``: ``fast`` has the fast path enabled, and ``slow`` does not."""

    endpoint: Endpoint
    lane: WatchedServer
    general: S3Server
    token: str

    def requests(self) -> int:
        """Return the number of file requests that the node has served. Reading the metrics does not count."""
        url = f"{self.endpoint.fs.options.endpoints[0]}/metrics"
        asked = urllib.request.Request(url, headers={"Authorization": f"Bearer {self.token}"})
        with urllib.request.urlopen(asked) as answer:
            found = re.findall(r'raftfs_http_request_seconds_count\{.*route="files".*\} (\S+)', answer.read().decode())
        return sum(map(int, map(float, found)))

    def in_lane(self, ask: Callable[[], bytes]) -> bytes:
        """Repeat a request until the fast path serves it, and return that response. The key first needs a multiplexed
        connection to the leader, and every few seconds the slow path refreshes the bucket settings."""
        ends_s = time.monotonic() + 20
        while True:
            before = self.lane.watched.answered
            said = exchange(self.lane.url, ask())
            if self.lane.watched.answered > before:
                return said
            assert time.monotonic() < ends_s, said


@pytest.fixture(scope="module")
def ways(endpoint: Endpoint) -> Iterator[Ways]:
    token = endpoint.fs.token_create("gateways", ["admin:/"])
    thread, options = LoopThread(), Options(endpoint.fs.options.endpoints, token=token)
    config = S3Config("127.0.0.1:0")
    lane, general = WatchedServer(config, Keys(options)), S3Server(config, Keys(options))
    with pytest.MonkeyPatch.context() as environment:
        thread.run(lane.__aenter__())
        environment.setenv(VARIABLE, "off")
        thread.run(general.__aenter__())
    yield Ways(endpoint, lane, general, token)
    for server in (lane, general):
        thread.run(server.__aexit__(None, None, None))
    thread.stop()


def exchange(url: str, data: bytes) -> bytes:
    """Send a raw request and return the response without its volatile fields."""
    host, port = url.removeprefix("http://").split(":")
    with closing(socket.create_connection((host, int(port)), timeout=30)) as connection:
        connection.sendall(data)
        said = b""
        while (end := said.find(b"\r\n\r\n") + 4) < 4 or len(said) < end + _length(said[:end], data):
            piece = connection.recv(1 << 20)
            assert piece, said
            said += piece
    return PASSING.sub(rb"\1", said)


def _length(head: bytes, request: bytes) -> int:
    found = re.search(rb"\r\nContent-Length: (\d+)", head)
    return 0 if found is None or request.startswith(b"HEAD") else int(found[1])


def signed(
    endpoint: Endpoint, target: str, *, method: str = "GET", key: str = "", secret: str = "", url: bool = False,
    host: str = HOST, **headers: str,
) -> bytes:  # fmt: skip
    """Return a request signed like an AWS SDK's, presigned if ``url``. In header names, ``_`` stands for ``-``."""
    asked = AWSRequest(
        method, f"http://{host}{target}", headers={name.replace("_", "-"): value for name, value in headers.items()}
    )
    asked.context["payload_signing_enabled"] = True
    credentials = Credentials(key or endpoint.key, secret or endpoint.secret)
    (S3SigV4QueryAuth if url else S3SigV4Auth)(credentials, "s3", "us-east-1").add_auth(asked)
    lines = [f"{method} {asked.url.removeprefix(f'http://{host}')} HTTP/1.1", f"Host: {host}"]
    lines += [f"{name}: {value}" for name, value in asked.headers.items()]
    return "\r\n".join([*lines, "", ""]).encode()


@pytest.fixture
def filled(ways: Ways, s3: Any, bucket: str) -> str:
    """Return a bucket with objects of all kinds."""
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x" * 4096)
    s3.put_object(Bucket=bucket, Key="empty", Body=b"")
    s3.put_object(Bucket=bucket, Key="long", Body=b"z" * 300_000)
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
    ways.in_lane(partial(signed, ways.endpoint, f"/{bucket}/plain"))
    return bucket


KEYS = ("plain", "empty", "a/described", "own")


def alike(ways: Ways, asked: bytes) -> bytes:
    """Check that both paths give the same response, and return it."""
    found = exchange(ways.general.url, asked)
    assert exchange(ways.lane.url, asked) == found, asked
    return found


def test_the_lane_answers_what_sdks_send(ways: Ways, filled: str) -> None:
    sdk = {"User_Agent": "Boto3/1", "amz_sdk_invocation_id": "1", "amz_sdk_request": "attempt=1"}
    plain: list[dict[str, Any]] = [
        {}, sdk, sdk | {"x_amz_checksum_mode": "ENABLED"}, {"url": True}, {"host": f"{filled}.localhost"},
        {"query": "?x-id=GetObject"}, {"x_amz_api_version": "2006-03-01"}, {"x_amz_acl": "ignored"},
    ]  # fmt: skip
    for key in KEYS:
        for how in plain:
            target = f"/{key}" if "host" in how else f"/{filled}/{key}{how.get('query', '')}"
            headers = {name: value for name, value in how.items() if name != "query"}
            asked = signed(ways.endpoint, target, **headers)
            said = ways.in_lane(partial(bytes, asked))
            assert said.startswith(b"HTTP/1.1 200 ")
            assert said == exchange(ways.general.url, asked), (key, how)


def test_all_else_is_answered_alike(ways: Ways, filled: str) -> None:
    at, endpoint = f"/{filled}/plain", ways.endpoint
    asked = [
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
        asked += [signed(endpoint, at, url=url, **headers) for url in (False, True)]
    year, end = str(datetime.now().year).encode(), b"\r\n\r\n"
    for changed in (
        (b"/plain", b"/empty"), (b"Authorization", b"Author"), (b"Signature=", b"Signature=0"), (year, b"2001"),
        (b"Date: " + year, b"Date: 2001"), (end, b"\r\nx-amz-checksum-mode: ENABLED" + end),
        (end, b"\r\nContent-Length: 1" + end + b"x"), (b" HTTP", b"&a=b HTTP"), (b"Expires=3600", b"Expires=3601"),
    ):  # fmt: skip
        asked += [signed(endpoint, at, url=url).replace(*changed) for url in (False, True)]
    asked += [signed(endpoint, at, secret="wrong"), signed(endpoint, at, key="nobody")]
    for data in asked:
        alike(ways, data)


@pytest.mark.parametrize("key", ["plain", "long", "missing"])
def test_the_general_way_asks_for_nothing_again(ways: Ways, filled: str, key: str) -> None:
    """Every request to the node counts against the key's rate limit."""
    asked, counts = signed(ways.endpoint, f"/{filled}/{key}"), []
    for server in (ways.general, ways.lane):
        of_way = []
        for _ in range(5):  # a gateway occasionally also reads the bucket settings
            before = ways.requests()
            exchange(server.url, asked)
            of_way.append(ways.requests() - before)
        counts.append(min(of_way))
    assert counts[0] == counts[1] > 0


def test_objects_and_buckets_change_between_gets(ways: Ways, filled: str, s3: Any) -> None:
    get = partial(signed, ways.endpoint, f"/{filled}/plain", url=True)
    s3.put_bucket_versioning(Bucket=filled, VersioningConfiguration={"Status": "Enabled"})
    time.sleep(2.1)  # longer than a gateway caches bucket settings
    version = s3.put_object(Bucket=filled, Key="plain", Body=b"new")["VersionId"]
    said = ways.in_lane(get)
    assert said == exchange(ways.general.url, get())
    assert said.endswith(b"new")
    assert f"x-amz-version-id: {version}\r\n".encode() in said
    s3.delete_object(Bucket=filled, Key="plain")
    assert b"x-amz-delete-marker: true" in alike(ways, get())


def test_a_key_reads_what_its_token_may_until_it_is_revoked(ways: Ways, filled: str) -> None:
    fs, name = ways.endpoint.fs, f"reader-of-{filled}"
    secret = fs.token_create(name, [f"reader:/{filled}/a"], s3=True)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        ways.in_lane(partial(get, f"/{filled}/a/described"))
        assert b"<Code>AccessDenied</Code>" in alike(ways, get(f"/{filled}/plain"))
    fs.token_revoke(name)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        assert b"<Code>InvalidAccessKeyId</Code>" in exchange(ways.lane.url, get(f"/{filled}/a/described"))
