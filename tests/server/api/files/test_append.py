"""PATCH with Raftfs-Append appends atomically and exactly once."""

import asyncio
import base64
import hashlib
import os

import aiohttp

from raftfs.limits import INLINE_BYTES_MAX
from tests.server.api.calls import ApiDriver
from tests.support.raw_http import RawResponse

APPEND = {"Raftfs-Append": "true"}


async def append(api: ApiDriver, target: str, data: bytes, **headers: str) -> RawResponse:
    return await api.send("PATCH", f"/v1/files/{target}", data, **APPEND | headers)


async def test_append_creates_a_file_and_then_extends_it(api: ApiDriver) -> None:
    response = await append(api, "logs/app.log", b"one\n")
    assert (response.status, response.problem["code"]) == (404, "not_found")
    response = await append(api, "logs/app.log?parents", b"one\n", Content_Type="text/plain")
    assert (response.status, response.json["size"]) == (201, 4)
    response = await append(api, "logs/app.log", b"two\n")
    entry = response.json
    assert (response.status, entry["size"], entry["content_type"]) == (200, 8, "text/plain")
    assert response.headers["ETag"] == f'"r{entry["revision"]}"'
    assert await api("GET", "files/logs/app.log", Range="bytes=4-") == (206, b"two\n")


CONDITIONS: list[tuple[dict[str, str], int, str | None]] = [
    ({"Raftfs-Offset": "3"}, 412, "precondition_failed"),
    ({"Raftfs-Offset": "-1"}, 400, "invalid_request"),
    ({"If-Match": '"r77"'}, 412, "precondition_failed"),
    ({"If-None-Match": "*"}, 400, "invalid_request"),
    ({"Raftfs-Meta-Owner": "me"}, 400, "invalid_request"),
    ({"Raftfs-Append": "yes"}, 400, "invalid_request"),
    ({"Raftfs-Append": "false", "Raftfs-Offset": "4"}, 400, "invalid_request"),
    ({"Repr-Digest": f"sha-256=:{base64.b64encode(bytes(32)).decode()}:"}, 400, "digest_mismatch"),
    ({"Raftfs-Offset": "4", "If-Match": "*"}, 200, None),
]


async def test_append_checks_its_preconditions_and_headers(api: ApiDriver) -> None:
    await api("PUT", "files/f", b"1234")
    for headers, status, code in CONDITIONS:
        response = await append(api, "f", b"5", **headers)
        assert (response.status, response.json.get("code")) == (status, code), headers
        assert await api("GET", "files/f") == (200, b"1234" if code else b"12345"), headers
    assert (await append(api, "none", b"5", If_Match="*")).status == 412
    response = await api.send("PATCH", "/v1/files/f?parents", {"metadata": {}})
    assert (response.status, "require Raftfs-Append" in response.problem["detail"]) == (400, True)


async def test_retried_append_is_applied_once(api: ApiDriver) -> None:
    digest = base64.b64encode(hashlib.sha256(b"once").digest()).decode()
    revisions = set()
    for replayed in (None, "true"):
        response = await append(api, "f", b"once", Idempotency_Key="k", Repr_Digest=f"sha-256=:{digest}:")
        assert (response.status, response.headers.get("Idempotent-Replayed")) == (201, replayed)
        revisions.add(response.headers["ETag"])
    assert len(revisions) == 1
    assert await api("GET", "files/f") == (200, b"once")


async def test_concurrent_appends_do_not_interleave(api: ApiDriver) -> None:
    parts = [bytes([number]) * size for number, size in enumerate([10, 50_000, 1, INLINE_BYTES_MAX, 200_000, 7], 1)]
    ends = [response.json["size"] for response in await asyncio.gather(*(append(api, "f", part) for part in parts))]
    _, data = await api("GET", "files/f")
    assert len(data) == sum(map(len, parts)) == max(ends)
    for part, end in zip(parts, ends, strict=True):
        assert data[end - len(part) : end] == part, "an answer says where its bytes are"


async def test_large_chunked_append_reports_the_new_size_even_when_retried(
    url: str, http: aiohttp.ClientSession
) -> None:
    data = os.urandom(100_000)

    async def body():  # type: ignore[no-untyped-def]
        yield data[:60_000]
        yield data[60_000:]

    for size in (100_000, 200_000):
        headers = APPEND | {"Idempotency-Key": str(size)}
        for _ in range(2):
            async with http.patch(f"{url}/v1/files/f", data=body(), headers=headers) as response:
                assert (await response.json())["size"] == size
    async with http.get(f"{url}/v1/files/f") as response:
        assert await response.read() == data * 2
