"""The password is a token, and the nodes enforce its permissions."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs.client.blocking.loop_thread import LoopThread
from raftfs.client.options import Options
from raftfs.net.tokens import make_token
from raftfs.testing.ports import free_ports
from raftfs.webdav.callers import Callers
from raftfs.webdav.server import WebdavConfig, WebdavServer
from tests.webdav.conftest import Cluster, Drive


def test_a_password_is_needed(cluster: Cluster, folder: str) -> None:
    url = cluster.urls[0]
    for drive in (Drive(url), Drive(url, "guess"), Drive(url, make_token()), Drive(url, "@/etc/hostname")):
        for method in ("OPTIONS", "PROPFIND", "GET", "HEAD", "PUT", "DELETE", "LOCK", "MKCOL"):
            answer = drive(method, f"{folder}/x")
            assert (answer.status, answer.headers["WWW-Authenticate"][:5]) == (401, "Basic")
    bearer = Drive(url)
    bearer.headers["Authorization"] = f"Bearer {cluster.token}"
    assert bearer("PROPFIND", folder, Depth="0").status == 207


def test_what_a_token_may(cluster: Cluster, folder: str) -> None:
    fs, name = cluster.fs, folder[1:]
    fs.write(f"{folder}/in/a", b"1", parents=True)
    fs.write(f"{folder}/out/b", b"2", parents=True)
    drive = Drive(cluster.urls[0], fs.token_create(name, [f"writer:{folder}/in", f"reader:{folder}/read"]))
    assert drive("PUT", f"{folder}/in/a", "3").status == 204
    refused = [
        drive("PUT", f"{folder}/out/b", "x"), drive("GET", f"{folder}/out/b"), drive("PROPFIND", f"{folder}/out"),
        drive("PUT", f"{folder}/read/c", "x"), drive("DELETE", folder), drive("MKCOL", f"{folder}/new"),
        drive("MOVE", f"{folder}/in/a", Destination=f"{folder}/out/a"), drive("COPY", folder, Destination="/copy"),
        drive("LOCK", f"{folder}/out/b", "<x/>"),
    ]  # fmt: skip
    assert [answer.status for answer in refused] == [403] * len(refused)
    drive.lock(f"{folder}/in/a")
    for path, below in (("/", folder), (folder, f"{folder}/in")):
        found = drive("PROPFIND", path, Depth="1").properties()
        assert list(found) == [path if path == "/" else f"{path}/", f"{below}/"], "only the way to what it may read"
    room = '<propfind xmlns="DAV:"><prop><quota-available-bytes/><quota-used-bytes/></prop></propfind>'
    assert list(drive("PROPFIND", "/", room, Depth="0").properties()["/"]) == ["{DAV:}quota-available-bytes"]
    Drive(cluster.urls[0], cluster.token).lock(f"{folder}/out/b")
    assert b"out" not in drive("DELETE", folder).body, "nor what is locked beside it"
    fs.token_revoke(name)
    assert drive("GET", f"{folder}/in/a").status == 401


def test_many_at_once_have_each_their_own_rights(cluster: Cluster, folder: str) -> None:
    """The gateway uses one store client for all of them."""
    fs = cluster.fs
    drives = []
    for number in range(4):
        fs.write(f"{folder}/{number}/f", b"%d" % number, parents=True)
        password = fs.token_create(f"{folder[1:]}-{number}", [f"writer:{folder}/{number}"])
        drives.append(Drive(cluster.urls[0], password))

    def ask(turn: int) -> bool:
        number, at = turn % 4, turn // 4 % 4
        answer = drives[number]("GET", f"{folder}/{at}/f")
        return answer.status == (200 if number == at else 403)

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(ask, range(160)))


def test_locks_of_those_who_may_more(cluster: Cluster, folder: str, drive: Drive) -> None:
    drive("MKCOL", f"{folder}/d")
    drive.lock(folder)
    less = Drive(cluster.urls[1], cluster.fs.token_create(f"less-{folder[1:]}", [f"writer:{folder}/d"]))
    assert less("PUT", f"{folder}/d/f", "x").status == 423


@pytest.fixture
def thread() -> Iterator[LoopThread]:
    found = LoopThread()
    yield found
    found.stop()


def test_nobody_answers(thread: LoopThread) -> None:
    (port,) = free_ports(1)
    callers = Callers(Options((f"http://127.0.0.1:{port}",), deadline_s=0.2))
    server = WebdavServer(WebdavConfig("127.0.0.1:0"), callers)
    thread.run(server.__aenter__())
    try:
        drive = Drive(server.url)
        for method, path in (("PROPFIND", "/"), ("PUT", "/f"), ("GET", "/f"), ("GET", "/?readyz")):
            answer = drive(method, path)
            assert (answer.status, answer.headers["Retry-After"]) == (503, "1"), answer
        assert drive("GET", "/?livez").status == 200
    finally:
        thread.run(server.__aexit__(None, None, None))
