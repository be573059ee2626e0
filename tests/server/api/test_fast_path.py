"""The fast path and the slow path give the same responses."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.http import HttpServer
from raftfs.http.fast_path import VARIABLE, Call, Lane, Resume
from tests.support.raw_http import request

pytestmark = open_lane = pytest.mark.skipif(os.environ.get(VARIABLE) == "off", reason="the lanes are closed")

_CHANGING = re.compile(rb"(Date: |Last-Modified: )[^\r]*|(_ms\":|-Ms: )\d*")


class Watched:
    """Wraps a fast path and counts the requests that it accepts."""

    def __init__(self, lane: Lane) -> None:
        self._lane, self.taken = lane, 0

    def take(self, call: Call) -> Resume | None:
        resume = self._lane.take(call)
        self.taken += resume is not None
        return resume


class Ways:
    """One node behind two servers: ``fast_url`` has the fast path, and ``slow_url`` does not."""

    def __init__(self, cluster: InProcessCluster, watched: Watched, lane: str, general: str) -> None:
        self.cluster, self.watched, self.lane, self.general = cluster, watched, lane, general


@asynccontextmanager
async def ways(folder: Path) -> AsyncIterator[Ways]:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(InProcessCluster(folder, nodes=1))
        app = cluster.nodes["n1"].app
        watched = Watched(app.lane)
        lane = await stack.enter_async_context(HttpServer(app, "127.0.0.1:0", grace_s=0.1, lane=watched))
        general = await stack.enter_async_context(HttpServer(app, "127.0.0.1:0", grace_s=0.1))
        yield Ways(cluster, watched, lane.url, general.url)


async def exchange(url: str, data: bytes, answers: int = 1) -> bytes:
    """Send ``data`` and return the raw bytes of ``count`` responses."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(data)
    said = b""
    async with asyncio.timeout(30):
        for _ in range(answers):
            head = await reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"\r\nContent-Length: (\d+)", head)
            said += head + await reader.readexactly(int(length[1]) if length else 0)
    writer.close()
    return said


async def test_files_read_alike(tmp_path: Path) -> None:
    files: dict[str, tuple[bytes, dict[str, str]]] = {
        "empty": (b"", {}),
        "typed": (b"<p>", {"Content_Type": "text/html; charset=utf-8"}),
        "with-metadata": (b"x", {"Raftfs_Meta_colour": "r%C3%B6t", "Raftfs_Meta_b": "2"}),
        "small": (b"y" * 32 * 1024, {}),
        "long": (b"z" * 300_000, {}),
        "replaced": (b"first", {}),
        "changed": (b"first", {"Raftfs_Meta_a": "1"}),
    }
    async with ways(tmp_path) as both:
        for name, (body, headers) in files.items():
            assert b" 201 " in await exchange(both.general, request("PUT", f"/v1/files/{name}", body, **headers))
        assert b" 200 " in await exchange(both.lane, request("PUT", "/v1/files/replaced", b"second"))
        patch = request("PATCH", "/v1/files/changed", b'{"metadata": {"a": null, "c": "3"}}')
        assert b" 200 " in await exchange(both.general, patch)
        before = both.watched.taken
        for name in (*files, "missing", "small/below-a-file"):
            asked = request("GET", f"/v1/files/{name}")
            found = [re.sub(rb"Date: [^\r]*", b"", await exchange(url, asked)) for url in (both.lane, both.general)]
            assert found[0] == found[1], name
        assert both.watched.taken == before + len(files) + 2


@pytest.mark.parametrize("headers", [{}, {"Idempotency_Key": "k"}])
async def test_a_lost_answer_is_dealt_with_alike(tmp_path: Path, headers: dict[str, str]) -> None:
    """With an idempotency key, the write is retried and applied once; without one, its outcome stays unknown."""
    async with ways(tmp_path) as both:
        found = []
        for url in (both.lane, both.general):
            both.cluster.log.forget_answers = 1
            name = headers and {"Idempotency_Key": url[-5:].strip(":")}
            found.append(await exchange(url, request("PUT", f"/v1/files/f{len(found)}", b"x", **name)))
        assert both.watched.taken == 1
        heads = [said.split(b"\r\n")[0] for said in found]
        assert heads == [b"HTTP/1.1 201 Created" if headers else b"HTTP/1.1 504 Gateway Timeout"] * 2
        assert [b"Idempotent-Replayed: true" in said for said in found] == [bool(headers)] * 2
        assert [b'"outcome":"unknown"' in said for said in found] == [not headers] * 2


async def test_a_key_means_the_same_on_both_ways(tmp_path: Path) -> None:
    async with ways(tmp_path) as both:
        for number, (first, second) in enumerate([(both.lane, both.general), (both.general, both.lane)]):
            asked = request("PUT", f"/v1/files/{number}", b"x", Idempotency_Key=f"k{number}", Content_Type="a/b")
            assert b"Idempotent-Replayed" not in await exchange(first, asked)
            assert b"Idempotent-Replayed: true" in await exchange(second, asked)
            other = request("PUT", f"/v1/files/{number}", b"xy", Idempotency_Key=f"k{number}", Content_Type="a/b")
            assert b'"idempotency_key_reused"' in await exchange(second, other)
        assert both.watched.taken == 3


async def test_a_client_that_sends_many_requests_at_once_gets_answers_in_order(tmp_path: Path) -> None:
    async with ways(tmp_path) as both:
        asked = b"".join(request("PUT", f"/v1/files/{n}", b"%d" % n) for n in range(20))
        asked += b"".join(request("GET", f"/v1/files/{n}") for n in range(20))
        said = await exchange(both.lane, asked, 40)
        assert both.watched.taken == 40
        assert re.findall(rb"\r\n\r\n(\d+)(?=HTTP|\Z)", said) == [b"%d" % n for n in range(20)]


_NAMES = st.sampled_from(["a", "b", "a/b", ".", "..", "a/../b", "a//b", "a/", "", "%61", "A~=+,@-", "x" * 256, "a?b=c"])
_HEADERS = st.sampled_from(
    [
        "Accept: */*",
        "accept: text/html",
        "Accept-Encoding: gzip",
        "Connection: keep-alive",
        "Connection: close",
        "Content-Type: text/plain",
        "Content-Type:",
        "Idempotency-Key: one",
        "Idempotency-Key: two",
        "Idempotency-Key: " + "k" * 300,
        "Raftfs-Timeout: 3",
        "Raftfs-Timeout: -3",
        "Raftfs-Timeout: nan",
        "Raftfs-Forwarded: 1",
        "Raftfs-Forwarded: x",
        "Raftfs-Auth: required",
        "Raftfs-Client: 192.0.2.1",
        "Authorization: Bearer raftfs_no",
        "Range: bytes=0-1",
        "If-None-Match: *",
        "If-Match: \"r1\"",
        "Origin: http://elsewhere.example",
        "Cookie: a=b",
    ]
)  # fmt: skip
_REQUESTS = st.tuples(st.sampled_from(["GET", "PUT"]), _NAMES, st.lists(_HEADERS, max_size=3), st.binary(max_size=9))


@settings(max_examples=25)
@given(st.lists(_REQUESTS, min_size=1, max_size=8))
def test_any_requests_are_answered_alike(asked: list[tuple[str, str, list[str], bytes]]) -> None:
    """Two clusters receive the same sequence of requests, one on each path."""

    async def run() -> None:
        with TemporaryDirectory() as one, TemporaryDirectory() as other:
            async with ways(Path(one)) as first, ways(Path(other)) as second:
                for method, name, headers, body in asked:
                    lines = [f"{method} /v1/files/{name} HTTP/1.1", "Host: test", *headers]
                    data = "\r\n".join([*lines, f"Content-Length: {len(body)}", "", ""]).encode() + body
                    found = [await exchange(url, data) for url in (first.lane, second.general)]
                    found = [_CHANGING.sub(b"", said) for said in found]
                    assert found[0] == found[1], data

    asyncio.run(run())
