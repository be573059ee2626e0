"""The fast path and the slow path give the same responses."""

import asyncio
import re
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftfs import AsyncClient
from raftfs.client.gateway_client import GatewayClient
from raftfs.errors import PreconditionFailed
from raftfs.interfaces.mount.store_client import MountClient
from tests.server.api.fast_path_servers import PUT_VARIANTS, exchange, requires_fast_path, server_pair
from tests.support.raw_http import request

pytestmark = requires_fast_path

_TIME_DEPENDENT_PARTS = re.compile(rb"(Date: |Last-Modified: |Raftfs-Bucket-Stamp: )[^\r]*|(_ms\":|-Ms: )\d*")


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_read_responses_are_identical_on_both_paths(tmp_path: Path, method: str) -> None:
    files: dict[str, tuple[bytes, dict[str, str]]] = {
        "empty": (b"", {}),
        "typed": (b"<p>", {"Content_Type": "text/html; charset=utf-8"}),
        "with-metadata": (b"x", {"Raftfs_Meta_colour": "r%C3%B6t", "Raftfs_Meta_b": "2"}),
        "small": (b"y" * 32 * 1024, {}),
        "long": (b"z" * 300_000, {}),
        "replaced": (b"first", {}),
        "changed": (b"first", {"Raftfs_Meta_a": "1"}),
    }
    async with server_pair(tmp_path) as both:
        for name, (body, headers) in files.items():
            assert b" 201 " in await exchange(both.slow_url, request("PUT", f"/v1/files/{name}", body, **headers))
        assert b" 200 " in await exchange(both.fast_url, request("PUT", "/v1/files/replaced", b"second"))
        patch = request("PATCH", "/v1/files/changed", b'{"metadata": {"a": null, "c": "3"}}')
        assert b" 200 " in await exchange(both.slow_url, patch)
        assert b" 201 " in await exchange(both.slow_url, request("PUT", "/v1/dirs/directory"))
        before = both.counter.accepted
        for name in (*files, "directory", "missing", "small/below-a-file"):
            sent = request(method, f"/v1/files/{name}")
            found = [re.sub(rb"Date: [^\r]*", b"", await exchange(url, sent)) for url in (both.fast_url, both.slow_url)]
            assert found[0] == found[1], name
        assert both.counter.accepted == before + len(files) + 3


async def test_mount_lookup_reports_the_parent_and_the_last_change_of_names(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both, MountClient(both.fast_url, direct=False) as fs:
        file = await fs.write("/folder/file", b"", parents=True)
        revision = (await fs.write("/elsewhere", b"")).revision
        folder = await fs.look_up("/folder")
        assert folder.observed is not None
        assert (folder.revision, folder.names_revision) == (revision, file.revision)
        inode = folder.observed.entry.inode
        assert (await fs.look_up("/folder/file")).parent_inode == inode
        assert await fs.look_up("/folder/missing") == (None, revision, inode, None, folder.observed.entry.revision)
        assert await fs.look_up("/folder/file/below") == (None, revision, None, None, file.revision)
        async with MountClient(both.slow_url, direct=False) as slow:  # responds like an older server
            assert await slow.look_up("/folder/missing") == (None, None, None, None, None)
            assert (await slow.look_up("/folder"))[1:] == (revision, None, None, None)


async def test_mount_reads_report_the_last_change_of_an_ancestor(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both, MountClient(both.fast_url, direct=False) as fs:
        await fs.write("/a/b/file", b"data", parents=True)
        for ancestor in ("/a/b", "/a", "/"):
            changed = (await fs.set_metadata(ancestor, {"mode": "16832"})).revision
            await fs.write("/a/b/file", b"newer")
            await fs.write("/a/sibling", b"")
            small = await fs.read_small_file("/a/b/file")
            assert small is not None
            assert small[0].ancestors_revision == changed
            assert (await fs.read_entry("/a/b/file")).ancestors_revision == changed
            assert (await fs.look_up("/a/b/missing")).ancestors_revision == changed


async def test_bounded_reads_at_a_revision_are_identical_on_both_paths(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both:
        for content in (b"a" * 300_000, b"b"):
            await exchange(both.slow_url, request("PUT", "/v1/files/f", content))
        for revision, expected in ((1, b"\r\n\r\naaaa"), (2, b"Raftfs-Stale: true"), (9, b" 503 ")):
            sent = request("GET", f"/v1/files/f?revision={revision}&consistency=bounded", Range="bytes=0-3")
            fast, slow = [await exchange(url, sent) for url in (both.fast_url, both.slow_url)]
            assert expected in fast
            assert _TIME_DEPENDENT_PARTS.sub(b"", fast) == _TIME_DEPENDENT_PARTS.sub(b"", slow)
        assert both.counter.accepted == 3


async def test_delete_responses_are_identical_on_both_paths(tmp_path: Path) -> None:
    deletes = [
        ("d", "1", b" 409 "),
        ("d/a/b", "2", b"HTTP/1.1 4"),
        ("d/a", "3", b" 204 "),
        ("d/a", "3", b"Replayed: true"),
        ("d/b", "3", b"idempotency_key_reused"),
        ("d/a", "4", b" 404 "),
        ("d/b?forward=never", "5", b" 204 "),
    ]
    async with server_pair(tmp_path / "1") as first, server_pair(tmp_path / "2") as second:
        for url in (first.slow_url, second.slow_url):
            for name in "ab":
                await exchange(url, request("PUT", f"/v1/files/d/{name}?parents=true", b"x"))
        for name, key, expected in deletes:
            sent = request("DELETE", f"/v1/files/{name}", Idempotency_Key=key)
            fast, slow = [await exchange(url, sent) for url in (first.fast_url, second.slow_url)]
            assert expected in fast
            assert _TIME_DEPENDENT_PARTS.sub(b"", fast) == _TIME_DEPENDENT_PARTS.sub(b"", slow)
        assert first.counter.accepted == len(deletes)


async def test_conditional_deletes_get_identical_responses(tmp_path: Path) -> None:
    deletes = [
        ("a", '"r2"', 412),
        ("a", '"other"', 412),
        ("a", '"r1", "r2"', 400),
        ("a", '"r1"', 204),
        ("a", '"r1"', 412),
        ("b", "*", 204),
        ("b", "*", 412),
    ]
    async with server_pair(tmp_path / "1") as first, server_pair(tmp_path / "2") as second:
        for url in (first.slow_url, second.slow_url):
            for name in "ab":
                await exchange(url, request("PUT", f"/v1/files/{name}", b"x"))
        for name, etag, status in deletes:
            sent = request("DELETE", f"/v1/files/{name}", If_Match=etag)
            fast, slow = [await exchange(url, sent) for url in (first.fast_url, second.slow_url)]
            assert fast.startswith(b"HTTP/1.1 %d " % status), fast
            assert _TIME_DEPENDENT_PARTS.sub(b"", fast) == _TIME_DEPENDENT_PARTS.sub(b"", slow)
        assert first.counter.accepted == len(deletes)


@pytest.mark.parametrize("headers", [{}, {"Idempotency_Key": "k"}])
async def test_lost_proposal_result_is_handled_identically_on_both_paths(
    tmp_path: Path, headers: dict[str, str]
) -> None:
    """With an idempotency key, the write is retried and applied once; without one, its outcome stays unknown."""
    async with server_pair(tmp_path) as both:
        found = []
        for url in (both.fast_url, both.slow_url):
            both.cluster.log.responses_to_drop = 1
            name = headers and {"Idempotency_Key": url[-5:].strip(":")}
            found.append(await exchange(url, request("PUT", f"/v1/files/f{len(found)}", b"x", **name)))
        assert both.counter.accepted == 1
        heads = [received.split(b"\r\n")[0] for received in found]
        assert heads == [b"HTTP/1.1 201 Created" if headers else b"HTTP/1.1 504 Gateway Timeout"] * 2
        assert [b"Idempotent-Replayed: true" in received for received in found] == [bool(headers)] * 2
        assert [b'"outcome":"unknown"' in received for received in found] == [not headers] * 2


async def test_idempotency_key_is_shared_between_both_paths(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both:
        for number, (first, second) in enumerate([(both.fast_url, both.slow_url), (both.slow_url, both.fast_url)]):
            sent = request("PUT", f"/v1/files/{number}", b"x", Idempotency_Key=f"k{number}", Content_Type="a/b")
            assert b"Idempotent-Replayed" not in await exchange(first, sent)
            assert b"Idempotent-Replayed: true" in await exchange(second, sent)
            other = request("PUT", f"/v1/files/{number}", b"xy", Idempotency_Key=f"k{number}", Content_Type="a/b")
            assert b'"idempotency_key_reused"' in await exchange(second, other)
        assert both.counter.accepted == 3


async def test_pipelined_fast_path_requests_get_responses_in_order(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both:
        sent = b"".join(request("PUT", f"/v1/files/{n}", b"%d" % n) for n in range(20))
        sent += b"".join(request("GET", f"/v1/files/{n}") for n in range(20))
        received = await exchange(both.fast_url, sent, 40)
        assert both.counter.accepted == 40
        assert re.findall(rb"\r\n\r\n(\d+)(?=HTTP|\Z)", received) == [b"%d" % n for n in range(20)]


@pytest.mark.parametrize("body", [b"x", b"x" * 65_536], ids=["inline", "chunk"])
async def test_puts_with_parameters_metadata_and_conditions_get_identical_responses(
    tmp_path: Path, body: bytes
) -> None:
    puts = [*PUT_VARIANTS, ("h/i?forward=never", {}, 404), ("h/i?parents=true&forward=never", {}, 201)]
    async with server_pair(tmp_path / "1") as first, server_pair(tmp_path / "2") as second:
        for target, headers, status in puts:
            sent = request("PUT", f"/v1/files/{target}", body, **headers)
            fast, slow = [await exchange(url, sent) for url in (first.fast_url, second.slow_url)]
            assert fast.startswith(b"HTTP/1.1 %d " % status), fast
            assert _TIME_DEPENDENT_PARTS.sub(b"", fast) == _TIME_DEPENDENT_PARTS.sub(b"", slow)
        assert first.counter.accepted == len(puts)


@pytest.mark.parametrize("client", [AsyncClient, GatewayClient])
async def test_small_writes_of_the_library_take_the_fast_path(tmp_path: Path, client: type[AsyncClient]) -> None:
    (local := tmp_path / "script").write_bytes(b"x")
    local.chmod(0o755)
    async with server_pair(tmp_path / "cluster") as both, client(both.fast_url, direct=False) as fs:
        entry = await fs.write("/a/b", b"x", parents=True, if_absent=True, metadata={"s3:sums": "1 ö"})
        await fs.write("/a/b", b"y", if_match=entry.revision)
        await fs.put(local, "/a/c")
        assert (both.counter.accepted, entry.metadata) == (3, {"s3:sums": "1 ö"})


async def test_framed_puts_of_one_chunk_take_the_fast_path(tmp_path: Path) -> None:
    data = b"x" * 200_000
    async with server_pair(tmp_path) as both, GatewayClient(both.fast_url, direct=False) as fs:
        while not both.counter.accepted:  # until the multiplexed connection is established
            first = await fs.write("/f", data)
        both.cluster.log.responses_to_drop = 1
        second = await fs.write("/f", data + b"y", if_match=first.revision)
        with pytest.raises(PreconditionFailed):
            await fs.write("/f", data, if_match=first.revision)
        assert (both.counter.accepted, second.revision) == (3, first.revision + 1)
        assert await fs.read("/f") == data + b"y"


async def test_small_requests_of_the_mount_take_the_fast_path(tmp_path: Path) -> None:
    async with server_pair(tmp_path) as both, MountClient(both.fast_url, direct=False) as store:
        created = await store.write("/f", b"", if_absent=True)
        entry = await store.write("/f", b"data", if_match=created.revision, in_place=True)
        assert entry.file_id == created.file_id
        assert await store.read_version(await store.read_entry("/f"), 1, 3) == b"at"
        assert await store.remove_entry("/f", entry.revision, is_directory=False, lease=None) == entry.revision + 1
        assert both.counter.accepted == 5


_NAMES = st.sampled_from(["a", "b", "a/b", ".", "..", "a/../b", "a//b", "a/", "", "%61", "A~=+,@-", "x" * 256, "a?b=c"])
_QUERIES = st.sampled_from(["", "", "?", "?parents=true", "?parents=false", "?forward=never", "?parents=true&ack=all"])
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
        'If-Match: "r1"',
        "Origin: http://elsewhere.example",
        "Cookie: a=b",
        "Raftfs-Meta-a: 1",
        "Raftfs-Meta-%61: 2",
        "Raftfs-Meta-: 3",
    ]
)
_REQUESTS = st.tuples(
    st.sampled_from(["GET", "HEAD", "PUT", "PUT", "DELETE"]),
    st.tuples(_NAMES, _QUERIES).map("".join),
    st.lists(_HEADERS, max_size=3),
    st.binary(max_size=9),
)


@settings(max_examples=25)
@given(st.lists(_REQUESTS, min_size=1, max_size=8))
def test_arbitrary_requests_get_identical_responses_on_both_paths(
    asked: list[tuple[str, str, list[str], bytes]],
) -> None:
    """Two clusters receive the same sequence of requests, one on each path."""

    async def run() -> None:
        with TemporaryDirectory() as one, TemporaryDirectory() as other:
            async with server_pair(Path(one)) as first, server_pair(Path(other)) as second:
                for method, name, headers, body in asked:
                    lines = [f"{method} /v1/files/{name} HTTP/1.1", "Host: test", *headers]
                    data = "\r\n".join([*lines, f"Content-Length: {len(body)}", "", ""]).encode() + body
                    found = [await exchange(url, data) for url in (first.fast_url, second.slow_url)]
                    found = [_TIME_DEPENDENT_PARTS.sub(b"", received) for received in found]
                    assert found[0] == found[1], data

    asyncio.run(run())


async def test_connection_returns_to_the_fast_path_after_an_unusual_chunked_request(tmp_path: Path) -> None:
    put = request("PUT", "/v1/files/f", Transfer_Encoding="chunked", User_Agent="ü") + b"3\r\nabc\r\n0\r\n\r\n"
    get = request("GET", "/v1/files/f")
    async with server_pair(tmp_path) as both:
        host, port = both.fast_url.removeprefix("http://").split(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        async with asyncio.timeout(30):
            writer.write(put)
            assert b" 201 " in await reader.readuntil(b"\r\n\r\n")
            # The connection must stay with aiohttp while its parser holds the start of another request.
            for data, responses in ((get + get[:9], 1), (get[9:] + get, 2), (get, 1), (get, 1)):
                assert both.counter.accepted == 0
                writer.write(data)
                for _ in range(responses):
                    await reader.readuntil(b"\r\n\r\nabc")
        writer.close()
        assert both.counter.accepted == 1
