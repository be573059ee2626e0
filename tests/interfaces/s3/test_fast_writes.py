"""PutObject and DeleteObject have the same effect and response on the fast path and on the slow path."""

import asyncio
import base64
import hashlib
import http.client
import socket
import zlib
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import pytest

from raftfs.client.options import Options
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response, header_names, json_response
from raftfs.common.http.http11 import CONTINUE_RESPONSE
from raftfs.common.protocol.headers import BUCKET_STAMP
from raftfs.errors import Forbidden
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import (
    DATA,
    HOST,
    CountingServer,
    GatewayPair,
    exchange,
    same_response,
    signed,
    ways,
    write,
)
from tests.server.api.fast_path_servers import requires_fast_path
from tests.support.scripted_server import ENTRY

__all__ = ["ways"]
pytestmark = requires_fast_path
CRC32 = base64.b64encode(zlib.crc32(DATA).to_bytes(4, "big")).decode()
MD5 = base64.b64encode(hashlib.md5(DATA).digest()).decode()
SECRET = "s" * 40


@pytest.fixture
def key(ways: GatewayPair, endpoint: Endpoint, bucket: str) -> tuple[str, str]:
    """Return an access key whose writes take the fast path, to a bucket that has the object ``d/other``."""
    found = endpoint.key, endpoint.secret
    ways.via_fast_path(partial(write, found, f"/{bucket}/d/other"))
    return found


def test_fast_path_serves_the_writes_that_sdks_send(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    trailer = {
        "x_amz_content_sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x_amz_trailer": "x-amz-checksum-crc32",
        "x_amz_decoded_content_length": str(len(DATA)),
        "Content_Encoding": "aws-chunked",
        "body": b"8\r\n%s\r\n0\r\nx-amz-checksum-crc32:%s\r\n\r\n" % (DATA, CRC32.encode()),
    }
    variants: list[tuple[str, dict[str, Any]]] = [
        ("plain", {}),
        ("with%20space%C3%A4", {}),
        ("named?x-id=PutObject", {}),
        ("trailer", trailer),
        ("sum", {"x_amz_checksum_crc32": CRC32, "x_amz_sdk_checksum_algorithm": "CRC32"}),
        ("md5", {"Content_MD5": MD5, "x_amz_content_sha256": "UNSIGNED-PAYLOAD", "x_amz_meta_mtime": "1.5"}),
        ("private", {"x_amz_acl": "private"}),
        ("medium", {"body": DATA * 25_000}),
        ("described", {"Content_Type": "text/html", "Cache_Control": "no-cache", "x_amz_tagging": "a=b"}),
    ]
    fs = ways.endpoint.fs

    def stored() -> list[object]:
        return [(one.name, one.content_type, one.metadata, fs.read(one.path)) for one in fs.list(f"/{bucket}/d")]

    before = stored()
    for name, headers in variants:
        put = write(key, f"/{bucket}/d/{name}", **headers)
        delete = write(key, f"/{bucket}/d/{name.replace('PutObject', 'DeleteObject')}", None)
        expected = exchange(ways.slow.url, put), stored(), exchange(ways.slow.url, delete)
        assert expected[0].startswith(b"HTTP/1.1 200 "), expected
        assert (ways.via_fast_path(partial(bytes, put)), stored()) == expected[:2]

        def recreate_and_delete(put: bytes = put, delete: bytes = delete) -> bytes:
            exchange(ways.slow.url, put)
            return delete

        assert (ways.via_fast_path(recreate_and_delete), stored()) == (expected[2], before)


def test_fast_paths_drop_no_object_lock(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    fs, target = ways.endpoint.fs, f"/{bucket}/k"
    fs.admin.retention.enable(f"/{bucket}", "governance", days=1)
    for headers, expected in (({}, b"mode: GOVERNANCE"), ({"x_amz_object_lock_legal_hold": "ON"}, b"legal-hold: ON")):
        assert exchange(ways.fast.url, write(key, target, **headers)).startswith(b"HTTP/1.1 200 ")
        for method in ("GET", "HEAD"):
            response = exchange(ways.fast.url, signed(ways.endpoint, target, method=method))
            assert b"\r\nx-amz-object-lock-%s\r\n" % expected in response


def chunked_put(key: tuple[str, str], target: str) -> tuple[bytes, bytes]:
    """Return the head and the body of a PUT as boto3 sends it over TLS."""
    request = write(
        key,
        target,
        b"",
        x_amz_content_sha256="STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        Content_Encoding="aws-chunked",
        x_amz_trailer="x-amz-checksum-crc32",
        x_amz_decoded_content_length=str(len(DATA)),
        Expect="100-continue",
        Transfer_Encoding="chunked",
    )
    pieces = (b"8\r\n%s\r\n" % DATA, b"0\r\nx-amz-checksum-crc32:%s\r\n\r\n" % CRC32.encode(), b"")
    return request, b"".join(b"%x\r\n%s\r\n" % (len(piece), piece) for piece in pieces)


def send_after_continue(url: str, head: bytes, body: bytes) -> http.client.HTTPResponse:
    with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])), timeout=30) as connection:
        connection.sendall(head)
        assert connection.recv(len(CONTINUE_RESPONSE), socket.MSG_WAITALL) == CONTINUE_RESPONSE
        connection.sendall(body)
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            return response


@pytest.mark.parametrize(
    ("change", "status", "is_fast"),
    [
        ((b"", b""), 200, True),
        ((b"d\r\n8", b"d;name=value\r\n8"), 200, True),
        ((b"contents", b"Contents"), 400, False),
        ((b"d\r\n8", b"c\r\n8"), 400, False),
    ],
    ids=["conventional", "extension", "wrong checksum", "wrong size"],
)
def test_chunked_put(
    ways: GatewayPair, key: tuple[str, str], bucket: str, change: tuple[bytes, bytes], status: int, is_fast: bool
) -> None:
    head, body = chunked_put(key, f"/{bucket}/d/k")
    before = ways.fast.counter.completed
    for _ in range(5):  # now and then, the slow path refreshes a cache
        assert send_after_continue(ways.fast.url, head, body.replace(*change)).status == status
    assert (ways.fast.counter.completed > before) == is_fast
    stored = [ways.endpoint.fs.read(one.path) for one in ways.endpoint.fs.list(f"/{bucket}/d") if one.name == "k"]
    assert stored == ([DATA] if status == 200 else [])


def test_other_writes_get_the_same_response_on_both_paths(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    at = f"/{bucket}/d/other"
    requests = [
        write(key, target, body)
        for target in (
            f"{at}/below",
            f"/{bucket}/d",
            "/no-bucket/k",
            f"/{bucket}/a//b",
            f"/{bucket}/new/k",
            f"{at}?acl",
        )
        for body in (b"other", None)
    ]
    for headers in (
        {"Content_MD5": MD5},
        {"x_amz_checksum_crc32": CRC32},
        {"x_amz_content_sha256": "0" * 64},
        {"If_None_Match": "*"},
        {"If_Match": '"no"'},
        {"x_amz_acl": "x"},
        {"x_amz_storage_class": "GLACIER"},
        {"x_amz_server_side_encryption": "AES256"},
        {"x_amz_meta_a": "b" * 3000},
        {"Cache_Control": "%" * 15_000},
        {"Content_Type": "a" * 2000},
        {"x_amz_checksum_type": "COMPOSITE"},
    ):
        requests.append(write(key, at, b"other", **headers))
    for headers in ({"Content_MD5": MD5}, {"x_amz_content_sha256": "0" * 64}, {"If_None_Match": "*"}):
        requests.append(write(key, at, b"other" * 40_000, **headers))
    requests += [write((key[0], "wrong"), at, body) for body in (b"other", None)]
    requests += [write(key, at, None, If_Match='"no"'), write(key, at, None, x_amz_if_match_size="1")]
    for request in requests:
        same_response(ways, request)
    assert ways.endpoint.fs.read(at) == DATA
    assert [one.name for one in ways.endpoint.fs.list(f"/{bucket}")] == ["d"]


def test_fast_path_creates_versions_and_delete_markers(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    s3 = ways.endpoint._replace(url=ways.fast.url).client()
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for _ in range(2):  # the second time, the settings are cached
        assert b"x-amz-version-id: " in exchange(ways.fast.url, write(key, f"/{bucket}/d/k"))
        assert b"x-amz-delete-marker: true" in exchange(ways.fast.url, write(key, f"/{bucket}/d/k", None))
    assert len(s3.list_object_versions(Bucket=bucket, Prefix="d/k")["Versions"]) == 2


def test_private_put_revokes_public_access(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    at, fs = f"/{bucket}/d/other", ways.endpoint.fs
    put = write(key, at, b"secret", x_amz_acl="private")
    ways.via_fast_path(partial(bytes, put))
    fs.shares.create(at, public=True)
    assert exchange(ways.fast.url, put).startswith(b"HTTP/1.1 200 ")
    assert exchange(ways.fast.url, f"GET {at} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode()).startswith(b"HTTP/1.1 403 ")
    fs.shares.create(f"/{bucket}", public=True)
    assert ways.via_fast_path(partial(bytes, put)).startswith(b"HTTP/1.1 200 ")


def test_public_put_takes_the_fast_path(ways: GatewayPair, key: tuple[str, str], bucket: str) -> None:
    at, fs = f"/{bucket}/d/other", ways.endpoint.fs
    put = write(key, at, b"hello", x_amz_acl="public-read")
    ways.via_fast_path(partial(bytes, put))
    assert fs.stat(at).public
    in_new_directory = write(key, f"/{bucket}/new/k", x_amz_acl="public-read")
    assert exchange(ways.fast.url, in_new_directory).startswith(b"HTTP/1.1 200 ")
    assert fs.stat(f"/{bucket}/new/k").public
    fs.buckets.set(bucket, ownership="BucketOwnerEnforced")
    assert b"AccessControlListNotSupported" in exchange(ways.fast.url, put)


STAMP = {BUCKET_STAMP: "8-unchanged"}


class ScriptedLeader:
    """A leader that answers writes with the items of ``script``, and then accepts them. None: no response."""

    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics, self.url, self.checks_keys, self.secret_reads = HttpMetrics(), "", True, 0
        self.script: list[Exception | Response | None] = []
        self.keys: list[str | None] = []

    async def respond(self, request: Request) -> Response:
        if request.target.endswith("/s3"):
            self.secret_reads += 1
            headers = {header_names.CHECKS_S3_KEYS: "true"} if self.checks_keys else None
            return json_response({"secret": SECRET}, headers=headers)
        if request.target == "/v1/cluster/leader":
            node = {"id": "n1", "url": self.url}
            return json_response({"cluster_id": "c", "leader": node, "term": 1, "node": "n1", "members": [node]})
        if request.is_head:
            times = {"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "2", **STAMP}
            return Response(headers={"ETag": '"r5"', header_names.ENTRY_TYPE: "directory", **times})
        self.keys.append(request.headers.get("Idempotency-Key") or request.spare_key)
        if not self.script:
            if request.method == "PUT":
                return json_response(ENTRY, headers=STAMP)
            return Response(status=204, headers={header_names.REVISION: "6", **STAMP})
        if (step := self.script.pop(0)) is None:
            await asyncio.Event().wait()
        if not isinstance(step, Response):
            raise step or AssertionError
        return step


@pytest.fixture
async def scripted() -> AsyncIterator[tuple[ScriptedLeader, CountingServer]]:
    leader = ScriptedLeader()
    async with HttpServer(leader, "127.0.0.1:0", grace_s=0.1) as node:
        leader.url = node.url
        async with CountingServer(S3Config("127.0.0.1:0"), AccessKeyCache(Options((node.url,)))) as gateway:
            async with asyncio.timeout(20):
                while not gateway.counter.completed:
                    await asyncio.to_thread(exchange, gateway.url, write(("key", SECRET), "/bucket/k"))
            yield leader, gateway


@pytest.mark.parametrize("body", [DATA, None], ids=["put", "delete"])
@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ([ConnectionResetError()], b"HTTP/1.1 20"),
        ([None], b"HTTP/1.1 20"),
        ([Response(status=307)], b"HTTP/1.1 20"),
        ([ConnectionResetError(), Forbidden("denied", outcome="not_applied")], b"may or may not have been applied"),
    ],
    ids=["lost connection", "frozen leader", "former leader", "rejected retry"],
)
async def test_slow_path_retries_with_the_same_key_and_reports_an_unknown_outcome(
    scripted: tuple[ScriptedLeader, CountingServer], body: bytes | None, script: list[Any], expected: bytes
) -> None:
    leader, gateway = scripted
    leader.script, earlier, leader.keys = list(script), leader.keys, []
    fallbacks = gateway.counter.fallbacks
    assert expected in await asyncio.to_thread(exchange, gateway.url, write(("key", SECRET), "/bucket/k", body))
    assert gateway.counter.fallbacks == fallbacks + 1
    first, second = leader.keys
    assert first == second
    assert first not in (None, *earlier)


async def test_secret_is_read_for_each_write_if_the_nodes_do_not_check_keys() -> None:
    leader = ScriptedLeader()
    leader.checks_keys = False
    async with HttpServer(leader, "127.0.0.1:0", grace_s=0.1) as node:
        leader.url = node.url
        async with CountingServer(S3Config("127.0.0.1:0"), AccessKeyCache(Options((node.url,)))) as gateway:
            for _ in range(30):
                await asyncio.to_thread(exchange, gateway.url, write(("key", SECRET), "/bucket/k"))
    assert leader.secret_reads == len(leader.keys) == 30
