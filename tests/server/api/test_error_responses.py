"""Every rejection has its error code, and no error response is plain text."""

import asyncio
from urllib.parse import urlsplit

import aiohttp
import pytest

from raftfs.common.http.server import KEEP_ALIVE_S
from tests.server.api.calls import ApiDriver
from tests.support.raw_http import RawResponse, read_response, request, send_raw


async def ask(url: str, method: str, target: str, body: bytes | None = None, **headers: str) -> RawResponse:
    response = await send_raw(url, request(method, target, body, **headers))
    assert response is not None
    return response


LONG_NAME = "x" * 300
UPLOAD = "u" * 22
TUS_PATCH = {"Upload_Offset": "0", "Content_Type": "application/offset+octet-stream"}

INVALID_REQUESTS = [
    ("GET", "/nothing", None, {}, 404, "no_such_route"),
    ("GET", "/v1/files", None, {}, 404, "no_such_route"),
    ("GET", "/v2/files/a", None, {}, 404, "no_such_route"),
    ("OPTIONS", "*", None, {}, 404, "no_such_route"),
    ("POST", "/v1/files/a", b"", {}, 405, "method_not_allowed"),
    ("PURGE", "/v1/files/a", None, {}, 405, "method_not_allowed"),
    ("DELETE", "/v1/cluster", None, {}, 405, "method_not_allowed"),
    # paths
    ("GET", "/v1/files/a/../b", None, {}, 400, "invalid_path"),
    ("GET", "/v1/files/a/%2e%2e/b", None, {}, 400, "invalid_path"),
    ("GET", "/v1/files/a/%2E./b", None, {}, 400, "invalid_path"),
    ("GET", "/v1/files/./b", None, {}, 400, "invalid_path"),
    ("PUT", "/v1/files/../../etc/passwd", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a%2F..%2Fb", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a%00b", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a%FFb", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a%C0%AEb", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a%ED%A0%80b", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/100%", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a#b", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/a//b", b"x", {}, 400, "invalid_path"),
    ("PUT", f"/v1/files/{LONG_NAME}", b"x", {}, 400, "invalid_path"),
    ("PUT", "/v1/files/" + "/".join(["y" * 200] * 25), b"x", {}, 400, "invalid_path"),
    ("PUT", f"/v1/dirs/a/{LONG_NAME}", b"", {}, 400, "invalid_path"),
    ("GET", "/v1/dirs/a/..", None, {}, 400, "invalid_path"),
    # query
    ("GET", "/v1/files/a?colour=red", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?revision=1&revision=2", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?revision=-1", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?revision=%D9%A1", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?revision=99999999999999999999", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?consistency=sometimes", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?consistency=bounded&max_staleness=nan", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?max_staleness=-3", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/a?consistency=%FF", None, {}, 400, "invalid_request"),
    ("GET", "/v1/dirs/?limit=0", None, {}, 400, "invalid_request"),
    ("GET", "/v1/dirs/?limit=1000000", None, {}, 400, "invalid_request"),
    ("GET", "/v1/dirs/?recursive=maybe", None, {}, 400, "invalid_request"),
    ("GET", "/v1/dirs/?cursor=garbage", None, {}, 400, "invalid_request"),
    ("PUT", "/v1/files/a?ack=some", b"x", {}, 400, "invalid_request"),
    ("PUT", "/v1/files/a?forward=perhaps", b"x", {}, 400, "invalid_request"),
    ("PUT", "/v1/files/a?recursive=true", b"x", {}, 400, "invalid_request"),
    ("GET", "/v1/cluster?x=1", None, {}, 400, "invalid_request"),
    ("GET", "/metrics?x=1", None, {}, 400, "invalid_request"),
    # headers
    ("GET", "/v1/files/a", None, {"Raftfs_Timeout": "soon"}, 400, "invalid_request"),
    ("GET", "/v1/files/a", None, {"Raftfs_Timeout": "0"}, 400, "invalid_request"),
    ("GET", "/v1/files/a", None, {"Raftfs_Timeout": "inf"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Idempotency_Key": "k" * 256}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Idempotency_Key": ""}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Content_Type": "t" * 256}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Content_Encoding": "gzip"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Content_Range": "bytes 0-0/2"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Upload_Complete": "?0"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Upload_Complete": "?0;a=b"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Upload_Incomplete": "?1"}, 400, "invalid_request"),
    ("PUT", "/v1/files/file", b"x", {"Raftfs_Append": "true"}, 400, "invalid_request"),
    ("PUT", "/v1/files/file", b"x", {"Raftfs_Offset": "1"}, 400, "invalid_request"),
    ("PUT", f"/v1/uploads?path=/a&upload={UPLOAD}", b"x", {"Content_Encoding": "gzip"}, 400, "invalid_request"),
    ("PUT", f"/v1/uploads?path=/a&upload={UPLOAD}", b"x", {"Content_Range": "bytes 1-1/2"}, 400, "invalid_request"),
    ("PATCH", f"/v1/uploads/{UPLOAD}", b"x", {"Content_Encoding": "gzip", **TUS_PATCH}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Repr_Digest": "sha-256=abc"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Repr_Digest": "sha-256=:YWJj:"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Repr_Digest": "sha-512=:YWJj:"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Repr_Digest": "sha-256=:" + "A" * 43 + "=:"}, 400, "digest_mismatch"),
    ("PUT", "/v1/files/a", b"x", {"Raftfs_Meta_a": "%zz"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Raftfs_Meta_a": "%FF"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", b"x", {"Raftfs_Meta_a": "v" * 9000}, 413, "too_large"),
    ("PUT", "/v1/files/a", b"x", {"Raftfs_Forwarded": "many"}, 400, "invalid_request"),
    ("PUT", "/v1/files/a", None, {"Content_Length": str(2**60)}, 413, "too_large"),
    # bodies
    ("PUT", "/v1/dirs/d", b"x", {}, 400, "invalid_request"),
    ("DELETE", "/v1/files/a", b"x", {}, 400, "invalid_request"),
    ("POST", "/v1/rename", b"", {}, 400, "invalid_request"),
    ("POST", "/v1/rename", b"[]", {}, 400, "invalid_request"),
    ("POST", "/v1/rename", b'{"from": "/a"}', {}, 400, "invalid_request"),
    ("POST", "/v1/copy", b'{"from": "/a", "to": "/b", "x": 1}', {}, 400, "invalid_request"),
    ("POST", "/v1/copy", b'{"from": "/../a", "to": "/b"}', {}, 400, "invalid_path"),
    ("POST", "/v1/copy", b'{"from": "/a", "to": "/b", "if_match": 1' + b"0" * 30 + b"}", {}, 400, "invalid_request"),
    ("POST", "/v1/rename", b'{"from": "/a", "to": "/b", "if_match": -1}', {}, 400, "invalid_request"),
    ("PATCH", "/v1/files/file", b"{}", {"If_Match": '"r' + "9" * 19 + '"'}, 412, "precondition_failed"),
    ("GET", "/v1/files/file?revision=9223372036854775807", None, {}, 400, "invalid_request"),
    ("GET", "/v1/files/file?revision=9223372036854775808", None, {}, 400, "invalid_request"),
    ("POST", "/v1/copy", b"{}", {"Content_Type": "text/plain"}, 400, "invalid_request"),
    ("POST", "/v1/copy", b" " * 300_000, {}, 413, "too_large"),
    ("PATCH", "/v1/files/a", b'{"metadata": {"": "x"}}', {}, 400, "invalid_request"),
    ("PATCH", "/v1/files/a", b'{"content_type": "a\\u0000b"}', {}, 400, "invalid_request"),
    # missing paths and wrong entry types
    ("GET", "/v1/files/none", None, {}, 404, "not_found"),
    ("HEAD", "/v1/files/none", None, {}, 404, "not_found"),
    ("DELETE", "/v1/files/none", None, {}, 404, "not_found"),
    ("PATCH", "/v1/files/none", b"{}", {}, 404, "not_found"),
    ("GET", "/v1/dirs/none", None, {}, 404, "not_found"),
    ("DELETE", "/v1/dirs/none", None, {}, 404, "not_found"),
    ("PUT", "/v1/files/no/parent", b"x", {}, 404, "not_found"),
    ("POST", "/v1/rename", b'{"from": "/none", "to": "/b"}', {}, 404, "not_found"),
    ("GET", "/v1/files/", None, {}, 409, "is_a_directory"),
    ("GET", "/v1/files/dir", None, {}, 409, "is_a_directory"),
    ("PUT", "/v1/files/dir", b"x", {}, 409, "is_a_directory"),
    ("DELETE", "/v1/files/dir", None, {}, 409, "is_a_directory"),
    ("GET", "/v1/dirs/file", None, {}, 409, "not_a_directory"),
    ("HEAD", "/v1/dirs/file", None, {}, 409, "not_a_directory"),
    ("PUT", "/v1/files/file/below", b"x", {}, 409, "not_a_directory"),
    ("POST", "/v1/rename", b'{"from": "/dir", "to": "/dir/in"}', {}, 400, "invalid_request"),
]


@pytest.fixture
async def furnished(url: str, http: aiohttp.ClientSession) -> str:
    async with http.put(f"{url}/v1/dirs/dir") as response:
        assert response.status == 201
    async with http.put(f"{url}/v1/files/file", data=b"0123456789") as response:
        assert response.status == 201
    return url


async def test_each_rejection_has_its_status_code_and_outcome(furnished: str) -> None:
    wrong = []
    for method, target, body, headers, status, code in INVALID_REQUESTS:
        response = await ask(furnished, method, target, body, **headers)
        problem = {} if method == "HEAD" else response.problem
        seen = (
            response.status,
            response.headers.get("raftfs-error"),
            problem.get("code", code),
            problem.get("outcome"),
        )
        outcome = "not_applied" if method in ("PUT", "POST", "PATCH", "DELETE") else None
        if seen != (status, code, code, outcome) or (problem and problem["status"] != status):
            wrong.append((method, target[:60], headers, seen, "expected", (status, code, outcome), problem))
    assert not wrong


async def test_unknown_parameter_error_lists_the_allowed_parameters(url: str) -> None:
    response = await ask(url, "GET", "/v1/dirs/?lmit=3")
    assert "lmit" in response.problem["detail"]
    assert "limit" in response.problem["detail"]


async def test_duplicate_single_value_header_is_rejected(furnished: str) -> None:
    for twice in (
        ("Range: bytes=0-1", "Range: bytes=2-3"),
        ("Idempotency-Key: a", "idempotency-key: b"),
        ("Repr-Digest: sha-512=:YWJj:", "Repr-Digest: sha-256=:YWJj:"),
    ):
        head = "\r\n".join(["DELETE /v1/files/file HTTP/1.1", "Host: a", *twice])
        response = await send_raw(furnished, head.encode() + b"\r\n\r\n")
        assert response is not None
        assert (response.status, response.problem["code"]) == (400, "invalid_request"), twice
        assert "duplicate header" in response.problem["detail"]


async def test_cross_origin_write_is_forbidden(api: ApiDriver) -> None:
    await api("PUT", "files/file", b"x")
    move, own = {"from": "/file", "to": "/gone"}, {"Host": "test"}
    for origin in ("http://evil.example", "null", "http://127.0.0.1:1"):
        status, problem = await api("POST", "rename", move, Origin=origin, **own)
        assert (status, problem["code"], problem["outcome"]) == (403, "forbidden", "not_applied"), origin
    assert (await api("POST", "rename", move, Origin="http://test", **own))[0] == 200


async def test_405_response_lists_the_allowed_methods(url: str) -> None:
    response = await ask(url, "POST", "/v1/files/a", b"")
    assert response.headers["allow"] == "GET, HEAD, PUT, PATCH, DELETE"


MALFORMED_REQUESTS = [
    b"FROBNICATE /v1/files/a HTTP/1.1\r\nHost: a\r\n\r\n",
    b"PUT /v1/files/a\xffb HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx",
    b"GARBAGE\r\n\r\n",
    b"GET /livez HTTP/9.9\r\n\r\n",
    b"GET /livez HTTP/1.1\r\nHost: a\r\nno colon here\r\n\r\n",
    b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: minus\r\n\r\n",
    b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: -5\r\n\r\n",
    b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabcd",
    b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\nabc",
    b"GET /a\x00b HTTP/1.1\r\nHost: a\r\n\r\n",
    b"GET /livez HTTP/1.1\r\nHost: a\r\nX: \x00\r\n\r\n",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x00" * 40,
    b"\x00" * 4000,
]


async def test_malformed_http_gets_a_problem_response_and_closes_the_connection(url: str) -> None:
    for data in MALFORMED_REQUESTS:
        response = await send_raw(url, data)
        assert response is not None, data
        assert (response.status, response.problem["code"]) == (400, "invalid_request"), data
        assert response.headers["connection"] == "close"


async def test_body_with_another_transfer_coding_is_not_stored_undecoded(url: str) -> None:
    head = b"PUT /v1/files/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: %s\r\n\r\n"
    for codings, status in ((b"gzip, chunked", 400), (b"Chunked", 201)):
        response = await send_raw(url, head % codings + b"1\r\nx\r\n0\r\n\r\n")
        assert response is not None
        assert response.status == status, codings


async def test_endless_header_is_rejected_before_it_exhausts_memory(url: str) -> None:
    for line in (b"GET /" + b"a" * 4_000_000, b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"a" * 4_000_000):
        response = await send_raw(url, line)
        assert response is not None
        assert (response.status, response.problem["code"]) == (431, "headers_too_large")
    many = b"GET / HTTP/1.1\r\nHost: a\r\n" + b"".join(b"X-%d: y\r\n" % i for i in range(100_000))
    response = await send_raw(url, many)
    assert response is not None
    assert (response.status, response.problem["code"]) in ((431, "headers_too_large"), (400, "invalid_request"))


async def test_truncated_body_creates_no_file(url: str, http: aiohttp.ClientSession) -> None:
    head = request("PUT", "/v1/files/a", None, Content_Length="100000")
    result = await send_raw(url, head + b"x" * 5000, close=True)
    assert result is not None
    assert (result.status, result.problem["code"], result.problem["outcome"]) == (400, "incomplete_body", "not_applied")
    big = request("PUT", "/v1/files/a", None, Content_Length="10000000")
    result = await send_raw(url, big + b"x" * 5_000_000, close=True)
    assert result is not None
    assert (result.status, result.problem["code"], result.problem["outcome"]) == (400, "incomplete_body", "not_applied")
    chunked = request("PUT", "/v1/files/a", None, Transfer_Encoding="chunked")
    result = await send_raw(url, chunked + b"5\r\nhello\r\n", close=True)
    assert result is not None
    assert (result.status, result.problem["code"]) == (400, "incomplete_body")
    result = await send_raw(url, chunked + b"5\r\nhello\r\nZZ\r\n", close=True)
    assert result is None or result.status == 400
    async with http.get(f"{url}/v1/files/a") as response:
        assert response.status == 404


async def test_disconnect_in_the_middle_of_a_body_creates_no_file(url: str, http: aiohttp.ClientSession) -> None:
    parts = urlsplit(url)
    _, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(request("PUT", "/v1/files/a", None, Content_Length="10000000") + b"x" * 6_000_000)
    await writer.drain()
    writer.transport.abort()
    async with http.get(f"{url}/v1/files/a") as response:
        assert response.status == 404
    async with http.get(f"{url}/v1/dirs/") as response:
        assert (await response.json())["entries"] == []


async def test_half_closed_client_receives_its_response(url: str) -> None:
    response = await send_raw(url, request("PUT", "/v1/files/a", b"whole"), close=True)
    assert response is not None
    assert response.status == 201
    response = await send_raw(url, request("GET", "/v1/files/a"), close=True)
    assert response is not None
    assert response.body == b"whole"


@pytest.mark.parametrize("size_bytes", [5, 100_000])
async def test_half_closed_connection_is_closed_after_the_response(url: str, size_bytes: int) -> None:
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(request("PUT", "/v1/files/a", bytes(size_bytes)))
    writer.write_eof()
    async with asyncio.timeout(KEEP_ALIVE_S / 2):
        assert (await reader.read()).startswith(b"HTTP/1.1 20")
    writer.close()


async def test_rejected_large_request_gets_no_100_continue(url: str) -> None:
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(request("PUT", "/v1/files/a?nonsense=1", None, Content_Length="500000", Expect="100-continue"))
    assert (await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 400")
    writer.close()


async def test_pipelined_requests_get_responses_in_order(url: str) -> None:
    parts = urlsplit(url)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    writer.write(request("PUT", "/v1/files/a", b"x") + request("GET", "/v1/files/a") + request("GET", "/v1/files/../b"))
    responses = [await read_response(reader) for _ in range(3)]
    assert [response.status for response in responses if response] == [201, 200, 400]
    writer.close()


async def test_absolute_form_request_target_is_accepted(url: str) -> None:
    response = await ask(url, "GET", f"{url}/v1/files/none")
    assert (response.status, response.problem["code"]) == (404, "not_found")
