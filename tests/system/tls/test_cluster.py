"""A real cluster with TLS on every port: rejection of invalid peers, and certificate rotation under load."""

import itertools
import json
import os
import shutil
import signal
import ssl
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.client import Client
from raftfs.common.net import certificates
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import WAIT_S_MAX, run_cluster, wait_until
from tests.support.ports import free_address
from tests.support.processes import background_process
from tests.system.tls.invalid_certificates import issue_with_validity, unverified_context, valid_certificate
from tests.system.tls.peer_handshake import build_hello, try_handshake

pytestmark = pytest.mark.cluster

MIB = 1024 * 1024
BODY_BYTES = 192 * MIB
MEMORY_GROWTH_BYTES_MAX = 160 * MIB
"""The upload and download buffers (limits of 128 and 96 MiB, never both full here) plus headroom. Buffering a whole
body would exceed this."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(tmp_path_factory.mktemp("cluster"), tls=True) as cluster:
        yield cluster


def ca_directory(cluster: LocalCluster) -> Path:
    assert cluster.ca is not None
    return cluster.ca.parent


def read_node_identity(cluster: LocalCluster, node: str) -> tuple[str, str]:
    """Return a node's cluster id and UUID, which anyone with a copy of its data directory would know."""
    values = json.loads((cluster.data_dir(node) / "node.json").read_text())
    return values["cluster_id"], values["uuid"]


def test_running_member_rejects_peers_with_invalid_certificates(cluster: LocalCluster, tmp_path: Path) -> None:
    ca = ca_directory(cluster)
    cluster_id, uuid = read_node_identity(cluster, "n2")
    hello = build_hello(cluster_id, "n2", "n1", uuid=uuid)
    before = [cluster.pid(name) for name in cluster.nodes]
    outcomes = {
        "plain TCP": None,
        "no certificate": unverified_context(),
        "another CA": unverified_context(valid_certificate(tmp_path / "other", "n2")),
        "expired": unverified_context(issue_with_validity(ca, tmp_path / "expired", "n2", start_days=-2, end_days=-1)),
        "not yet valid": unverified_context(
            issue_with_validity(ca, tmp_path / "early", "n2", start_days=1, end_days=2)
        ),
        "a frontend's": unverified_context(valid_certificate(ca, "frontend")),
        "another member's": unverified_context(valid_certificate(ca, "n3")),
    }
    for attack, context in outcomes.items():
        result = try_handshake(cluster.peer("n1"), hello, context)
        assert result.startswith(("closed", "handshake: ", "refused: the certificate is not issued for")), (
            f"{attack}: {result}"
        )
    assert try_handshake(cluster.peer("n1"), hello, unverified_context(valid_certificate(ca, "n2"))) == "welcome", (
        "the greeting itself is good"
    )
    with cluster.client() as client:
        client.write("/after-the-attacks", b"x")
        assert client.read("/after-the-attacks") == b"x"
    assert [cluster.pid(name) for name in cluster.nodes] == before


def test_every_http_port_requires_tls(cluster: LocalCluster) -> None:
    for url in [cluster.url, *cluster.node_urls.values()]:
        with Client(url.replace("https", "http")) as client, pytest.raises(errors.TlsRequired):
            client.list_page("/")
        with Client(url) as client, pytest.raises(errors.NotTrusted):
            client.list_page("/")
        with Client(url, ca=cluster.ca) as client:
            client.list_page("/")


def test_frontend_without_a_configured_ca_uses_the_system_trust_store(cluster: LocalCluster) -> None:
    address = free_address()
    words = [*raftfs_command(), "frontend", "run", "--listen", address, "--node", cluster.node_urls["n1"]]
    environment = raftfs_environment() | {"SSL_CERT_FILE": str(cluster.ca)}
    with background_process(words, env=environment), Client(f"http://{address}", deadline_s=WAIT_S_MAX) as client:
        client.write("/trusted", b"x")
        assert client.read("/trusted") == b"x"


@pytest.mark.deep
def test_large_files_are_streamed_without_being_held_in_memory(cluster: LocalCluster, tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    with source.open("wb") as file:
        for _ in range(BODY_BYTES // MIB):
            file.write(os.urandom(MIB))
    names = [*cluster.nodes, "frontend"]
    before = {name: cluster.rss_bytes(name) for name in names}
    peak = dict(before)
    done = threading.Event()

    def sample_memory() -> None:
        while not done.wait(0.02):
            for name in names:
                peak[name] = max(peak[name], cluster.rss_bytes(name))

    with ThreadPoolExecutor(1) as pool, cluster.client() as client:
        sampling = pool.submit(sample_memory)
        try:
            client.put(source, "/large")
            for url in [cluster.url, *cluster.node_urls.values()]:
                with cluster.client(url) as direct:
                    direct.get("/large", target)
                assert target.stat().st_size == BODY_BYTES
            assert target.read_bytes() == source.read_bytes()
        finally:
            done.set()
        sampling.result()
    assert {
        name: peak[name] - before[name] for name in names if peak[name] - before[name] > MEMORY_GROWTH_BYTES_MAX
    } == {}


class BackgroundTraffic:
    """Clients that keep writing and reading through every endpoint on new connections, and record each failure."""

    def __init__(self, cluster: LocalCluster, ca: Path) -> None:
        self._urls = [cluster.url, *cluster.node_urls.values()]
        self._ca = ca
        self._stop = threading.Event()
        self.done = 0
        self.failed: list[str] = []

    def run(self, number: int) -> None:
        for count in itertools.count():
            if self._stop.is_set():
                return
            url = self._urls[(number + count) % len(self._urls)]
            # One attempt per call, so that retries cannot hide a failure.
            with Client(url, ca=self._ca, deadline_s=30.0, attempt_s=30.0) as client:
                data = f"{number} {count}".encode()
                try:
                    client.write(f"/traffic-{number}", data)
                    assert client.read(f"/traffic-{number}") == data
                    self.done += 1
                except Exception as error:
                    self.failed.append(f"{url}: {error!r}")

    @contextmanager
    def run_in_background(self, workers: int = 3) -> Iterator[Callable[[int], None]]:
        with ThreadPoolExecutor(workers) as pool:
            futures = [pool.submit(self.run, number) for number in range(workers)]
            try:
                yield self._wait_for_more_calls
            finally:
                self._stop.set()
            for each in futures:
                each.result()

    def _wait_for_more_calls(self, count: int) -> None:
        goal = self.done + count
        wait_until("more calls to be done", lambda: self.done >= goal or bool(self.failed))


def replace_atomically(path: Path, data: bytes) -> None:
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_bytes(data)
    new.replace(path)


def reload_certificates(cluster: LocalCluster) -> None:
    """Send SIGHUP to every server, and wait until each has reloaded its certificate files."""
    names = [*cluster.nodes, "frontend"]
    count = {name: cluster.log_path(name).read_text().count("reloaded the certificate files") for name in names}
    for name in names:
        cluster.kill(name, signal.SIGHUP)
    for name in names:
        wait_until(
            f"{name} to take its files over",
            lambda name=name: (  # type: ignore[misc]
                cluster.log_path(name).read_text().count("reloaded the certificate files") >= count[name] + 2
            ),
        )


@pytest.mark.deep
def test_ca_and_certificates_rotate_under_traffic_without_a_failed_request(tmp_path: Path) -> None:
    with run_cluster(tmp_path / "cluster", tls=True) as cluster:
        ca = ca_directory(cluster)
        old, new, bundle = tmp_path / "old", tmp_path / "new", tmp_path / "bundle.crt"
        shutil.copytree(ca, old)
        certificates.make_ca(new, subject="the new CA")
        both = (old / "ca.crt").read_bytes() + (new / "ca.crt").read_bytes()
        bundle.write_bytes(both)
        traffic = BackgroundTraffic(cluster, bundle)
        with Client(cluster.url, ca=bundle) as long_lived, traffic.run_in_background() as more:
            long_lived.write("/standing", b"x")
            more(30)
            replace_atomically(ca / "ca.crt", both)
            reload_certificates(cluster)
            more(30)
            for name in [*cluster.nodes, "frontend"]:
                files = valid_certificate(new, name)
                replace_atomically(ca / f"{name}.key", files.key.read_bytes())
                replace_atomically(ca / f"{name}.crt", files.cert.read_bytes())
            reload_certificates(cluster)
            more(30)
            replace_atomically(ca / "ca.crt", (new / "ca.crt").read_bytes())
            reload_certificates(cluster)
            more(30)
            assert long_lived.read("/standing") == b"x"
        assert traffic.failed == []
        for url in [cluster.url, *cluster.node_urls.values()]:
            with Client(url, ca=old / "ca.crt") as client, pytest.raises(errors.NotTrusted):
                client.list_page("/")
        cluster_id, uuid = read_node_identity(cluster, "n2")
        hello = build_hello(cluster_id, "n2", "n1", uuid=uuid)
        assert (
            try_handshake(cluster.peer("n1"), hello, unverified_context(valid_certificate(old, "n2")))
            == "handshake: TLSV1_ALERT_UNKNOWN_CA"
        )
        # A restarted peer reconnects with the new certificates.
        victim = next(node for node in cluster.nodes if node != cluster.leader())
        cluster.stop(victim)
        cluster.start(victim)
        with cluster.client() as client:
            client.write("/at-the-end", b"x", ack="all")


@pytest.mark.deep
def test_background_traffic_detects_a_rotation_in_the_wrong_order(tmp_path: Path) -> None:
    """Validates the previous test: clients fail if a certificate is installed before they trust its CA."""
    with run_cluster(tmp_path / "cluster", tls=True) as cluster:
        ca, new = ca_directory(cluster), tmp_path / "new"
        old = Path(shutil.copy(ca / "ca.crt", tmp_path))
        traffic = BackgroundTraffic(cluster, old)
        with traffic.run_in_background() as more:
            more(10)
            certificates.make_ca(new, subject="the new CA")
            replace_atomically(ca / "ca.crt", old.read_bytes() + (new / "ca.crt").read_bytes())
            for name in cluster.nodes:
                files = valid_certificate(new, name)
                replace_atomically(ca / f"{name}.key", files.key.read_bytes())
                replace_atomically(ca / f"{name}.crt", files.cert.read_bytes())
            reload_certificates(cluster)
            wait_until("somebody to notice", lambda: bool(traffic.failed))
        assert "NotTrusted" in traffic.failed[0] or "Unavailable" in traffic.failed[0]


def test_removed_member_is_rejected_despite_a_valid_certificate(tmp_path: Path) -> None:
    with run_cluster(tmp_path / "cluster", tls=True) as cluster:
        ca = ca_directory(cluster)
        leader = cluster.leader()
        victim = next(node for node in cluster.nodes if node != leader)
        other = next(node for node in cluster.nodes if node not in (leader, victim))
        cluster_id, uuid = read_node_identity(cluster, victim)
        hello = build_hello(cluster_id, victim, other, uuid=uuid)
        context = unverified_context(valid_certificate(ca, victim))
        assert try_handshake(cluster.peer(other), hello, context) == "welcome"
        port = int(cluster.peer(victim).rsplit(":", 1)[1])
        # That handshake came from another process, so the connections to the member are reopened.
        wait_until("it to be connected", lambda: is_connected_to_port(cluster, other, port))
        with cluster.client() as client:
            client.admin.cluster.remove(victim)
        wait_until(
            "it to be heard no more", lambda: "is not a member" in try_handshake(cluster.peer(other), hello, context)
        )
        wait_until("its connections to end", lambda: not is_connected_to_port(cluster, other, port))
        assert cluster.process(victim) is not None
        with cluster.client() as client:
            client.write("/without-it", b"x")


def is_connected_to_port(cluster: LocalCluster, node: str, port: int) -> bool:
    """Return True if /proc shows an established connection from ``node`` to ``port``."""
    process = cluster.process(node)
    assert process is not None
    sockets = set()
    for link in Path(f"/proc/{process.pid}/fd").iterdir():
        try:
            sockets.add(os.readlink(link))
        except FileNotFoundError:
            continue
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return any(row[2].endswith(f":{port:04X}") and row[3] == "01" and f"socket:[{row[9]}]" in sockets for row in rows)


def test_peer_port_rejects_old_tls_versions(cluster: LocalCluster) -> None:
    with pytest.warns(DeprecationWarning, match="deprecated"):
        context = unverified_context(version=ssl.TLSVersion.TLSv1_1)
    cluster_id, uuid = read_node_identity(cluster, "n2")
    assert try_handshake(cluster.peer("n1"), build_hello(cluster_id, "n2", "n1", uuid=uuid), context).startswith(
        "handshake: "
    )
