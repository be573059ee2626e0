"""Which clients a listen address serves. ``:PORT`` serves both address families, and no other wildcard does."""

import asyncio
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from raftfs.common.net import tls
from raftfs.common.net.addresses import split_listen_address
from raftfs.common.net.listener import PlainListener, TlsListener, bind_sockets
from raftfs.config import FrontendConfig, NodeConfig
from raftfs.config_warnings import find_node_warnings
from raftfs.errors import ConfigError
from raftfs.server.node import Node
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.system.tls.invalid_certificates import valid_certificate

ALL = {"127.0.0.1", "127.0.0.2", "::1"}


@pytest.fixture
def port():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6")
    return free_ports(1)[0]


def is_alive(host, port):
    with closing(HTTPConnection(host, port, timeout=60)) as connection:
        connection.request("GET", "/livez")
        return connection.getresponse().status == 200


def reachable(port):
    found = set()
    for ip in ALL:
        with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as client:
            if client.connect_ex((ip, port)) == 0:
                found.add(ip)
    return found


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize(
    ("host", "expected"), [("", ALL), ("0.0.0.0", ALL - {"::1"}), ("[::]", {"::1"}), ("127.0.0.1", {"127.0.0.1"})]
)
async def test_address_serves_exactly_its_clients(tmp_path, port, has_tls, host, expected):
    listener = PlainListener(asyncio.Protocol)
    if has_tls:
        listener = TlsListener("test", tls.peer_credentials(valid_certificate(tmp_path, "n1")), asyncio.Protocol)
    with closing(listener):
        await listener.start(*split_listen_address(f"{host}:{port}"))
        assert reachable(port) == expected
    assert not reachable(port)


def test_port_that_is_taken_in_one_family_is_an_error(port):
    with socket.create_server(("::1", port), family=socket.AF_INET6):
        with pytest.raises(OSError, match=r"cannot listen on \[::\]"):
            bind_sockets(["0.0.0.0", "::"], port, 1)
        assert reachable(port) == {"::1"}


def test_connections_send_without_delay():
    (server,) = bind_sockets(["127.0.0.1"], 0, 1)
    with server, socket.create_connection(server.getsockname()), server.accept()[0] as accepted:
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_machine_without_ipv6_uses_ipv4():
    isolated = ["unshare", "--map-root-user", "--net"]  # a new network namespace has no IPv6 address
    if subprocess.run([*isolated, "true"], check=False).returncode != 0:
        skip_unsupported("network namespaces")
    program = """
from raftfs.common.net.listener import bind_sockets
for addresses in (["::1", "0.0.0.0"], ["0.0.0.0", "::"], ["::1"]):
    print(bind_sockets(addresses, 0, 1)[0].getsockname()[0])
"""
    result = subprocess.run([*isolated, sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert result.stdout.split() == ["0.0.0.0", "0.0.0.0"]
    assert "cannot listen on [::1]" in result.stderr


@pytest.mark.parametrize("address", ["", ":", "7400", ":0", ":65536", ":http"])
def test_malformed_address_is_a_configuration_error(address):
    with pytest.raises(ConfigError, match="host:port"):
        split_listen_address(address)


def test_all_interfaces_need_tls_and_cannot_be_advertised(tmp_path):
    with pytest.raises(ValueError, match="not loopback"):
        FrontendConfig(listen=":7400", nodes=["http://127.0.0.1:7401"])
    for peer, url in [(":7411", "http://127.0.0.1:7401"), ("127.0.0.1:7411", "http://:7401")]:
        members = [{"id": "n1", "peer": peer, "url": url}]
        with pytest.raises(ValueError, match="host"):
            NodeConfig(id="n1", cluster_id="c", data_dir=tmp_path, members=members, insecure=True)


async def test_node_listens_in_both_families(tmp_path, port):
    (peer,) = free_ports(1)
    config = NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=tmp_path / "data",
        members=[{"id": "n1", "peer": f"127.0.0.1:{peer}", "url": f"http://127.0.0.1:{port}"}],
        client_listen=f":{port}",
        peer_listen=f":{peer}",
        insecure=True,
    )
    assert not find_node_warnings(config)
    async with Node(config):
        assert reachable(port) == reachable(peer) == ALL
        assert await asyncio.to_thread(is_alive, "::1", port)


def test_single_server_with_workers_responds_in_both_families(tmp_path, port, monkeypatch):
    s3_port, peer = free_ports(2)
    monkeypatch.setenv("RAFTFS_S3_KEY", "app")
    monkeypatch.setenv("RAFTFS_S3_SECRET", "secret-of-the-test")
    options = [f"--dir={tmp_path}/store", f"--listen=:{port}", f"--s3-listen=:{s3_port}", f"--peer-port={peer}"]
    command = [*raftfs_command(), "serve", *options, "--insecure", "--", "--workers=2"]
    with subprocess.Popen(command) as server, ExitStack() as stack:
        stack.callback(server.terminate)
        wait_until("the gateway", lambda: server.poll() is not None or reachable(s3_port) == ALL)
        for host in ("127.0.0.1", "::1"):
            assert is_alive(host, port)
            assert is_alive(host, s3_port)
