"""GetObject and HeadObject get the same response on the fast path and on the slow path."""

import random
import time
from datetime import datetime
from functools import partial
from typing import Any

import pytest

from raftfs.limits import FRAMED_BODY_BYTES_MAX, FRAMED_WINDOW_S
from tests.interfaces.s3.gateway_pair import GatewayPair, exchange, same_response, signed, ways
from tests.server.api.fast_path_servers import requires_fast_path

__all__ = ["ways"]  # a fixture

pytestmark = requires_fast_path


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
        Bucket=bucket,
        Key="a/described",
        Body=b"1",
        ContentType="text/html; charset=utf-8",
        CacheControl="no-cache",
        ContentDisposition='attachment; filename="ä"',
        Metadata={"colour": "red", "x-amz-request-id": "x"},
        Tagging="a=b&c=d",
        ChecksumAlgorithm="SHA256",
    )
    fs = ways.endpoint.fs
    fs.write(f"/{bucket}/own", b"by another client", content_type="a/b", metadata={"n ö": "1", "ü": "ö"})
    s3.put_object(Bucket=bucket, Key="appended", Body=b"1")
    fs.append(f"/{bucket}/appended", b"2")
    ways.via_fast_path(partial(signed, ways.endpoint, f"/{bucket}/plain"))
    return bucket


KEYS = ("plain", "empty", "a/described", "own", "%C3%A4%20b%2Bc%25")


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_fast_path_serves_the_requests_that_sdks_send(ways: GatewayPair, filled: str, method: str) -> None:
    sdk = {"User_Agent": "Boto3/1", "amz_sdk_invocation_id": "1", "amz_sdk_request": "attempt=1"}
    variants: list[dict[str, Any]] = [
        {},
        sdk,
        sdk | {"x_amz_checksum_mode": "ENABLED"},
        {"url": True},
        {"host": f"{filled}.localhost"},
        {"query": f"?x-id={method.title()}Object"},
        {"x_amz_api_version": "2006-03-01"},
        {"x_amz_acl": "ignored"},
        {"Content_Type": "application/xml", "x_amz_checksum_mode": "enabled"},
        {"X_Forwarded_For": "192.0.2.1"},
        {"If_Match": "*"},
    ]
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
        ("plain", "1-3", 206),
        ("plain", "4000-9999", 206),
        ("plain", "3-1", 200),
        ("a/described", "0-", 206),
        ("long", "-65616", 206),
        ("long", "70000-135615", 206),
        ("medium", "5-", 206),
        ("medium", "", 200),
    ],
)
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
            at,
            f"/{filled}/long",
            f"/{filled}/appended",
            f"/{filled}/missing",
            f"/{filled}/plain/below",
            f"/{filled}/folder/",
            f"/{filled}/a",
            f"/{filled}",
            "/no-bucket/plain",
            f"/{filled}/a//b",
            f"/{filled}/../x",
            f"{at}?partNumber=1",
            f"{at}?versionId=null",
            f"{at}?response-content-type=a%2Fb",
            f"{at}?tagging",
            f"{at}?x-id=Other",
            "/readyz",
            f"/{filled}//plain",
            f"/{filled}///plain",
            f"/{filled}//",
            f"{at}?tomorrow",
            f"{at}?retention",
        )
    ]
    for headers in (
        {"Range": "bytes=1-3"},
        {"Range": "bytes=9999-"},
        {"If_None_Match": "*"},
        {"If_Match": '"no"'},
        {"Origin": "http://a"},
        {"x_amz_checksum_mode": "enabled"},
        {"x_amz_checksum_mode": "x"},
        {"x_amz_acl": "x"},
        {"x_amz_expected_bucket_owner": "x"},
        {"x_amz_meta_a": "b"},
        {"Connection": "keep-alive"},
        {"Accept": "a  b"},
        {"x_amz_server_side_encryption_customer_algorithm": "AES256"},
    ):
        requests += [signed(endpoint, at, url=url, **headers) for url in (False, True)]
    year, end = str(datetime.now().year).encode(), b"\r\n\r\n"
    for changed in (
        (b"/plain", b"/empty"),
        (b"Authorization", b"Author"),
        (b"Signature=", b"Signature=0"),
        (year, b"2001"),
        (b"Date: " + year, b"Date: 2001"),
        (end, b"\r\nx-amz-checksum-mode: ENABLED" + end),
        (end, b"\r\nContent-Length: 1" + end + b"x"),
        (b" HTTP", b"&a=b HTTP"),
        (b"Expires=3600", b"Expires=3601"),
    ):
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


def test_fast_path_enforces_permissions_and_revocation(ways: GatewayPair, filled: str) -> None:
    fs, name = ways.endpoint.fs, f"reader-of-{filled}"
    secret = fs.admin.tokens.create(name, [f"reader:/{filled}/a"], s3=True)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        ways.via_fast_path(partial(get, f"/{filled}/a/described"))
        assert b"<Code>AccessDenied</Code>" in same_response(ways, get(f"/{filled}/plain"))
    fs.admin.tokens.revoke(name)
    for url in (False, True):
        get = partial(signed, ways.endpoint, key=name, secret=secret, url=url)
        assert b"<Code>InvalidAccessKeyId</Code>" in exchange(ways.fast.url, get(f"/{filled}/a/described"))
