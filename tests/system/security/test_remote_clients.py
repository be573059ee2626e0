"""Access control and per-address rate limits for remote clients."""

import subprocess
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

import aiohttp
import pytest

from raftfs import LocalCluster
from raftfs.common.http.rate_limits import AddressRateLimiter, RateLimiter
from raftfs.common.net.tls import client_context
from raftfs.common.net.tokens import make_token
from raftfs.config import FrontendConfig, FrontendTLS
from raftfs.errors import TooManyRequests
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports, is_port_free
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.clusters import wait_until
from tests.system.security.token_requests import AUTH, ROOT, send
from tests.system.tls.invalid_certificates import valid_certificate

FORGED_HEADERS = {"Raftfs_Forwarded": "1", "Raftfs_Client": "192.0.2.7"}


async def test_frontend_rejects_remote_clients_if_nodes_lack_access_control(tmp_path: Path) -> None:
    """Nodes on loopback may run without access control. A frontend must not expose them to other machines."""
    files = valid_certificate(tmp_path / "ca", "frontend")
    (port,) = free_ports(1)
    # 127.1 is loopback, but the configuration does not recognize it as such, so it counts as a network address.
    values = {"listen": f"127.1:{port}", "tls": FrontendTLS(cert=files.cert, key=files.key)}
    async with InProcessCluster(tmp_path, nodes=1) as cluster:
        for insecure, status in ((False, 403), (True, 201)):
            config = FrontendConfig(nodes=cluster.urls, insecure=insecure, **values)  # type: ignore[arg-type]
            connector = aiohttp.TCPConnector(ssl=client_context(files.ca))
            async with (
                Frontend(config),
                aiohttp.ClientSession(connector=connector) as session,
                session.put(f"https://127.0.0.1:{port}/v1/files/a", data=b"x") as response,
            ):
                assert response.status == status
                assert insecure or "configure [auth] on every node" in await response.text()


@pytest.mark.cluster
@pytest.mark.parametrize("gateway", ["s3", "webdav"])
def test_gateway_exposes_no_cluster_without_access_control(tmp_path: Path, gateway: str) -> None:
    files = valid_certificate(tmp_path / "ca", "gateway")
    (port,) = free_ports(1)
    command = [*raftfs_command(), gateway, "run", f"--listen=127.1:{port}", "--workers=1", "--exit-with-stdin"]
    command += [f"--tls-cert={files.cert}", f"--tls-key={files.key}"]

    def read_through_gateway() -> tuple[int, bytes]:
        wait_until("the gateway listens", lambda: not is_port_free(port))
        with closing(HTTPSConnection("127.0.0.1", port, context=client_context(files.ca))) as connection:
            connection.request("GET", "/site/page")
            response = connection.getresponse()
            return response.status, response.read()

    with LocalCluster(nodes=1) as cluster:
        with cluster.client() as fs:
            fs.write("/site/page", b"content", parents=True)
            fs.shares.create("/site", public=True)
        command.append(f"--endpoint={cluster.url}")
        refused = subprocess.run(
            command, env=raftfs_environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert refused.returncode == 2
        assert "the cluster has no access control" in refused.stderr

        with subprocess.Popen([*command, "--insecure"], env=raftfs_environment(), stdin=subprocess.PIPE):
            assert read_through_gateway() == (200, b"content")

        cluster.kill("n1")  # so that the check at the gateway's start fails
        with subprocess.Popen(command, env=raftfs_environment(), stdin=subprocess.PIPE):
            wait_until("the gateway listens", lambda: not is_port_free(port))
            cluster.start("n1")
            for _ in range(3):  # later requests take the fast paths
                assert read_through_gateway()[0] == 403


@pytest.mark.parametrize("door", ["node", "frontend"])
async def test_address_is_rate_limited_despite_forged_headers(tmp_path: Path, door: str) -> None:
    """The limit applies whatever identity is claimed, because each unknown token costs a node a quorum round."""
    auth = AUTH.model_copy(update={"requests_per_s": int(door == "node")})
    async with InProcessCluster(tmp_path, nodes=1, auth=auth) as cluster:
        config = FrontendConfig(listen=f"127.0.0.1:{free_ports(1)[0]}", nodes=cluster.urls, requests_per_s=1)
        async with Frontend(config) as frontend:
            url = cluster.urls[0] if door == "node" else frontend.url
            while (response := await send(url, "GET", "/v1/whoami", make_token(), **FORGED_HEADERS)).status == 401:
                pass  # until two requests arrive within one second
            assert (response.status, response.code) == (429, "too_many_requests")
            assert 0 < int(response.headers["Raftfs-Retry-After-Ms"]) <= 1000
            assert (await send(url, "GET", "/livez")).status == 200


async def test_frontend_serves_metrics_while_no_node_responds(tmp_path: Path) -> None:
    """Only for tokens that a node has authorized before."""
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster:
        config = FrontendConfig(listen=f"127.0.0.1:{free_ports(1)[0]}", nodes=cluster.urls)
        async with Frontend(config) as frontend:
            assert (await send(frontend.url, "GET", "/metrics", ROOT)).status == 200
            await cluster.nodes["n1"].stop()
            assert (await send(frontend.url, "GET", "/metrics", ROOT)).status == 200
            assert (await send(frontend.url, "GET", "/metrics", make_token())).status == 503


def test_rate_limiter_tracks_a_bounded_number_of_callers() -> None:
    rates = RateLimiter(known_max=2)
    for who in "abc":
        rates.take(who, who, 1, 0.0)
    for who in "bc":
        with pytest.raises(TooManyRequests, match=f"{who} is limited to 1 request per second"):
            rates.take(who, who, 1, 0.5)
    rates.take("a", "a", 1, 0.5)  # "a" was evicted
    rates.take("a", "a", 1, 1.5)


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("192.0.2.1", "192.0.2.2", False),
        ("2001:db8::1", "2001:db8::ffff:1", True),
        ("2001:db8::1", "2001:db8:0:1::1", False),
        ("::ffff:192.0.2.1", "::ffff:192.0.2.2", False),
        ("fe80::1%eth0", "fe80::2%eth0", True),
    ],
)
async def test_ipv6_subnet_is_rate_limited_as_one_caller(one: str, other: str, same: bool) -> None:
    addresses = AddressRateLimiter(1)
    addresses.count(one)
    if same:
        with pytest.raises(TooManyRequests):
            addresses.count(other)
    else:
        addresses.count(other)
