"""Downloading several files as one streamed ZIP file."""

from __future__ import annotations

import io
import random
import zipfile

from tests.server.api.calls import Api


def unpacked(data: bytes) -> dict[str, bytes]:
    """Return the content of every entry, verifying its checksum."""
    with zipfile.ZipFile(io.BytesIO(data)) as found:
        return {name: found.read(name) for name in found.namelist()}


async def fill(api: Api) -> dict[str, bytes]:
    """Create a tree with unusual names and one multi-chunk file, and return its files."""
    files = {"ä b/%20?.txt": b"odd", "plain": b"", "deep/er/film": random.Random(0).randbytes(9_000_000)}
    await api("PUT", "dirs/trip/empty?parents")
    for name, data in files.items():
        status, _ = await api("PUT", f"files/trip/{name.replace('%', '%25').replace('?', '%3F')}?parents", data)
        assert status == 201
    return files


async def test_a_directory_with_all_that_is_in_it(api: Api) -> None:
    files = await fill(api)
    answer = await api.ask("GET", "/v1/archive/trip")
    assert answer.status == 200
    assert answer.headers["Content-Type"] == "application/zip"
    assert answer.headers["Content-Disposition"] == "attachment; filename=\"trip.zip\"; filename*=UTF-8''trip.zip"
    found = unpacked(answer.body)
    directories = ["trip/", "trip/deep/", "trip/deep/er/", "trip/empty/", "trip/ä b/"]
    assert found == {f"trip/{name}": data for name, data in files.items()} | dict.fromkeys(directories, b"")
    head = await api.ask("HEAD", "/v1/archive/trip")
    assert (head.status, head.body) == (200, b"")
    assert unpacked((await api.ask("GET", "/v1/archive/")).body) == found


async def test_some_of_what_is_in_it(api: Api) -> None:
    files = await fill(api)
    answer = await api.ask("GET", "/v1/archive/trip?names=plain//deep//deep/er/film//%C3%A4%20b/%2520%3F.txt")
    found = unpacked(answer.body)
    assert {name for name in found if not name.endswith("/")} == set(files)
    assert len(found) == 5, "what is in a directory that was chosen, too, is there once"
    assert (await api("GET", "archive/trip?names=plain//nothing"))[0] == 404
    assert (await api("GET", "archive/trip?names=../trip"))[0] == 400
    assert unpacked((await api.ask("GET", "/v1/archive/trip/plain")).body) == {"plain": b""}


async def test_it_shows_one_moment(api: Api) -> None:
    await api("PUT", "files/d/f?parents", b"old")
    _, page = await api("GET", "dirs/d")
    await api("PUT", "files/d/f", b"new")
    assert unpacked((await api.ask("GET", "/v1/archive/d")).body)["d/f"] == b"new"
    assert unpacked((await api.ask("GET", f"/v1/archive/d?revision={page['revision']}")).body)["d/f"] == b"old"


async def test_too_many_files(api: Api) -> None:
    write = {"op": "write", "parents": True, "text": "x"}
    await api("POST", "transactions", {"do": [{**write, "path": f"/one/{number}"} for number in range(1000)]})
    for source, target in (("/one", "/ten"), ("/ten", "/all")):
        for number in range(10):
            copy = {"from": source, "to": f"{target}/{number}", "parents": True}
            assert (await api("POST", "copy", copy))[0] == 200
    assert (await api("PUT", "files/all/more", b"x"))[0] == 201
    status, problem = await api("GET", "archive/all")
    assert (status, problem["code"]) == (413, "too_large")
    assert "would have 100,001" in problem["detail"]


async def test_what_cannot_be_had(api: Api) -> None:
    await fill(api)
    for target, code in (
        ("trip?names=", "invalid_path"), ("trip?names=plain//", "invalid_path"), ("trip/plain?names=x", "not_found"),
        ("nothing", "not_found"), ("trip?revision=999999", "invalid_request"), ("trip?revision=0", "not_found"),
    ):  # fmt: skip
        answer = await api.ask("GET", f"/v1/archive/{target}")
        assert answer.headers.get("Raftfs-Error") == code, target
