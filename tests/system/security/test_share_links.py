"""Share links show the shared path, and nothing else, to callers without a token."""

import asyncio
import base64
import html
import io
import re
import zipfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftfs.config import AuthConfig, FrontendConfig
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.raw_http import send_raw
from tests.system.security.share_requests import new_link
from tests.system.security.token_requests import AUTH, ROOT, HttpResponse, send

HTML = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
ODD_NAME = "a&b <i>\"'ü 100%:?#.txt"


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        url = cluster.urls[0]
        for path in ("/top/site/a/f.txt", "/top/site/g.bin", "/top/site2/f", "/top/site/deep/er/x"):
            meta = {"Raftfs_Meta_secret": "classified"}
            response = await send(url, "PUT", f"/v1/files{path}?parents", ROOT, path.encode(), **meta)
            assert response.status == 201
        yield cluster


async def share(url: str, path: str, **more: Any) -> str:
    """Create a share link, and return its request target."""
    secret, body = new_link(path, **more)
    assert (await send(url, "POST", "/v1/shares", ROOT, body)).status == 201
    return f"/s/{secret}"


def assert_leaks_nothing(response: HttpResponse) -> None:
    shown = f"{response.headers} {response.body!r}"
    assert "classified" not in shown
    assert "/top" not in shown
    assert "site2" not in shown
    assert not [name for name in response.headers if name.startswith("Raftfs-") and name != "Raftfs-Error"]


async def test_link_serves_file_bytes_to_non_browser_clients(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    cluster.log.slow.add("n2")
    target = await share(leader, "/top/site/g.bin")
    whole = await send(follower, "GET", target, Accept="*/*")
    assert (whole.status, whole.body) == (200, b"/top/site/g.bin")
    assert whole.headers["Content-Security-Policy"] == "sandbox"
    assert whole.headers["X-Content-Type-Options"] == "nosniff"
    assert whole.headers["Content-Disposition"] == "inline; filename=\"g.bin\"; filename*=UTF-8''g.bin"
    assert "classified" not in str(whole.headers)
    part = await send(follower, "GET", target, Range="bytes=1-3")
    assert (part.status, part.body, part.headers["Content-Range"]) == (206, b"top", "bytes 1-3/15")
    assert (await send(follower, "GET", target, If_None_Match=whole.headers["Etag"])).status == 304
    head = await send(follower, "HEAD", target)
    assert (head.status, head.headers["Content-Length"], head.body) == (200, "15", b"")
    saved = await send(follower, "GET", f"{target}?download&utm_source=mail", Accept=HTML)
    assert (saved.body, saved.headers["Content-Disposition"][:10]) == (whole.body, "attachment")
    for response in (whole, part, head, saved):
        assert not [name for name in response.headers if name.startswith("Raftfs-")]


async def test_link_serves_html_pages_and_a_zip_to_browsers(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    name = ODD_NAME.replace("%", "%25").replace("?", "%3F").replace("#", "%23")
    await send(url, "PUT", f"/v1/files/top/site/{name}", ROOT, b"<script>odd</script>", Content_Type="text/plain")
    target = await share(url, "/top/site")
    for address in (target, f"{target}/"):
        page = await send(url, "GET", address, Accept=HTML)
        assert page.status == 200
        assert_leaks_nothing(page)
        text = page.body.decode()
        assert html.escape(ODD_NAME) in text
        assert "<i>" not in text
        assert "default-src 'none'" in page.headers["Content-Security-Policy"]
        names = re.findall(r'<li class="\w+"><a href="([^"]+)"', text)
        assert len(names) == 4
        for name in names:
            child = f"{address.rpartition('/')[0]}/{name}"
            below = await send(url, "GET", child, Accept=HTML)
            assert below.status == 200, child
            assert_leaks_nothing(below)
            assert "<script>" not in below.body.decode()
    packed = await send(url, "GET", f"{target}?download", Accept=HTML)
    with zipfile.ZipFile(io.BytesIO(packed.body)) as archive:
        assert archive.read("site/a/f.txt") == b"/top/site/a/f.txt"
        assert all(name.startswith("site/") for name in archive.namelist())
    assert (await send(url, "GET", f"{target}/a/f.txt")).body == b"/top/site/a/f.txt"
    up = (await send(url, "GET", f"{target}/deep/er/x", Accept=HTML)).body.decode()
    assert re.findall(r'<a href="([./]+)"', up) == ["../../", "../", "./"]


async def test_large_shared_directory_is_paginated(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    do = [{"op": "write", "path": f"/many/{number:04}", "text": ""} for number in range(1000)]
    assert (await send(url, "PUT", "/v1/dirs/many", ROOT)).status == 201
    assert (await send(url, "POST", "/v1/transactions", ROOT, {"do": do})).status == 200
    assert (await send(url, "PUT", "/v1/files/many/last", ROOT, b"")).status == 201
    target = await share(url, "/many")
    seen, more = [], ""
    while True:
        text = (await send(url, "GET", f"{target}/{more}", Accept=HTML)).body.decode()
        seen += re.findall(r"<bdi>([^<]+)</bdi><small>", text)
        following = re.search(r'class="more" href="([^"]+)"', text)
        if following is None:
            break
        more = following[1]
    assert seen == [*(f"{number:04}" for number in range(1000)), "last"]


async def test_link_gives_no_access_outside_the_shared_path(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    target = await share(url, "/top/site")
    secret = target.removeprefix("/s/")
    for suffix in (
        "/../site2/f",
        "/%2e%2e/site2/f",
        "%2F..%2Fsite2%2Ff",
        "//top/site2/f",
        "/a/../../site2/f",
        "2/f",
        "/no",
        "/g.bin/x",
        "/a%00",
        "/.",
        "/..",
        "/%ff",
    ):
        response = await send_raw(url, f"GET {target}{suffix} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        assert response is not None
        assert response.status in (400, 404), suffix
        assert b"site" not in response.body
    for token in (secret, f"raftfs_{secret}"):
        assert (await send(url, "GET", "/v1/files/top/site/g.bin", token)).status == 401
    for past in ("revision=3", "time_ms=1", "consistency=stale"):
        assert (await send(url, "GET", f"{target}/g.bin?{past}")).body == b"/top/site/g.bin", "it shows the present"
    for method in ("PUT", "PATCH", "DELETE"):
        assert (await send(url, method, f"{target}/g.bin")).status == 405


async def test_revoked_expired_and_dangling_links_look_like_unknown_ones(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    target = await share(leader, "/top/site/g.bin")
    assert (await send(follower, "GET", target)).status == 200
    cluster.log.slow.add("n2")
    (entry,) = (await send(leader, "GET", "/v1/shares", ROOT)).json["shares"]
    assert (await send(leader, "DELETE", f"/v1/shares/{entry['name']}", ROOT)).status == 204
    gone = await send(follower, "GET", target)
    short = await share(leader, "/top/site/g.bin", expires_s=0.01)
    while (ended := await send(follower, "GET", short)).status == 200:
        pass
    never = await send(follower, "GET", f"/s/{'a' * 43}")
    missing = await share(leader, "/top/site/a/f.txt")
    assert (await send(leader, "DELETE", "/v1/files/top/site/a/f.txt", ROOT)).status in (200, 204)
    for response in (gone, ended, never, await send(follower, "GET", missing)):
        assert (response.status, response.json["detail"]) == (404, never.json["detail"])
    page = await send(follower, "GET", target, Accept=HTML)
    assert (page.status, page.headers["Content-Type"]) == (404, "text/html; charset=utf-8")


async def test_link_password_works_on_every_node_and_through_a_frontend(cluster: InProcessCluster) -> None:
    (port,) = free_ports(1)
    target = await share(cluster.urls[0], "/top/site", password="Öl & Essig")
    config = FrontendConfig(listen=f"127.0.0.1:{port}", nodes=cluster.urls, public_url="http://files.example/box")
    async with Frontend(config) as frontend:
        url, route = frontend.url, f"/box{target}/g.bin"
        prompt = await send(url, "GET", route, Accept=HTML)
        assert (prompt.status, "WWW-Authenticate" in prompt.headers) == (401, False)
        assert b'type="password"' in prompt.body
        assert b"g.bin" not in prompt.body
        wrong = await send(url, "POST", route, None, b"password=no", Accept=HTML)
        assert (wrong.status, "Set-Cookie" in wrong.headers) == (401, False)
        right = await send(url, "POST", route, None, b"password=O%CC%88l+%26+Essig", Accept=HTML)
        assert (right.status, right.headers["Location"]) == (303, route)
        cookie, *rules = right.headers["Set-Cookie"].split("; ")
        assert rules == [f"Path=/box{target}", "HttpOnly", "SameSite=Lax"]
        for server in (url, *cluster.urls):
            found = await send(server, "GET", route.removeprefix("/box"), Cookie=f"other=1; {cookie}")
            assert found.body == b"/top/site/g.bin"
            other = await share(server, "/top/site", password="another")
            assert (await send(server, "GET", other, Cookie=cookie)).status == 401
        program = await send(url, "GET", route)
        assert program.headers["WWW-Authenticate"] == 'Basic realm="link"'
        basic = "Basic OsOWbCAmIEVzc2ln"
        assert (await send(url, "GET", route, Authorization=basic)).body == b"/top/site/g.bin"


async def test_wrong_passwords_are_rate_limited_per_link(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    target, other = [await share(url, "/top/site", password="open") for _ in range(2)]
    assert (await send(url, "POST", target, None, b"password=open")).status == 303
    guesses = [send(url, "POST", target, None, b"password=guess") for _ in range(11)]
    *wrong, limited = sorted(await asyncio.gather(*guesses), key=lambda answer: answer.status)
    assert ({response.status for response in wrong}, limited.status) == ({401}, 429)
    assert 0 < int(limited.headers["Retry-After"]) <= 6
    assert (await send(url, "POST", other, None, b"password=open")).status == 303


async def test_parallel_requests_with_the_right_password_are_not_guesses(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    target = await share(url, "/top/site", password="open")

    async def statuses(*passwords: str) -> list[int]:
        sent = [f"Basic {base64.b64encode(f':{password}'.encode()).decode()}" for password in passwords]
        responses = await asyncio.gather(*(send(url, "GET", f"{target}/g.bin", Authorization=one) for one in sent))
        return [response.status for response in responses]

    assert await statuses("typo", *40 * ["open"]) == [401, *40 * [200]]
    assert await statuses(*8 * ["guess"], *40 * ["open"]) == [*8 * [401], *40 * [200]]
    guessed = await statuses(*(f"guess {number}" for number in range(40)))
    assert guessed.count(429) >= 35, "right passwords do not earn more guesses"
    assert await statuses("open") == [429], "or the status would reveal the right one"


async def test_audit_log_names_the_share_but_not_its_secret(
    cluster: InProcessCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "raftfs.audit")
    url = cluster.urls[1]
    target = await share(url, "/top/site")
    caplog.clear()
    await send(url, "GET", f"{target}/g.bin")
    (line,) = [record.audit for record in caplog.records if record.name == "raftfs.audit"]
    (entry,) = (await send(url, "GET", "/v1/shares", ROOT)).json["shares"]
    assert (line["subject"], line["paths"], line["status"]) == (entry["name"], ["/top/site/g.bin"], 200)
    await send(url, "POST", f"{target}x", None, b"password=x")
    assert target.removeprefix("/s/") not in caplog.text


async def test_link_shows_only_its_path_without_access_control(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        (url,) = cluster.urls
        for path in ("/a/f", "/b"):
            assert (await send(url, "PUT", f"/v1/files{path}?parents", None, b"x")).status == 201
        target = await share(url, "/a")
        assert (await send(url, "GET", f"{target}/f")).body == b"x"
        assert (await send(url, "GET", f"{target}/../b")).status == 404
        (entry,) = (await send(url, "GET", "/v1/shares")).json["shares"]
        assert entry["maker"] is None


async def test_guessing_links_is_rate_limited_per_address(tmp_path: Path) -> None:
    auth = AuthConfig(root_tokens=AUTH.root_tokens, requests_per_s=5)
    async with InProcessCluster(tmp_path, nodes=1, auth=auth) as cluster:
        guesses = [send(cluster.urls[0], "GET", f"/s/{number:043}") for number in range(20)]
        assert {response.status for response in await asyncio.gather(*guesses)} == {404, 429}
