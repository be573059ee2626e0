"""Downloading several files as one streamed ZIP file."""

import io
import random
import zipfile

import pytest

from tests.server.api.calls import ApiDriver


def unzip(data: bytes) -> dict[str, bytes]:
    """Return the content of every entry, verifying its checksum."""
    with zipfile.ZipFile(io.BytesIO(data)) as found:
        return {name: found.read(name) for name in found.namelist()}


async def create_sample_tree(api: ApiDriver) -> dict[str, bytes]:
    """Create a tree with unusual names and one multi-chunk file, and return its files."""
    files = {"ä b/%20?.txt": b"odd", "plain": b"", "deep/er/film": random.Random(0).randbytes(9_000_000)}
    await api("PUT", "dirs/trip/empty?parents")
    for name, data in files.items():
        status, _ = await api("PUT", f"files/trip/{name.replace('%', '%25').replace('?', '%3F')}?parents", data)
        assert status == 201
    return files


async def test_archive_of_a_directory_contains_the_whole_subtree(api: ApiDriver) -> None:
    files = await create_sample_tree(api)
    response = await api.send("GET", "/v1/archive/trip")
    assert response.status == 200
    assert response.headers["Content-Type"] == "application/zip"
    assert response.headers["Content-Disposition"] == "attachment; filename=\"trip.zip\"; filename*=UTF-8''trip.zip"
    found = unzip(response.body)
    directories = ["trip/", "trip/deep/", "trip/deep/er/", "trip/empty/", "trip/ä b/"]
    assert found == {f"trip/{name}": data for name, data in files.items()} | dict.fromkeys(directories, b"")
    head = await api.send("HEAD", "/v1/archive/trip")
    assert (head.status, head.body) == (200, b"")
    assert unzip((await api.send("GET", "/v1/archive/")).body) == found


async def test_names_parameter_selects_the_entries_of_an_archive(api: ApiDriver) -> None:
    files = await create_sample_tree(api)
    response = await api.send("GET", "/v1/archive/trip?names=plain//deep//deep/er/film//%C3%A4%20b/%2520%3F.txt")
    found = unzip(response.body)
    assert {name for name in found if not name.endswith("/")} == set(files)
    assert len(found) == 5, "what is in a directory that was chosen, too, is there once"
    assert (await api("GET", "archive/trip?names=plain//nothing"))[0] == 404
    assert (await api("GET", "archive/trip?names=../trip"))[0] == 400
    assert unzip((await api.send("GET", "/v1/archive/trip/plain")).body) == {"plain": b""}


async def test_archive_shows_the_current_or_the_requested_revision(api: ApiDriver) -> None:
    await api("PUT", "files/d/f?parents", b"old")
    _, page = await api("GET", "dirs/d")
    await api("PUT", "files/d/f", b"new")
    assert unzip((await api.send("GET", "/v1/archive/d")).body)["d/f"] == b"new"
    assert unzip((await api.send("GET", f"/v1/archive/d?revision={page['revision']}")).body)["d/f"] == b"old"


@pytest.mark.deep
async def test_archive_with_too_many_files_is_rejected(api: ApiDriver) -> None:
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


async def test_archive_of_an_invalid_or_missing_path_is_rejected(api: ApiDriver) -> None:
    await create_sample_tree(api)
    for target, code in (
        ("trip?names=", "invalid_path"),
        ("trip?names=plain//", "invalid_path"),
        ("trip/plain?names=x", "not_found"),
        ("nothing", "not_found"),
        ("trip?revision=999999", "invalid_request"),
        ("trip?revision=0", "not_found"),
    ):
        response = await api.send("GET", f"/v1/archive/{target}")
        assert response.headers.get("Raftfs-Error") == code, target
