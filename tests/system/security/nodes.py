"""Three real nodes and a frontend in this process, with TLS and access control."""

import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from raftfs import Node
from raftfs.common.net.tls import client_context
from raftfs.config import FrontendConfig, FrontendTLS, MemberConfig, NodeConfig, NodesTLS
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.three_services import until
from tests.system.security.token_requests import AUTH
from tests.system.tls.invalid_certificates import valid_certificate


@dataclass
class TlsCluster:
    """The CA's directory, the nodes by name, and the frontend's URL."""

    ca: Path
    nodes: dict[str, Node]
    frontend: str

    def leader(self) -> str:
        """Return the leader's name."""
        return next(name for name, node in self.nodes.items() if node.service.cluster.is_leader)

    @property
    def urls(self) -> dict[str, str]:
        """The URLs of the frontend, the leader and a follower."""
        leader = self.leader()
        follower = next(name for name in self.nodes if name != leader)
        return {"frontend": self.frontend, "leader": self.nodes[leader].url, "follower": self.nodes[follower].url}

    def context(self, name: str | None, ca: Path | None = None) -> ssl.SSLContext:
        """Return a client context with a certificate for ``name``, issued by the cluster's CA or by ``ca``."""
        if name is None:
            return client_context(self.ca / "ca.crt")
        files = valid_certificate(ca or self.ca, name)
        return client_context(self.ca / "ca.crt", files.cert, files.key)


@asynccontextmanager
async def tls_cluster(folder: Path, **settings: Any) -> AsyncIterator[TlsCluster]:
    ca, ports = folder / "ca", free_ports(7)
    members = [
        MemberConfig(id=f"n{n}", peer=f"127.0.0.1:{ports[n]}", url=f"https://127.0.0.1:{ports[n + 3]}")
        for n in range(1, 4)
    ]
    nodes = {}
    for member in members:
        files = valid_certificate(ca, member.id).model_dump()
        values = {"peer_tls": files, "client_tls": files, "auth": AUTH, **settings}
        nodes[member.id] = Node(
            NodeConfig(
                id=member.id,
                cluster_id="c",
                data_dir=folder / member.id,
                reserve_bytes=SMALL_RESERVE_BYTES,
                members=members,
                **values,
            )
        )
    mine = valid_certificate(ca, "frontend")
    config = FrontendConfig(
        listen=f"127.0.0.1:{ports[0]}",
        nodes=[member.url for member in members],
        tls=FrontendTLS(cert=mine.cert, key=mine.key, ca=mine.ca),
        nodes_tls=NodesTLS(ca=mine.ca, cert=mine.cert, key=mine.key),
    )
    async with AsyncExitStack() as stack:
        for node in nodes.values():
            await stack.enter_async_context(node)
        frontend = await stack.enter_async_context(Frontend(config))
        await until(
            lambda: all(all(ok for _, ok, _ in node.service.cluster.readiness_checks()) for node in nodes.values())
        )
        yield TlsCluster(ca, nodes, frontend.url)


async def get(url: str, context: ssl.SSLContext, target: str = "/v1/whoami", **headers: str) -> tuple[int, Any]:
    """Send a GET request, and return the status and the JSON body."""
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as session,
        session.get(url + target, headers=sent) as response,
    ):
        return response.status, await response.json(content_type=None)
