"""Files and directories through the API: JSON bodies, headers and content."""

import base64
import hashlib
import io
import os
from collections.abc import AsyncIterator
from operator import attrgetter
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest
from msgspec.structs import astuple

from raftfs.common.protocol import key_listing
from raftfs.limits import CHUNK_BYTES
from raftfs.models import Entry, EntryList
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_file_can_be_created_read_replaced_and_deleted(api: ApiDriver) -> None:
    response = await api.send("PUT", "/v1/files/a.txt", b"one", Content_Type="text/plain")
    assert response.status == 201
    first = Entry.model_validate_json(response.body)
    assert response.headers["ETag"] == f'"r{first.revision}"'
    assert response.headers["Raftfs-Revision"] == str(first.revision)
    assert (first.path, first.name, first.type, first.size) == ("/a.txt", "a.txt", "file", 3)
    response = await api.send("GET", "/v1/files/a.txt")
    assert (response.status, response.body) == (200, b"one")
    assert response.headers["Content-Type"] == "text/plain"
    assert response.headers["ETag"] == f'"r{first.revision}"'
    assert "Last-Modified" in response.headers
    assert "Raftfs-Stale" not in response.headers
    response = await api.send("PUT", "/v1/files/a.txt", b"twelve bytes")
    second = Entry.model_validate_json(response.body)
    assert (response.status, second.revision > first.revision) == (200, True)
    response = await api.send("HEAD", "/v1/files/a.txt")
    assert (response.headers["Content-Length"], response.headers["Raftfs-Type"]) == ("12", "file")
    assert await api("GET", f"files/a.txt?revision={first.revision}") == (200, b"one")
    response = await api.send("DELETE", "/v1/files/a.txt")
    assert (response.status, response.body) == (204, b"")
    assert int(response.headers["Raftfs-Revision"]) > second.revision
    response = await api.send("GET", "/v1/files/a.txt")
    assert (response.status, response.problem["code"]) == (404, "not_found")


@pytest.mark.parametrize("size", [0, 1, 65_535, 65_536, CHUNK_BYTES, 2 * CHUNK_BYTES + 12345])
@pytest.mark.parametrize("chunked", [False, True])
async def test_content_round_trips_unchanged(url: str, http: aiohttp.ClientSession, size: int, chunked: bool) -> None:
    data = os.urandom(size)
    digest = base64.b64encode(hashlib.sha256(data).digest()).decode()

    async def pieces() -> AsyncIterator[bytes]:
        for at in range(0, size, 300_000):
            yield data[at : at + 300_000]

    body = pieces() if chunked else io.BytesIO(data)
    async with http.put(f"{url}/v1/files/b", data=body, headers={"Repr-Digest": f"sha-256=:{digest}:"}) as response:
        assert response.status == 201, await response.text()
        assert (await response.json())["size"] == size
    async with http.get(f"{url}/v1/files/b") as response:
        assert response.content_length == size
        assert await response.read() == data


async def test_metadata_is_set_by_headers_and_updated_by_patch(api: ApiDriver) -> None:
    headers = {"Raftfs-Meta-owner": "J%C3%BCrgen%20M", "Raftfs-Meta-%43olor": "red", "Raftfs-Meta-plain": "a b;c"}
    _, entry = await api("PUT", "files/m", b"x", **headers)
    assert entry["metadata"] == {"owner": "Jürgen M", "Color": "red", "plain": "a b;c"}
    patch = {"metadata": {"plain": None, "ключ": "значение"}, "content_type": "text/csv"}
    status, entry = await api("PATCH", "files/m", patch)
    assert (status, entry["metadata"]) == (200, {"owner": "Jürgen M", "Color": "red", "ключ": "значение"})
    seen = (await api.send("HEAD", "/v1/files/m")).headers
    assert seen["Content-Type"] == "text/csv"
    assert (seen["Raftfs-Meta-%43olor"], seen["Raftfs-Meta-owner"]) == ("red", "J%C3%BCrgen%20M")


async def test_compact_listing_matches_the_json_listing(api: ApiDriver) -> None:
    for name in ("a/x", "b", quote("ü&"), quote("ÿ")):
        await api.send("PUT", f"/v1/files/d/{name}?parents", b"123", Raftfs_Meta_Colour="red")
    change = {"op": "metadata", "path": "/d/b", "metadata": {"colour": "blue"}}
    assert (await api("POST", "transactions", {"do": [change]}))[0] == 200
    target = "/v1/dirs/d?order=keys&limit=3"
    response = await api.send("GET", target, Accept=key_listing.MEDIA_TYPE)
    assert response.headers["Content-Type"] == key_listing.MEDIA_TYPE
    page = key_listing.decode_page(response.body)
    assert [entry.path for entry in page.entries] == ["/d/a", "/d/b", "/d/ü&"]
    assert page.entries[1].contents_revision < page.entries[1].revision
    listed = EntryList.model_validate_json((await api.send("GET", target)).body)
    fields = attrgetter(*key_listing.KeyListingEntry.__struct_fields__)
    assert list(map(astuple, page.entries)) == list(map(fields, listed.entries))
    assert (page.next, page.revision) == (listed.next, listed.revision)


async def test_directory_can_be_created_listed_and_deleted(api: ApiDriver) -> None:
    status, created = await api("PUT", "dirs/d")
    assert (status, Entry.model_validate(created).type) == (201, "directory")
    assert (await api("PUT", "dirs/d"))[0] == 200
    for name in ("x", "y", "z"):
        assert (await api("PUT", f"files/d/sub/{name}?parents=true", name.encode()))[0] == 201
    response = await api.send("GET", "/v1/dirs/d/sub?limit=2")
    page = EntryList.model_validate_json(response.body)
    assert [entry.name for entry in page.entries] == ["x", "y"]
    assert response.headers["Raftfs-Revision"]
    rest = EntryList.model_validate((await api("GET", f"dirs/d/sub?limit=2&cursor={quote(page.next or '')}"))[1])
    assert ([entry.name for entry in rest.entries], rest.next) == (["z"], None)
    for target, paths in (("dirs/?recursive=true&glob=**/y", ["/d/sub/y"]), ("dirs", ["/d"])):
        assert [entry["path"] for entry in (await api("GET", target))[1]["entries"]] == paths
    for route in ("dirs", "files"):
        response = await api.send("HEAD", f"/v1/{route}/d")
        assert (response.status, response.headers["Raftfs-Type"]) == (200, "directory")
    status, problem = await api("DELETE", "dirs/d")
    assert (status, problem["code"]) == (409, "directory_not_empty")
    assert (await api("DELETE", "dirs/d?recursive=true"))[0] == 204


async def test_rename_and_copy_honour_replace_and_parents(api: ApiDriver) -> None:
    await api("PUT", "files/a", b"abc")
    status, entry = await api("POST", "copy", {"from": "/a", "to": "/b"})
    assert (status, entry["path"]) == (200, "/b")
    status, problem = await api("POST", "rename", {"from": "/a", "to": "/b"})
    assert (status, problem["code"]) == (409, "already_exists")
    assert (await api("POST", "rename", {"from": "/a", "to": "/b", "replace": True}))[0] == 200
    assert (await api("POST", "rename", {"from": "/b", "to": "/new/c", "parents": True}))[0] == 200
    assert await api("GET", "files/new/c") == (200, b"abc")


async def test_repeated_idempotency_key_replays_the_first_response(api: ApiDriver) -> None:
    first = await api.send("PUT", "/v1/files/a", b"x", Idempotency_Key="k1")
    assert (first.status, "Idempotent-Replayed" in first.headers) == (201, False)
    again = await api.send("PUT", "/v1/files/a", b"x", Idempotency_Key="k1")
    assert (again.status, again.headers["Idempotent-Replayed"], again.body) == (201, "true", first.body)
    status, problem = await api("PUT", "files/a", b"longer", Idempotency_Key="k1")
    assert (status, problem["code"]) == (422, "idempotency_key_reused")
    for replayed in (False, True):
        response = await api.send("DELETE", "/v1/files/a", Idempotency_Key="k2")
        assert (response.status, "Idempotent-Replayed" in response.headers) == (204, replayed)


async def test_bounded_and_stale_reads_are_marked_as_stale(api: ApiDriver) -> None:
    await api("PUT", "files/a", b"x")
    for consistency in ("bounded", "stale"):
        response = await api.send("GET", f"/v1/files/a?consistency={consistency}")
        assert (response.body, response.headers["Raftfs-Stale"]) == (b"x", "true")
        assert int(response.headers["Raftfs-Age-Ms"]) >= 0


async def test_put_with_expect_100_continue_succeeds(url: str, http: aiohttp.ClientSession) -> None:
    async with http.put(f"{url}/v1/files/a", data=io.BytesIO(os.urandom(2_000_000)), expect100=True) as response:
        assert response.status == 201
    async with http.put(f"{url}/v1/files/b", data=b"small", expect100=True) as response:
        assert response.status == 201


async def test_stored_html_is_served_in_a_sandbox(api: ApiDriver) -> None:
    await api("PUT", "files/a", b"<script>", Content_Type="text/html")
    response = await api.send("GET", "/v1/files/a")
    assert response.headers["Content-Security-Policy"] == "sandbox"
    assert response.headers["X-Content-Type-Options"] == "nosniff"


async def test_read_waiting_for_a_frozen_peer_fails_at_its_deadline(
    tmp_path: Path, http: aiohttp.ClientSession
) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        async with http.put(f"{cluster.urls[0]}/v1/files/f", data=os.urandom(70_000)) as response:
            assert response.status == 201
        for file in (tmp_path / "n1" / "chunks").glob("??/*"):
            file.unlink()
        for peer in ("n2", "n3"):
            cluster.network.block(peer, "chunk.get")
        async with http.get(f"{cluster.urls[0]}/v1/files/f", headers={"Raftfs-Timeout": "0.2"}) as response:
            assert (response.status, response.headers["Raftfs-Error"]) == (504, "deadline_exceeded")
        for peer in ("n2", "n3"):
            cluster.network.unblock(peer, "chunk.get")
