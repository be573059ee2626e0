"""Files and directories through the API: JSON bodies, headers and content."""

from __future__ import annotations

import base64
import hashlib
import io
import os
from collections.abc import AsyncIterator
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest

from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.limits import CHUNK_BYTES
from raftfs.models import Entry, EntryList
from tests.server.api.calls import Api


async def test_a_file_is_put_read_replaced_and_removed(api: Api) -> None:
    answer = await api.ask("PUT", "/v1/files/a.txt", b"one", Content_Type="text/plain")
    assert answer.status == 201
    first = Entry.model_validate_json(answer.body)
    assert answer.headers["ETag"] == f'"r{first.revision}"'
    assert answer.headers["Raftfs-Revision"] == str(first.revision)
    assert (first.path, first.name, first.type, first.size) == ("/a.txt", "a.txt", "file", 3)
    answer = await api.ask("GET", "/v1/files/a.txt")
    assert (answer.status, answer.body) == (200, b"one")
    assert answer.headers["Content-Type"] == "text/plain"
    assert answer.headers["ETag"] == f'"r{first.revision}"'
    assert "Last-Modified" in answer.headers
    assert "Raftfs-Stale" not in answer.headers
    answer = await api.ask("PUT", "/v1/files/a.txt", b"twelve bytes")
    second = Entry.model_validate_json(answer.body)
    assert (answer.status, second.revision > first.revision) == (200, True)
    answer = await api.ask("HEAD", "/v1/files/a.txt")
    assert (answer.headers["Content-Length"], answer.headers["Raftfs-Type"]) == ("12", "file")
    assert await api("GET", f"files/a.txt?revision={first.revision}") == (200, b"one")
    answer = await api.ask("DELETE", "/v1/files/a.txt")
    assert (answer.status, answer.body) == (204, b"")
    assert int(answer.headers["Raftfs-Revision"]) > second.revision
    answer = await api.ask("GET", "/v1/files/a.txt")
    assert (answer.status, answer.problem["code"]) == (404, "not_found")


@pytest.mark.parametrize("size", [0, 1, 32 * 1024, 32 * 1024 + 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 12345])
@pytest.mark.parametrize("chunked", [False, True])
async def test_bytes_come_back_as_they_went(url: str, http: aiohttp.ClientSession, size: int, chunked: bool) -> None:
    data = os.urandom(size)
    digest = base64.b64encode(hashlib.sha256(data).digest()).decode()

    async def pieces() -> AsyncIterator[bytes]:
        for at in range(0, size, 300_000):
            yield data[at : at + 300_000]

    body = pieces() if chunked else io.BytesIO(data)
    async with http.put(f"{url}/v1/files/b", data=body, headers={"Repr-Digest": f"sha-256=:{digest}:"}) as answer:
        assert answer.status == 201, await answer.text()
        assert (await answer.json())["size"] == size
    async with http.get(f"{url}/v1/files/b") as answer:
        assert answer.content_length == size
        assert await answer.read() == data


async def test_metadata_travels_in_headers_and_patches(api: Api) -> None:
    headers = {"Raftfs-Meta-owner": "J%C3%BCrgen%20M", "Raftfs-Meta-%43olor": "red", "Raftfs-Meta-plain": "a b;c"}
    _, entry = await api("PUT", "files/m", b"x", **headers)
    assert entry["metadata"] == {"owner": "Jürgen M", "Color": "red", "plain": "a b;c"}
    patch = {"metadata": {"plain": None, "ключ": "значение"}, "content_type": "text/csv"}
    status, entry = await api("PATCH", "files/m", patch)
    assert (status, entry["metadata"]) == (200, {"owner": "Jürgen M", "Color": "red", "ключ": "значение"})
    seen = (await api.ask("HEAD", "/v1/files/m")).headers
    assert seen["Content-Type"] == "text/csv"
    assert (seen["Raftfs-Meta-%43olor"], seen["Raftfs-Meta-owner"]) == ("red", "J%C3%BCrgen%20M")


async def test_directories(api: Api) -> None:
    status, made = await api("PUT", "dirs/d")
    assert (status, Entry.model_validate(made).type) == (201, "directory")
    assert (await api("PUT", "dirs/d"))[0] == 200
    for name in ("x", "y", "z"):
        assert (await api("PUT", f"files/d/sub/{name}?parents=true", name.encode()))[0] == 201
    answer = await api.ask("GET", "/v1/dirs/d/sub?limit=2")
    page = EntryList.model_validate_json(answer.body)
    assert [entry.name for entry in page.entries] == ["x", "y"]
    assert answer.headers["Raftfs-Revision"]
    rest = EntryList.model_validate((await api("GET", f"dirs/d/sub?limit=2&cursor={quote(page.next or '')}"))[1])
    assert ([entry.name for entry in rest.entries], rest.next) == (["z"], None)
    for target, paths in (("dirs/?recursive=true&glob=**/y", ["/d/sub/y"]), ("dirs", ["/d"])):
        assert [entry["path"] for entry in (await api("GET", target))[1]["entries"]] == paths
    for route in ("dirs", "files"):
        answer = await api.ask("HEAD", f"/v1/{route}/d")
        assert (answer.status, answer.headers["Raftfs-Type"]) == (200, "directory")
    status, problem = await api("DELETE", "dirs/d")
    assert (status, problem["code"]) == (409, "directory_not_empty")
    assert (await api("DELETE", "dirs/d?recursive=true"))[0] == 204


async def test_rename_and_copy(api: Api) -> None:
    await api("PUT", "files/a", b"abc")
    status, entry = await api("POST", "copy", {"from": "/a", "to": "/b"})
    assert (status, entry["path"]) == (200, "/b")
    status, problem = await api("POST", "rename", {"from": "/a", "to": "/b"})
    assert (status, problem["code"]) == (409, "already_exists")
    assert (await api("POST", "rename", {"from": "/a", "to": "/b", "replace": True}))[0] == 200
    assert (await api("POST", "rename", {"from": "/b", "to": "/new/c", "parents": True}))[0] == 200
    assert await api("GET", "files/new/c") == (200, b"abc")


async def test_a_repeated_key_is_answered_as_the_first_time(api: Api) -> None:
    first = await api.ask("PUT", "/v1/files/a", b"x", Idempotency_Key="k1")
    assert (first.status, "Idempotent-Replayed" in first.headers) == (201, False)
    again = await api.ask("PUT", "/v1/files/a", b"x", Idempotency_Key="k1")
    assert (again.status, again.headers["Idempotent-Replayed"], again.body) == (201, "true", first.body)
    status, problem = await api("PUT", "files/a", b"longer", Idempotency_Key="k1")
    assert (status, problem["code"]) == (422, "idempotency_key_reused")
    for replayed in (False, True):
        answer = await api.ask("DELETE", "/v1/files/a", Idempotency_Key="k2")
        assert (answer.status, "Idempotent-Replayed" in answer.headers) == (204, replayed)


async def test_weaker_reads_are_marked(api: Api) -> None:
    await api("PUT", "files/a", b"x")
    for consistency in ("bounded", "stale"):
        answer = await api.ask("GET", f"/v1/files/a?consistency={consistency}")
        assert (answer.body, answer.headers["Raftfs-Stale"]) == (b"x", "true")
        assert int(answer.headers["Raftfs-Age-Ms"]) >= 0


async def test_a_client_that_waits_for_100_continue_gets_it(url: str, http: aiohttp.ClientSession) -> None:
    async with http.put(f"{url}/v1/files/a", data=io.BytesIO(os.urandom(2_000_000)), expect100=True) as answer:
        assert answer.status == 201
    async with http.put(f"{url}/v1/files/b", data=b"small", expect100=True) as answer:
        assert answer.status == 201


async def test_a_stored_page_cannot_act_as_this_origin(api: Api) -> None:
    await api("PUT", "files/a", b"<script>", Content_Type="text/html")
    answer = await api.ask("GET", "/v1/files/a")
    assert answer.headers["Content-Security-Policy"] == "sandbox"
    assert answer.headers["X-Content-Type-Options"] == "nosniff"


async def test_a_read_that_waits_for_a_frozen_peer_ends_by_its_deadline(
    tmp_path: Path, http: aiohttp.ClientSession
) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        async with http.put(f"{cluster.urls[0]}/v1/files/f", data=os.urandom(50_000)) as answer:
            assert answer.status == 201
        for file in (tmp_path / "n1" / "chunks").glob("??/*"):
            file.unlink()
        for peer in ("n2", "n3"):
            cluster.network.block(peer, "chunk.get")
        async with http.get(f"{cluster.urls[0]}/v1/files/f", headers={"Raftfs-Timeout": "0.2"}) as answer:
            assert (answer.status, answer.headers["Raftfs-Error"]) == (504, "deadline_exceeded")
        for peer in ("n2", "n3"):
            cluster.network.unblock(peer, "chunk.get")
