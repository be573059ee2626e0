"""DNS rebinding protection: servers without access control accept only their own host names."""

import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import Node, NodeConfig
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.http.host_names import AllowedHosts
from raftfs.config import AuthConfig, FrontendConfig, MemberConfig, RaftTimes
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.three_services import until
from tests.system.security.token_requests import AUTH, ROOT, send

FOREIGN_HOST = "pages.example:7400"


@pytest.mark.parametrize(
    "host",
    [
        "", "127.0.0.1", "127.0.0.1:7400", "10.0.0.1:80", "127.1:7400", "[::1]:7400", "[fe80::1]", "[::ffff:0:1]:1",
        "localhost", "LocalHost:7400", "localhost.", "bucket.localhost:7410", "n1:7401", "raftfs_frontend_1",
        "files.example.org", "FILES.example.org:443", "files.example.org.:8443", "xn--bcher-kva.example",
        "peer.example:1", "listen.example:9",
        socket.gethostname(), f"{socket.gethostname().partition('.')[0]}.local", socket.getfqdn(),
    ],
)  # fmt: skip
async def test_own_host_name_is_accepted(host: str) -> None:
    given = ["https://files.example.org/store", "peer.example:7411", "listen.example", "b\u00fccher.example", None]
    assert await AllowedHosts(given, "host_names").is_host_allowed(host)


@pytest.mark.parametrize(
    "host",
    [
        "pages.example",
        FOREIGN_HOST,
        "localhost.example",
        "127.0.0.1.example",
        "files.example.org.example",
        "a.files.example.org",
    ],
)
async def test_foreign_host_name_is_rejected(host: str) -> None:
    assert not await AllowedHosts(["https://files.example.org"], "host_names").is_host_allowed(host)


class ServerUrls(NamedTuple):
    node: str
    frontend: str
    webdav: str


async def serve(stack: AsyncExitStack, folder: Path, auth: AuthConfig | None) -> ServerUrls:
    http, peer, front = free_ports(3)
    member = MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")
    times = RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200)
    config = NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=folder,
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[member],
        times=times,
        auth=auth,
        host_names=["files.example"],
    )
    node = await stack.enter_async_context(Node(config))
    await until(lambda: all(ok for _, ok, _ in node.service.cluster.readiness_checks()))
    frontend = FrontendConfig(listen=f"127.0.0.1:{front}", nodes=[node.url], host_names=["files.example"])
    webdav = WebdavServer(
        WebdavConfig("127.0.0.1:0", host_names=("files.example",)), CallerAuthenticator(Options((node.url,)))
    )
    url = (await stack.enter_async_context(Frontend(frontend))).url
    return ServerUrls(node.url, url, (await stack.enter_async_context(webdav)).url)


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as stack:
        yield stack


async def test_dns_rebinding_requests_are_rejected(tmp_path: Path, stack: AsyncExitStack) -> None:
    servers = await serve(stack, tmp_path / "n1", None)
    own = {"Host": FOREIGN_HOST, "Origin": f"http://{FOREIGN_HOST}"}
    for name, url in servers._asdict().items():
        file = "/a" if name == "webdav" else "/v1/files/a"
        assert (await send(url, "PUT", file, None, b"x", Host="files.example:1")).status in (200, 201, 204)
        for more in ({}, {"Connection": "close"}, {"Raftfs_Forwarded": "1"}, {"Authorization": f"Bearer {ROOT}"}):
            for method in ("GET", "PUT", "DELETE"):
                response = await send(url, method, file, None, b"y" if method == "PUT" else None, **own, **more)
                assert response.status == 403, (name, method, more)
                assert b"host_names" in response.body or b"--host-name" in response.body
        assert (await send(url, "GET", file)).body == b"x"
    for url in servers[:2]:
        targets = ("/", "/metrics", "/v1/cluster", f"/s/{43 * 'a'}")
        assert [(await send(url, "GET", target, **own)).status for target in targets] == 4 * [403]
        assert (await send(url, "GET", "/readyz", **own)).status == 200


async def test_any_host_name_is_accepted_with_access_control(tmp_path: Path, stack: AsyncExitStack) -> None:
    servers = await serve(stack, tmp_path / "n1", AUTH)
    for name, url in servers._asdict().items():
        file = "/a" if name == "webdav" else "/v1/files/a"
        for token, status in ((ROOT, 200), (None, 401)):
            assert (await send(servers.node, "PUT", "/v1/files/a", ROOT, b"x")).status in (200, 201)
            assert (await send(url, "GET", file, token, Host=FOREIGN_HOST)).status == status
    for url in servers[:2]:
        assert (await send(url, "GET", "/", Host=FOREIGN_HOST)).status == 200
