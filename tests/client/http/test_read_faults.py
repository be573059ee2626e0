"""Reads under network faults, and responses from servers other than raftfs."""

import os
from pathlib import Path

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors
from tests.support.scripted_server import ScriptedServer, content, drop, problem, raw

BIG = bytes(range(256)) * 8192  # 2 MiB


async def test_a_broken_download_resumes_at_the_same_version(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(content(BIG, cut=700_001), content(BIG, cut=0), content(BIG, cut=12_345), content(BIG))
    assert await quick.read("/f") == BIG
    assert scripted.seen[0].target == "/v1/files/f"
    assert [seen.target for seen in scripted.seen[1:]] == ["/v1/files/f?revision=9"] * 3
    starts = [seen.headers["Range"] for seen in scripted.seen[1:]]
    assert starts == [f"bytes={700_001}-{len(BIG) - 1}"] * 2 + [f"bytes={712_346}-{len(BIG) - 1}"]


async def test_two_versions_are_never_mixed(scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path) -> None:
    target = tmp_path / "f"
    target.write_bytes(b"before")
    for call in (quick.read("/f"), quick.get("/f", target)):
        scripted.play(content(BIG, cut=500_000), content(bytes(len(BIG)), etag='"r6"'))
        with pytest.raises(errors.Conflict, match="changed during the download"):
            await call
    assert target.read_bytes() == b"before"
    assert os.listdir(tmp_path) == ["f"]


async def test_server_that_ignores_ranges_is_detected(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def send_whole_file(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(body=BIG, headers={"ETag": '"r5"', "Raftfs-Revision": "9"})

    scripted.play(content(BIG, cut=5), send_whole_file)
    with pytest.raises(errors.BadAnswer):
        await quick.read("/f")
    scripted.play(content(BIG, cut=5), content(BIG + b"x"))
    with pytest.raises(errors.BadAnswer, match="different byte range"):
        await quick.read("/f")


async def test_download_without_progress_times_out(scripted: ScriptedServer) -> None:
    scripted.play(content(BIG, cut=5), content(BIG, cut=0))
    async with AsyncClient(scripted.url) as fs:
        with pytest.raises(errors.DeadlineExceeded, match="timed out after"):
            await fs.read("/f", timeout=1.5)
    assert len(scripted.seen) > 1


async def test_server_error_while_resuming_aborts_the_download(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(content(BIG, cut=5), problem(404, "not_found"))
    with pytest.raises(FileNotFoundError):
        await quick.read("/f")


@pytest.mark.parametrize("trouble", [drop, problem(503, "unavailable"), problem(503, "chunk_unavailable")])
async def test_reads_are_retried_after_transient_errors(
    scripted: ScriptedServer, quick: AsyncClient, trouble: object
) -> None:
    scripted.play(trouble, trouble, content(b"here"))  # type: ignore[arg-type]
    assert await quick.read("/f") == b"here"
    assert len(scripted.seen) == 3


async def test_open_file_never_switches_to_another_version(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(content(BIG))
    async with quick.open("/f", "rb") as file:
        assert await file.read(3) == BIG[:3]
        scripted.play(content(bytes(len(BIG)), etag='"r6"'))
        await file.seek(-3, os.SEEK_END)
        with pytest.raises(errors.Conflict):
            await file.read(3)
    assert {seen.target for seen in scripted.seen if seen.method == "GET"} == {"/v1/files/f?revision=9"}


async def test_download_of_an_old_version_resumes_at_the_same_revision(
    scripted: ScriptedServer, quick: AsyncClient
) -> None:
    scripted.play(content(BIG, cut=1000), content(BIG))
    assert await quick.read("/f", revision=3) == BIG
    assert [seen.target for seen in scripted.seen] == [
        "/v1/files/f?revision=3&unambiguous=true",
        "/v1/files/f?revision=3",
    ]


# Responses from servers other than raftfs


@pytest.mark.parametrize(
    "answer",
    [
        b"SSH-2.0-OpenSSH_9.2\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: nine\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Type: text/html\r\n\r\n<html",
        b"HTTP/1.1 302 Found\r\nLocation: http://elsewhere/\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
    ],
)
async def test_response_from_another_kind_of_server_raises_bad_answer(
    scripted: ScriptedServer, quick: AsyncClient, answer: bytes
) -> None:
    scripted.play(raw(answer))
    with pytest.raises(errors.BadAnswer, match=scripted.url):
        await quick.admin.cluster.status()
    with pytest.raises(errors.BadAnswer) as caught:
        await quick.write("/f", b"x")
    assert caught.value.outcome == "unknown"
    assert len(scripted.seen) == 2


async def test_file_response_without_raftfs_headers_is_rejected(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def send_without_headers(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(body=b"hello")

    scripted.play(send_without_headers)
    with pytest.raises(errors.BadAnswer):
        await quick.read("/f")
    with pytest.raises(errors.BadAnswer):
        await quick.stat("/f")
