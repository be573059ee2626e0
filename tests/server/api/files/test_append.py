"""PATCH with Raftfs-Append appends atomically and exactly once."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os

import aiohttp

from raftfs.limits import INLINE_BYTES_MAX
from tests.server.api.calls import Api
from tests.support.raw_http import Answer

APPEND = {"Raftfs-Append": "true"}


async def append(api: Api, target: str, data: bytes, **headers: str) -> Answer:
    return await api.ask("PATCH", f"/v1/files/{target}", data, **APPEND | headers)


async def test_a_log_grows(api: Api) -> None:
    answer = await append(api, "logs/app.log", b"one\n")
    assert (answer.status, answer.problem["code"]) == (404, "not_found")
    answer = await append(api, "logs/app.log?parents", b"one\n", Content_Type="text/plain")
    assert (answer.status, answer.json["size"]) == (201, 4)
    answer = await append(api, "logs/app.log", b"two\n")
    entry = answer.json
    assert (answer.status, entry["size"], entry["content_type"]) == (200, 8, "text/plain")
    assert answer.headers["ETag"] == f'"r{entry["revision"]}"'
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


async def test_conditions(api: Api) -> None:
    await api("PUT", "files/f", b"1234")
    for headers, status, code in CONDITIONS:
        answer = await append(api, "f", b"5", **headers)
        assert (answer.status, answer.json.get("code")) == (status, code), headers
        assert await api("GET", "files/f") == (200, b"1234" if code else b"12345"), headers
    assert (await append(api, "none", b"5", If_Match="*")).status == 412
    answer = await api.ask("PATCH", "/v1/files/f?parents", {"metadata": {}})
    assert (answer.status, "require Raftfs-Append" in answer.problem["detail"]) == (400, True)


async def test_a_repeated_append_is_done_once(api: Api) -> None:
    digest = base64.b64encode(hashlib.sha256(b"once").digest()).decode()
    revisions = set()
    for replayed in (None, "true"):
        answer = await append(api, "f", b"once", Idempotency_Key="k", Repr_Digest=f"sha-256=:{digest}:")
        assert (answer.status, answer.headers.get("Idempotent-Replayed")) == (201, replayed)
        revisions.add(answer.headers["ETag"])
    assert len(revisions) == 1
    assert await api("GET", "files/f") == (200, b"once")


async def test_appends_from_many_sides_are_whole(api: Api) -> None:
    parts = [bytes([number]) * size for number, size in enumerate([10, 50_000, 1, INLINE_BYTES_MAX, 200_000, 7], 1)]
    ends = [answer.json["size"] for answer in await asyncio.gather(*(append(api, "f", part) for part in parts))]
    _, data = await api("GET", "files/f")
    assert len(data) == sum(map(len, parts)) == max(ends)
    for part, end in zip(parts, ends, strict=True):
        assert data[end - len(part) : end] == part, "an answer says where its bytes are"


async def test_the_answer_to_a_large_append_of_unknown_length(url: str, http: aiohttp.ClientSession) -> None:
    data = os.urandom(100_000)

    async def body():  # type: ignore[no-untyped-def]
        yield data[:60_000]
        yield data[60_000:]

    for size in (100_000, 200_000):
        headers = APPEND | {"Idempotency-Key": str(size)}
        for _ in range(2):
            async with http.patch(f"{url}/v1/files/f", data=body(), headers=headers) as answer:
                assert (await answer.json())["size"] == size
    async with http.get(f"{url}/v1/files/f") as answer:
        assert await answer.read() == data * 2
