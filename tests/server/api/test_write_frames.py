"""A write in a frame has the same effect and response as the HTTP request that it stands for."""

import asyncio
import itertools
import json
import logging
import re
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlencode

import aiohttp
import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from raftfs import AsyncClient
from raftfs.common.net.tokens import make_token
from raftfs.common.outgoing.multiplexing import MultiplexedConnection, MultiplexedPool
from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.errors import AlreadyExists, ObjectLockNotEnabled, Unavailable
from raftfs.models import ObjectLockRequest
from raftfs.server.api.fast_path import _parse_put_headers
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.fast_path_servers import requires_fast_path, server_pair
from tests.server.frontend.fast_path_frontend import counting_frontend, warm_up_fast_path
from tests.support.three_services import until
from tests.system.security.token_requests import AUTH, ROOT

pytestmark = requires_fast_path

_TIMES = re.compile(rb'_ms":\d+')
_COMPARED_HEADERS = ("Raftfs-Revision", "Raftfs-Version-Id")


@asynccontextmanager
async def connected(url: str):
    pool = MultiplexedPool()
    pool.connect_in_background(url, True)
    try:
        await until(lambda: pool.get(url, True))
        yield pool.get(url, True)
    finally:
        await pool.close()


async def send_framed(connection: MultiplexedConnection, method, write, headers, body, key):
    return await connection.request(method, "", headers, body, key=key, write=write)


async def send_as_http(connection: MultiplexedConnection, method, write, headers, body, key):
    query = {"forward": "never"}
    if method == "PUT" or write.as_key:
        query |= write.query()
    if method == "PUT":
        headers = headers | write.headers()
    target = f"{write.url_path()}?{urlencode(query)}"
    return await connection.request(method, target, headers, body, key=key)


def outcome(response):
    headers = [response.headers.get(name) for name in _COMPARED_HEADERS]
    return response.status, headers, "Raftfs-Bucket-Stamp" in response.headers, _TIMES.sub(b"", response.body)


_PATHS = ["/a", "/b/a", "/b/c/ö %41?#", "/b", "/a/", "a", "/", "", "/b//a", "/b/../a", "/a\0", "/" + "x" * 256]
_METADATA = [
    {},
    {"Key: ö": "%41 ö\r\n", "key: ö": ""},
    {"": "x"},
    {"a": "x" * 9000},
    dict.fromkeys(map(str, range(99)), ""),
]
_WRITES = st.builds(
    FramedWrite,
    path=st.sampled_from(_PATHS[:3] * 4 + _PATHS),
    content_type=st.sampled_from(["text/plain; charset=utf-8"] * 6 + ["", " ", "ö", "x" * 2000]),
    metadata=st.sampled_from(_METADATA[:2] * 3 + _METADATA),
    parents=st.booleans(),
    acl=st.sampled_from(["", "private", "public-read"]),
)
_HEADERS = st.sampled_from(
    [
        {},
        {},
        {},
        {"If-None-Match": "*"},
        {"If-Match": '"r1"'},
        {"If-Match": "*"},
        {"Raftfs-In-Place": "true"},
        {"Raftfs-Meta-z": "1"},
        {"Raftfs-Lease": "1:/lock"},
    ]
)
_REQUESTS = st.tuples(
    st.sampled_from(["PUT", "PUT", "DELETE"]),
    _WRITES,
    _HEADERS,
    st.sampled_from([0, 3, 33_000, 66_000]),
    st.sampled_from("abcdefgh"),
)


@settings(max_examples=15, phases=(Phase.explicit, Phase.generate))  # shrinking would start clusters for minutes
@given(st.lists(_REQUESTS, min_size=4, max_size=16))
@example(
    [
        ("PUT", FramedWrite("/b/c/ö %41?#", "a/b", _METADATA[1], parents=True, acl="public-read"), {}, 3, "a"),
        ("PUT", FramedWrite("/b/c/ö %41?#", "a/b", _METADATA[1], parents=True, acl="public-read"), {}, 3, "a"),
        ("PUT", FramedWrite("/a", metadata={"": "x"}), {}, 3, "b"),
        ("PUT", FramedWrite("/a", content_type="ö"), {}, 3, "c"),
        ("PUT", FramedWrite("/a"), {"Raftfs-Meta-z": "1"}, 3, "d"),
        ("PUT", FramedWrite("/a"), {"Raftfs-Lease": "1:/lock"}, 3, "e"),
        ("DELETE", FramedWrite("/b/c/ö %41?#"), {}, 0, "f"),
        ("PUT", FramedWrite("/b/new/key", parents="as_key"), {}, 3, "put"),
        ("DELETE", FramedWrite("/b/new/key", parents="as_key"), {}, 0, "delete"),
        ("DELETE", FramedWrite("/no-bucket/key", parents="as_key"), {}, 0, "missing"),
    ]
)
def test_frames_on_the_fast_path_equal_http_on_the_slow_path(requests) -> None:
    async def run() -> None:
        with TemporaryDirectory() as one, TemporaryDirectory() as other:
            async with (
                server_pair(Path(one)) as first,
                server_pair(Path(other)) as second,
                connected(first.fast_url) as fast,
                connected(second.slow_url) as slow,
            ):
                for method, write, headers, size, key in requests:
                    body = b"x" * size if method == "PUT" else b""
                    framed = await send_framed(fast, method, write, headers, body, key)
                    plain = await send_as_http(slow, method, write, headers, body, key)
                    assert outcome(framed) == outcome(plain)

    asyncio.run(run())


async def test_a_retry_over_http_finds_the_result_of_a_frame(tmp_path: Path) -> None:
    write = FramedWrite("/d/ö", "a/b", {"B": "1", "a": "ö"}, parents=True, acl="private")
    async with server_pair(tmp_path) as both, connected(both.fast_url) as fast, connected(both.slow_url) as slow:
        first = await send_framed(fast, "PUT", write, {}, b"x", "key")
        assert (first.status, both.counter.accepted) == (201, 1)
        for retry in (send_as_http, send_framed):
            again = await retry(slow, "PUT", write, {}, b"x", "key")
            assert (again.status, again.body) == (201, first.body)


async def test_a_frame_whose_result_is_lost_is_applied_once(tmp_path: Path) -> None:
    write = FramedWrite("/f", metadata={"a": "ö"})
    async with server_pair(tmp_path) as both, connected(both.fast_url) as fast:
        both.cluster.log.responses_to_drop = 1
        response = await send_framed(fast, "PUT", write, {}, b"x", "key")
        assert (response.status, response.headers["Raftfs-Revision"]) == (201, "1")
        assert json.loads(response.body)["metadata"] == {"a": "ö"}


async def test_a_frontend_does_not_forward_a_frame_without_its_attributes(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster, counting_frontend(cluster.urls) as (url, counter):
        async with aiohttp.ClientSession() as http:
            await warm_up_fast_path(http, url, counter)
        async with connected(url) as connection:
            response = await send_framed(connection, "PUT", FramedWrite("/f"), {}, b"x", "key")
        assert response.status == 307
        assert response.headers["Location"].startswith(f"{cluster.urls[0]}/v1/files/f")


async def test_a_frame_with_another_method_closes_the_connection(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both, connected(both.fast_url) as fast:
        with pytest.raises(aiohttp.ClientConnectionError):
            await send_framed(fast, "GET", FramedWrite("/f"), {}, b"", "")


async def test_frames_are_authorized_limited_and_audited(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raftfs.audit")
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster, connected(cluster.urls[0]) as connection:
        async with AsyncClient(cluster.urls[0], token=ROOT) as fs:
            writer = await fs.admin.tokens.create("writer", grants=["writer:/mine"])
            slow = await fs.admin.tokens.create("slow", grants=["writer:/"], requests_per_s=1)
            await fs.mkdir("/mine")
        keys = map(str, itertools.count())

        async def status(token: str, method: str, write: FramedWrite) -> int:
            headers = {"Authorization": f"Bearer {token}"}
            return (await send_framed(connection, method, write, headers, b"", next(keys))).status

        caplog.clear()
        assert await status(writer, "PUT", FramedWrite("/mine/f")) == 201
        assert await status(writer, "PUT", FramedWrite("/other")) == 403
        assert await status(writer, "PUT", FramedWrite("/mine/../other")) == 400
        assert await status(make_token(), "DELETE", FramedWrite("/mine/f")) == 401
        assert await status(writer, "DELETE", FramedWrite("/mine/f")) == 204
        records = [record.audit for record in caplog.records if record.name == "raftfs.audit"]
        applied = [(each["caller"], each["method"], each["paths"]) for each in records if "revision" in each]
        assert applied == [("writer", "PUT", ["/mine/f"]), ("writer", "DELETE", ["/mine/f"])]
        assert [each["status"] for each in records] == [201, 403, 400, 401, 204]
        burst = [status(slow, "PUT", FramedWrite("/f")) for _ in range(50)]
        assert 429 in await asyncio.gather(*burst)


class Text(str):
    """A subclass of str, such as NumPy's, which MessagePack cannot encode."""


async def test_the_library_sends_frames_unless_they_would_drop_something(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster, AsyncClient(cluster.urls[1]) as fs:

        async def parsed_headers(number: int) -> int:
            """Write files that differ in each attribute, and count how often the leader had to parse headers."""
            before = _parse_put_headers.cache_info().misses
            for each in range(number, number + 20):
                entry = await fs.write(f"/{each}", bytes(each), content_type=f"a/{each}", metadata={"Ö": str(each)})
                assert (entry.content_type, entry.metadata) == (f"a/{each}", {"Ö": str(each)})
            return _parse_put_headers.cache_info().misses - before

        for number in range(0, 2000, 20):  # the client first has to find the leader and connect to it
            if await parsed_headers(number) == 0:
                break
        else:
            pytest.fail("the leader still parses the headers of each write")
        assert (await fs.write(Text("/f"), b"", metadata={"a": Text("b")})).metadata == {"a": "b"}
        with pytest.raises(AlreadyExists):
            await fs.write("/f", b"", if_absent=True)
        with pytest.raises(ObjectLockNotEnabled):
            await fs.write("/f", b"", object_lock=ObjectLockRequest(legal_hold=True))
        await cluster.nodes["n3"].stop()
        with pytest.raises(Unavailable):
            await fs.write("/f", b"", ack="all", timeout=0.5)
        await fs.remove("/f")
        assert not await fs.exists("/f")
