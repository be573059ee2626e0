"""The password is a token, and the nodes enforce its permissions."""

import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.net.tokens import make_token
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.testing.ports import free_ports
from tests.interfaces.webdav.conftest import DavClient, DavCluster


def test_requests_without_a_valid_password_are_rejected(cluster: DavCluster, folder: str) -> None:
    url = cluster.urls[0]
    for drive in (
        DavClient(url),
        DavClient(url, "guess"),
        DavClient(url, make_token()),
        DavClient(url, "@/etc/hostname"),
    ):
        for method in ("OPTIONS", "PROPFIND", "GET", "HEAD", "PUT", "DELETE", "LOCK", "MKCOL"):
            response = drive(method, f"{folder}/x")
            assert (response.status, response.headers["WWW-Authenticate"][:5]) == (401, "Basic")
    bearer = DavClient(url)
    bearer.headers["Authorization"] = f"Bearer {cluster.token}"
    assert bearer("PROPFIND", folder, Depth="0").status == 207


def test_metrics_need_a_valid_token(cluster: DavCluster, drive: DavClient) -> None:
    assert b"raftfs_http_requests_in_flight" in drive("GET", "/?metrics").body
    for password in (None, make_token()):
        assert DavClient(cluster.urls[0], password)("GET", "/?metrics").status == 401


def test_token_permissions_limit_what_a_client_can_read_and_write(cluster: DavCluster, folder: str) -> None:
    fs, name = cluster.fs, folder[1:]
    fs.write(f"{folder}/in/a", b"1", parents=True)
    fs.write(f"{folder}/out/b", b"2", parents=True)
    drive = DavClient(cluster.urls[0], fs.admin.tokens.create(name, [f"writer:{folder}/in", f"reader:{folder}/read"]))
    assert drive("PUT", f"{folder}/in/a", "3").status == 204
    rejected = [
        drive("PUT", f"{folder}/out/b", "x"),
        drive("GET", f"{folder}/out/b"),
        drive("PROPFIND", f"{folder}/out"),
        drive("PUT", f"{folder}/read/c", "x"),
        drive("DELETE", folder),
        drive("MKCOL", f"{folder}/new"),
        drive("MOVE", f"{folder}/in/a", Destination=f"{folder}/out/a"),
        drive("COPY", folder, Destination="/copy"),
        drive("LOCK", f"{folder}/out/b", "<x/>"),
    ]
    assert [response.status for response in rejected] == [403] * len(rejected)
    drive.lock(f"{folder}/in/a")
    for path, below in (("/", folder), (folder, f"{folder}/in")):
        found = drive("PROPFIND", path, Depth="1").properties()
        assert list(found) == [path if path == "/" else f"{path}/", f"{below}/"], "only the way to what it may read"
    quota_query = '<propfind xmlns="DAV:"><prop><quota-available-bytes/><quota-used-bytes/></prop></propfind>'
    assert list(drive("PROPFIND", "/", quota_query, Depth="0").properties()["/"]) == ["{DAV:}quota-available-bytes"]
    DavClient(cluster.urls[0], cluster.token).lock(f"{folder}/out/b")
    assert b"out" not in drive("DELETE", folder).body, "nor what is locked beside it"
    fs.admin.tokens.revoke(name)
    assert drive("GET", f"{folder}/in/a").status == 401


def test_concurrent_callers_each_get_their_own_permissions(cluster: DavCluster, folder: str) -> None:
    """The gateway uses one store client for all of them."""
    fs = cluster.fs
    drives = []
    for number in range(4):
        fs.write(f"{folder}/{number}/f", b"%d" % number, parents=True)
        password = fs.admin.tokens.create(f"{folder[1:]}-{number}", [f"writer:{folder}/{number}"])
        drives.append(DavClient(cluster.urls[0], password))

    def is_enforced(iteration: int) -> bool:
        number, at = iteration % 4, iteration // 4 % 4
        response = drives[number]("GET", f"{folder}/{at}/f")
        return response.status == (200 if number == at else 403)

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(is_enforced, range(160)))


def test_lock_applies_to_a_caller_who_may_not_see_it(cluster: DavCluster, folder: str, drive: DavClient) -> None:
    drive("MKCOL", f"{folder}/d")
    drive.lock(folder)
    less = DavClient(cluster.urls[1], cluster.fs.admin.tokens.create(f"less-{folder[1:]}", [f"writer:{folder}/d"]))
    assert less("PUT", f"{folder}/d/f", "x").status == 423


@pytest.fixture
def thread() -> Iterator[EventLoopThread]:
    found = EventLoopThread()
    yield found
    found.stop()


def test_unreachable_cluster_yields_503_but_the_server_stays_live(thread: EventLoopThread) -> None:
    (port,) = free_ports(1)
    callers = CallerAuthenticator(Options((f"http://127.0.0.1:{port}",), deadline_s=0.2))
    server = WebdavServer(WebdavConfig("127.0.0.1:0"), callers)
    thread.run(server.__aenter__())
    try:
        drive = DavClient(server.url)
        for method, path in (
            ("PROPFIND", "/"),
            ("PUT", "/f"),
            ("GET", "/f"),
            ("GET", "/?readyz"),
            ("GET", "/?metrics"),
        ):
            response = drive(method, path)
            assert (response.status, response.headers["Retry-After"]) == (503, "1"), response
        assert drive("GET", "/?livez").status == 200
    finally:
        thread.run(server.__aexit__(None, None, None))


def test_concurrent_callers_keep_their_own_permissions(cluster: DavCluster, folder: str) -> None:
    tokens = [cluster.fs.admin.tokens.create(f"mixed-{role}", [f"{role}:{folder}"]) for role in ("writer", "reader")]

    def put(token: str | None) -> int:
        return DavClient(cluster.urls[0], token)("PUT", f"{folder}/{uuid.uuid4()}", b"x").status

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(put, [*tokens, None] * 10)) == [201, 403, 401] * 10
