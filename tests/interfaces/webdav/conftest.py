"""Fixtures: a single-node cluster behind two WebDAV servers, and clients for them."""

import base64
import http.client
import itertools
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from typing import NamedTuple
from urllib.parse import quote, urlsplit
from xml.etree import ElementTree

import pytest

from raftfs import Client, Node, NodeConfig
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.config import AuthConfig, MemberConfig, RaftTimes
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES

_numbers = itertools.count(1)


class DavResponse(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def xml(self) -> ElementTree.Element:
        return ElementTree.fromstring(self.body)

    def properties(self) -> dict[str, dict[str, str]]:
        """Parse a multistatus body into href → property name → text, for the properties with status 200."""
        found: dict[str, dict[str, str]] = {}
        for response in self.xml.iter("{DAV:}response"):
            mine = found.setdefault(response.findtext("{DAV:}href", ""), {})
            for stat in response.iter("{DAV:}propstat"):
                if " 200 " in stat.findtext("{DAV:}status", ""):
                    mine |= {each.tag: "".join(each.itertext()) for each in stat.iterfind("{DAV:}prop/*")}
        return found


class DavClient:
    """A minimal WebDAV client that sends exactly the requests it is given."""

    def __init__(self, url: str, password: str | None = None, user: str = "anybody") -> None:
        self.url, self.headers = url, dict[str, str]()
        if password is not None:
            self.headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()

    def __call__(
        self, method: str, path: str, body: bytes | str | Iterable[bytes] | None = None, **headers: str
    ) -> DavResponse:
        """``path`` is URL-encoded unless it contains ``%``. In header names, ``_`` stands for ``-``."""
        sent = self.headers | {name.replace("_", "-"): value for name, value in headers.items()}
        host = urlsplit(self.url)
        with closing(http.client.HTTPConnection(host.hostname or "", host.port, timeout=60)) as connection:
            data = body.encode() if isinstance(body, str) else body
            target = path if "%" in path else quote(path, safe="/?")
            connection.request(method, target, data, sent, encode_chunked=not isinstance(data, bytes | None))
            response = connection.getresponse()
            return DavResponse(response.status, response.headers, response.read())

    def lock(self, path: str, body: str = "", **headers: str) -> str:
        """Acquire an exclusive lock, and return its token."""
        response = self("LOCK", path, body or LOCK.format(scope="exclusive"), **headers)
        assert response.status in (200, 201), response
        return response.headers["Lock-Token"].strip("<>")


LOCK = (
    '<?xml version="1.0" encoding="utf-8"?><D:lockinfo xmlns:D="DAV:"><D:lockscope><D:{scope}/></D:lockscope>'
    "<D:locktype><D:write/></D:locktype><D:owner><D:href>me</D:href></D:owner></D:lockinfo>"
)


class DavCluster(NamedTuple):
    """``fs`` is a client with the root ``token``. ``urls`` belong to two independent WebDAV servers."""

    fs: Client
    token: str
    urls: tuple[str, str]


@pytest.fixture(scope="package")  # not the session: an idle node would use CPU time during all later tests
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DavCluster]:
    http_port, peer = free_ports(2)
    root = make_token()
    digest = digest_of(root)
    assert digest is not None
    config = NodeConfig(
        id="n1",
        cluster_id="webdav-tests",
        data_dir=tmp_path_factory.mktemp("node") / "n1",
        members=[MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http_port}")],
        times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
        reserve_bytes=SMALL_RESERVE_BYTES,
        auth=AuthConfig(root_tokens=[digest.hex()]),
    )
    with ExitStack() as stack:
        thread = EventLoopThread()
        stack.callback(thread.stop)
        node = Node(config)
        thread.run(node.__aenter__())
        stack.callback(lambda: thread.run(node.__aexit__(None, None, None)))
        urls = []
        for _ in range(2):
            server = WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options((node.url,), token=root)))
            thread.run(server.__aenter__())
            stack.callback(lambda server=server: thread.run(server.__aexit__(None, None, None)))
            urls.append(server.url)
        fs = stack.enter_context(Client(node.url, token=root))
        fs.admin.cluster.wait()
        yield DavCluster(fs, root, (urls[0], urls[1]))


@pytest.fixture
def drive(cluster: DavCluster) -> DavClient:
    return DavClient(cluster.urls[0], cluster.token)


@pytest.fixture
def other(cluster: DavCluster) -> DavClient:
    """The same user on the second server."""
    return DavClient(cluster.urls[1], cluster.token)


@pytest.fixture
def folder(cluster: DavCluster) -> str:
    """A new directory."""
    path = f"/folder-{next(_numbers)}"
    cluster.fs.mkdir(path)
    return path
