"""Clients without a token can read only what is shared. Once a share is revoked, every node rejects the next
request."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, errors
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.share_requests import new_link
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """Three nodes, of which the first is the leader."""
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        for path in ("/site/a/f", "/site/g", "/site2/f", "/theirs/f"):
            assert (await send(cluster.urls[1], "PUT", f"/v1/files{path}?parents", ROOT, path.encode())).status == 201
        yield cluster


async def test_writer_can_create_list_and_revoke_shares_in_its_scope(cluster: InProcessCluster) -> None:
    url = cluster.urls[2]
    writer, reader = await new_token(url, "w", "writer:/site"), await new_token(url, "r", "reader:/site")
    _, body = new_link("/site/a")
    assert (await send(url, "POST", "/v1/shares", reader, body)).code == "forbidden"
    assert (await send(url, "POST", "/v1/shares", writer, {**body, "path": "/"})).code == "forbidden"
    created = await send(url, "POST", "/v1/shares", writer, body)
    assert created.status == 201
    entry = created.json
    assert entry.pop("expires_ms") - entry.pop("created_ms") == 7 * 24 * 3600 * 1000
    assert entry == {
        "name": body["sha256"][:12],
        "path": "/site/a",
        "type": "link",
        "maker": "w",
        "password": False,
        "listing": True,
        "policy": False,
        "ancestors": ["root:root", "w"],
    }
    assert (await send(url, "POST", "/v1/shares", writer, body)).status == 200
    _, other = new_link("/theirs/f", password="open")
    assert (await send(url, "POST", "/v1/shares", ROOT, other)).json["password"]
    for token, paths in ((writer, ["/site/a"]), (reader, []), (ROOT, ["/site/a", "/theirs/f"])):
        assert [one["path"] for one in (await send(url, "GET", "/v1/shares", token)).json["shares"]] == paths
    for token, name, status in (
        (reader, entry["name"], 403),
        (writer, other["sha256"][:12], 403),
        (writer, "no", 403),
        (ROOT, "no", 404),
        (writer, entry["name"], 204),
    ):
        assert (await send(url, "DELETE", f"/v1/shares/{name}", token)).status == status


INVALID_REQUESTS: list[dict[str, Any]] = [
    {"path": "/site"},
    {"path": "/site", "sha256": "no"},
    {"path": "/site", "sha256": 64 * "a", "public": True},
    {"path": "/site", "public": True, "password": "x"},
    {"path": "/site", "sha256": 64 * "a", "expires_s": 366 * 86_400},
    {"path": "/site", "sha256": 64 * "a", "expires_s": 0},
    {"path": "/site", "sha256": 64 * "a", "password": ""},
    {"path": "/site/../x", "sha256": 64 * "a"},
    {"path": "/site", "sha256": 64 * "a", "for": "7d"},
]


async def test_invalid_share_requests_are_rejected(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    for body in INVALID_REQUESTS:
        assert (await send(url, "POST", "/v1/shares", ROOT, body)).status == 400, body
    assert (await send(url, "POST", "/v1/shares", ROOT, new_link("/no")[1])).status == 404
    stale = {"path": "/site/g", "public": True, "revision": 1}
    assert (await send(url, "POST", "/v1/shares", ROOT, stale)).status == 412


async def test_anyone_can_read_only_the_current_state_of_a_public_path(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    outsider = await new_token(leader, "strange", "reader:/theirs")
    old = (await send(leader, "GET", "/v1/cluster", ROOT)).json["revision"]
    assert (await send(leader, "PUT", "/v1/files/site/g", ROOT, b"new")).status == 200
    assert (await send(follower, "GET", "/v1/files/site/g")).status == 401
    cluster.log.slow.add("n2")
    assert (await send(leader, "POST", "/v1/shares", ROOT, {"path": "/site", "public": True})).status == 201
    for token in (None, outsider):
        assert (await send(follower, "GET", "/v1/files/site/g", token)).body == b"new"
        assert (await send(follower, "HEAD", "/v1/files/site/a/f", token)).headers["Content-Length"] == "9"
        listed = (await send(follower, "GET", "/v1/dirs/site?recursive", token)).json["entries"]
        assert [one["path"] for one in listed] == ["/site/a", "/site/a/f", "/site/g"]
        page = (await send(follower, "GET", "/v1/dirs/site?recursive&limit=1", token)).json
        target = f"/v1/dirs/site?recursive&limit=1&cursor={page['next']}"
        assert (await send(follower, "GET", target, token)).json["entries"][0]["path"] == "/site/a/f"
    now = (await send(follower, "GET", "/v1/files/site/g", ROOT)).headers["Raftfs-Revision"]
    assert (await send(follower, "GET", f"/v1/files/site/g?revision={now}")).body == b"new", "to go on with a download"
    for target, status in (("files/site/g", 200), ("dirs/site", 200), ("files/theirs/f", 403), ("dirs/", 403)):
        assert (await send(follower, "GET", f"/v1/{target}?public", ROOT)).status == status
    assert (await send(follower, "GET", "/v1/archive/site")).body.startswith(b"PK")
    unauthorized = 401
    for method, target in (
        ("GET", "/v1/files/site2/f"),
        ("GET", "/v1/files/theirs/f"),
        ("GET", "/v1/files/site/../theirs/f"),
        ("GET", "/v1/dirs/"),
        ("GET", "/v1/history/site/g"),
        ("GET", "/v1/export"),
        ("GET", "/v1/export?path=/site"),
        ("GET", "/v1/cluster"),
        ("GET", "/v1/archive/site2"),
        ("GET", "/v1/watch?prefix=/site"),
        ("PUT", "/v1/files/site/g"),
        ("DELETE", "/v1/files/site/g"),
        ("GET", "/v1/quotas/site"),
        ("GET", "/v1/shares"),
    ):
        assert (await send(follower, method, target)).status == unauthorized, target
    for past in (
        f"/v1/files/site/g?revision={old}",
        f"/v1/dirs/site?revision={old}",
        "/v1/dirs/site?time_ms=1",
        f"/v1/archive/site?revision={old}",
    ):
        assert (await send(follower, "GET", past)).code == "forbidden"
        assert (await send(follower, "GET", past.replace("revision", "re%76ision"))).code == "forbidden"


async def test_public_access_ends_on_revocation_or_expiry(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    created = (await send(leader, "POST", "/v1/shares", ROOT, {"path": "/site", "public": True})).json
    assert (await send(follower, "GET", "/v1/files/site/g")).status == 200
    cluster.log.slow.add("n2")
    assert (await send(leader, "DELETE", f"/v1/shares/{created['name']}", ROOT)).status == 204
    response = await send(follower, "GET", "/v1/files/site/g")
    assert (response.status, response.code) == (401, "unauthorized")
    assert (
        await send(leader, "POST", "/v1/shares", ROOT, {"path": "/", "public": True, "expires_s": 0.01})
    ).status == 201
    while (response := await send(follower, "GET", "/v1/dirs/")).status == 200:
        pass
    assert response.status == 401


async def test_public_directory_can_be_downloaded_without_a_token(cluster: InProcessCluster, tmp_path: Path) -> None:
    await send(cluster.urls[0], "POST", "/v1/shares", ROOT, {"path": "/site", "public": True})
    async with AsyncClient(cluster.urls[1]) as fs:
        assert (await fs.get_tree("/site", tmp_path / "copy")).files == 2
        assert (tmp_path / "copy/a/f").read_text() == "/site/a/f"
        assert (tmp_path / "copy/g").read_text() == "/site/g"
        with pytest.raises(errors.Unauthorized):
            await fs.get_tree("/theirs", tmp_path / "theirs")
    assert not (tmp_path / "theirs").exists()


async def test_client_creates_and_revokes_share_links(cluster: InProcessCluster) -> None:
    async with AsyncClient(cluster.urls[1], token=ROOT) as fs:
        first = await fs.shares.create("/site/g")
        assert first.startswith(f"{cluster.urls[1]}/s/")
        second = await fs.shares.create("/site/g", expires_s=60, password="open")
        open_to_all = await fs.shares.create("/site", public=True)
        assert (await send("", "GET", f"{open_to_all}/g")).body == b"/site/g"
        assert {(one.path, one.type, one.password) for one in await fs.shares.list()} == {
            ("/site", "public", False),
            ("/site/g", "link", False),
            ("/site/g", "link", True),
        }
        await fs.shares.delete(second)
        await fs.shares.delete("/site")
        (left,) = await fs.shares.list()
        await fs.shares.delete(left.name)
        for gone in (first, "/site", "/site/g", left.name):
            with pytest.raises(errors.NotFound):
                await fs.shares.delete(gone)


async def test_token_is_revoked_with_its_own_shares_only(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as fs,
    ):
        (url,) = cluster.urls
        await send(url, "POST", "/v1/shares", await new_token(url, "ci", "writer:/"), {"path": "/", "public": True})
        (earlier,) = await fs.shares.list()
        await fs.admin.tokens.revoke("ci")
        await send(url, "POST", "/v1/shares", await new_token(url, "ci", "writer:/"), new_link("/")[1])
        assert (len(await fs.shares.list()), len(await fs.shares.list(token="ci"))) == (2, 1)
        await fs.admin.tokens.revoke("ci", shares=True)
        assert (await fs.admin.tokens.list(), await fs.shares.list()) == ([], [earlier])
