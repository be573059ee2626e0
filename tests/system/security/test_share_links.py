"""Share links show the shared path, and nothing else, to callers without a token."""

from __future__ import annotations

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
from raftfs.fault_injection.in_memory.cluster import InProcessCluster
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.support.raw_http import raw
from tests.system.security.test_shares import link
from tests.system.security.token_requests import AUTH, ROOT, Answer, ask

PAGE = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
ODD = "a&b <i>\"'ü 100%:?#.txt"


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(tmp_path, auth=AUTH) as cluster:
        url = cluster.urls[0]
        for path in ("/top/site/a/f.txt", "/top/site/g.bin", "/top/site2/f", "/top/site/deep/er/x"):
            meta = {"Raftfs_Meta_secret": "classified"}
            answer = await ask(url, "PUT", f"/v1/files{path}?parents", ROOT, path.encode(), **meta)
            assert answer.status == 201
        yield cluster


async def share(url: str, path: str, **more: Any) -> str:
    """Create a share link, and return its request target."""
    secret, asked = link(path, **more)
    assert (await ask(url, "POST", "/v1/shares", ROOT, asked)).status == 201
    return f"/s/{secret}"


def assert_tells_nothing(answer: Answer) -> None:
    shown = f"{answer.headers} {answer.body!r}"
    assert "classified" not in shown
    assert "/top" not in shown
    assert "site2" not in shown
    assert not [name for name in answer.headers if name.startswith("Raftfs-") and name != "Raftfs-Error"]


async def test_programs_get_the_bytes_of_a_file(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    cluster.log.slow.add("n2")
    target = await share(leader, "/top/site/g.bin")
    whole = await ask(follower, "GET", target, Accept="*/*")
    assert (whole.status, whole.body) == (200, b"/top/site/g.bin")
    assert whole.headers["Content-Security-Policy"] == "sandbox"
    assert whole.headers["X-Content-Type-Options"] == "nosniff"
    assert whole.headers["Content-Disposition"] == "inline; filename=\"g.bin\"; filename*=UTF-8''g.bin"
    assert "classified" not in str(whole.headers)
    part = await ask(follower, "GET", target, Range="bytes=1-3")
    assert (part.status, part.body, part.headers["Content-Range"]) == (206, b"top", "bytes 1-3/15")
    assert (await ask(follower, "GET", target, If_None_Match=whole.headers["Etag"])).status == 304
    head = await ask(follower, "HEAD", target)
    assert (head.status, head.headers["Content-Length"], head.body) == (200, "15", b"")
    saved = await ask(follower, "GET", f"{target}?download&utm_source=mail", Accept=PAGE)
    assert (saved.body, saved.headers["Content-Disposition"][:10]) == (whole.body, "attachment")
    for answer in (whole, part, head, saved):
        assert not [name for name in answer.headers if name.startswith("Raftfs-")]


async def test_a_browser_gets_pages_and_a_zip(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    await ask(url, "PUT", "/v1/files/top/site/" + ODD.replace("%", "%25").replace("?", "%3F").replace("#", "%23"), ROOT,
              b"<script>odd</script>", Content_Type="text/plain")  # fmt: skip
    target = await share(url, "/top/site")
    for address in (target, f"{target}/"):
        page = await ask(url, "GET", address, Accept=PAGE)
        assert page.status == 200
        assert_tells_nothing(page)
        text = page.body.decode()
        assert html.escape(ODD) in text
        assert "<i>" not in text
        assert "default-src 'none'" in page.headers["Content-Security-Policy"]
        names = re.findall(r'<li class="\w+"><a href="([^"]+)"', text)
        assert len(names) == 4
        for name in names:
            place = f"{address.rpartition('/')[0]}/{name}"
            below = await ask(url, "GET", place, Accept=PAGE)
            assert below.status == 200, place
            assert_tells_nothing(below)
            assert "<script>" not in below.body.decode()
    packed = await ask(url, "GET", f"{target}?download", Accept=PAGE)
    with zipfile.ZipFile(io.BytesIO(packed.body)) as archive:
        assert archive.read("site/a/f.txt") == b"/top/site/a/f.txt"
        assert all(name.startswith("site/") for name in archive.namelist())
    assert (await ask(url, "GET", f"{target}/a/f.txt")).body == b"/top/site/a/f.txt"
    up = (await ask(url, "GET", f"{target}/deep/er/x", Accept=PAGE)).body.decode()
    assert re.findall(r'<a href="([./]+)"', up) == ["../../", "../", "./"]


async def test_a_long_directory_has_several_pages(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    do = [{"op": "write", "path": f"/many/{number:04}", "text": ""} for number in range(1000)]
    assert (await ask(url, "PUT", "/v1/dirs/many", ROOT)).status == 201
    assert (await ask(url, "POST", "/v1/transactions", ROOT, {"do": do})).status == 200
    assert (await ask(url, "PUT", "/v1/files/many/last", ROOT, b"")).status == 201
    target = await share(url, "/many")
    seen, more = [], ""
    while True:
        text = (await ask(url, "GET", f"{target}/{more}", Accept=PAGE)).body.decode()
        seen += re.findall(r"<bdi>([^<]+)</bdi><small>", text)
        following = re.search(r'class="more" href="([^"]+)"', text)
        if following is None:
            break
        more = following[1]
    assert seen == [*(f"{number:04}" for number in range(1000)), "last"]


async def test_nothing_beside_it_can_be_reached(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    target = await share(url, "/top/site")
    secret = target.removeprefix("/s/")
    for place in (
        "/../site2/f", "/%2e%2e/site2/f", "%2F..%2Fsite2%2Ff", "//top/site2/f", "/a/../../site2/f", "2/f", "/no",
        "/g.bin/x", "/a%00", "/.", "/..", "/%ff",
    ):  # fmt: skip
        answer = await raw(url, f"GET {target}{place} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        assert answer is not None
        assert answer.status in (400, 404), place
        assert b"site" not in answer.body
    for token in (secret, f"raftfs_{secret}"):
        assert (await ask(url, "GET", "/v1/files/top/site/g.bin", token)).status == 401
    for past in ("revision=3", "time_ms=1", "consistency=stale"):
        assert (await ask(url, "GET", f"{target}/g.bin?{past}")).body == b"/top/site/g.bin", "it shows the present"
    for method in ("PUT", "PATCH", "DELETE"):
        assert (await ask(url, method, f"{target}/g.bin")).status == 405


async def test_it_ends_with_the_answer_on_every_node(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    target = await share(leader, "/top/site/g.bin")
    assert (await ask(follower, "GET", target)).status == 200
    cluster.log.slow.add("n2")
    (entry,) = (await ask(leader, "GET", "/v1/shares", ROOT)).json["shares"]
    assert (await ask(leader, "DELETE", f"/v1/shares/{entry['name']}", ROOT)).status == 204
    gone = await ask(follower, "GET", target)
    short = await share(leader, "/top/site/g.bin", expires_s=0.01)
    while (ended := await ask(follower, "GET", short)).status == 200:
        pass
    never = await ask(follower, "GET", f"/s/{'a' * 43}")
    missing = await share(leader, "/top/site/a/f.txt")
    assert (await ask(leader, "DELETE", "/v1/files/top/site/a/f.txt", ROOT)).status in (200, 204)
    for answer in (gone, ended, never, await ask(follower, "GET", missing)):
        assert (answer.status, answer.json["detail"]) == (404, never.json["detail"])
    page = await ask(follower, "GET", target, Accept=PAGE)
    assert (page.status, page.headers["Content-Type"]) == (404, "text/html; charset=utf-8")


async def test_a_password_opens_it_on_every_node_through_a_frontend(cluster: InProcessCluster) -> None:
    (port,) = free_ports(1)
    target = await share(cluster.urls[0], "/top/site", password="Öl & Essig")
    config = FrontendConfig(listen=f"127.0.0.1:{port}", nodes=cluster.urls, public_url="http://files.example/box")
    async with Frontend(config) as frontend:
        url, place = frontend.url, f"/box{target}/g.bin"
        asked = await ask(url, "GET", place, Accept=PAGE)
        assert (asked.status, "WWW-Authenticate" in asked.headers) == (401, False)
        assert b'type="password"' in asked.body
        assert b"g.bin" not in asked.body
        wrong = await ask(url, "POST", place, None, b"password=no", Accept=PAGE)
        assert (wrong.status, "Set-Cookie" in wrong.headers) == (401, False)
        right = await ask(url, "POST", place, None, b"password=O%CC%88l+%26+Essig", Accept=PAGE)
        assert (right.status, right.headers["Location"]) == (303, place)
        cookie, *rules = right.headers["Set-Cookie"].split("; ")
        assert rules == [f"Path=/box{target}", "HttpOnly", "SameSite=Lax"]
        for door in (url, *cluster.urls):
            found = await ask(door, "GET", place.removeprefix("/box"), Cookie=f"other=1; {cookie}")
            assert found.body == b"/top/site/g.bin"
            other = await share(door, "/top/site", password="another")
            assert (await ask(door, "GET", other, Cookie=cookie)).status == 401
        program = await ask(url, "GET", place)
        assert program.headers["WWW-Authenticate"] == 'Basic realm="link"'
        basic = "Basic OsOWbCAmIEVzc2ln"
        assert (await ask(url, "GET", place, Authorization=basic)).body == b"/top/site/g.bin"


async def test_wrong_passwords_are_limited_for_each_link(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    target, other = [await share(url, "/top/site", password="open") for _ in range(2)]
    assert (await ask(url, "POST", target, None, b"password=open")).status == 303
    guesses = [ask(url, "POST", target, None, b"password=guess") for _ in range(11)]
    *wrong, refused = sorted(await asyncio.gather(*guesses), key=lambda answer: answer.status)
    assert ({answer.status for answer in wrong}, refused.status) == ({401}, 429)
    assert 0 < int(refused.headers["Retry-After"]) <= 6
    assert (await ask(url, "POST", other, None, b"password=open")).status == 303


async def test_parallel_requests_with_the_right_password_are_not_guesses(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    target = await share(url, "/top/site", password="open")

    async def statuses(*passwords: str) -> list[int]:
        sent = [f"Basic {base64.b64encode(f':{password}'.encode()).decode()}" for password in passwords]
        answers = await asyncio.gather(*(ask(url, "GET", f"{target}/g.bin", Authorization=one) for one in sent))
        return [answer.status for answer in answers]

    assert await statuses("typo", *40 * ["open"]) == [401, *40 * [200]]
    assert await statuses(*8 * ["guess"], *40 * ["open"]) == [*8 * [401], *40 * [200]]
    guessed = await statuses(*(f"guess {number}" for number in range(40)))
    assert guessed.count(429) >= 35, "right passwords do not earn more guesses"
    assert await statuses("open") == [429], "or the status would reveal the right one"


async def test_the_audit_log_names_the_share_and_no_secret(
    cluster: InProcessCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "raftfs.audit")
    url = cluster.urls[1]
    target = await share(url, "/top/site")
    caplog.clear()
    await ask(url, "GET", f"{target}/g.bin")
    (line,) = [record.audit for record in caplog.records if record.name == "raftfs.audit"]
    (entry,) = (await ask(url, "GET", "/v1/shares", ROOT)).json["shares"]
    assert (line["subject"], line["paths"], line["status"]) == (entry["name"], ["/top/site/g.bin"], 200)
    await ask(url, "POST", f"{target}x", None, b"password=x")
    assert target.removeprefix("/s/") not in caplog.text


async def test_without_access_control_a_link_still_shows_only_its_path(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        (url,) = cluster.urls
        for path in ("/a/f", "/b"):
            assert (await ask(url, "PUT", f"/v1/files{path}?parents", None, b"x")).status == 201
        target = await share(url, "/a")
        assert (await ask(url, "GET", f"{target}/f")).body == b"x"
        assert (await ask(url, "GET", f"{target}/../b")).status == 404
        (entry,) = (await ask(url, "GET", "/v1/shares")).json["shares"]
        assert entry["maker"] is None


async def test_an_address_gets_no_more_than_its_share(tmp_path: Path) -> None:
    auth = AuthConfig(root_tokens=AUTH.root_tokens, requests_per_s=5)
    async with InProcessCluster(tmp_path, nodes=1, auth=auth) as cluster:
        guesses = [ask(cluster.urls[0], "GET", f"/s/{number:043}") for number in range(20)]
        assert {answer.status for answer in await asyncio.gather(*guesses)} == {404, 429}
