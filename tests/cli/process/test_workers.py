"""Frontends and gateways with two workers, as real processes."""

import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import boto3
import pytest
from botocore.config import Config

from raftfs.common.net.tokens import make_token
from raftfs.testing import LocalCluster
from raftfs.testing.ports import is_port_free
from raftfs.testing.processes import Process, raftfs_command, raftfs_environment
from tests.cli.process.fake_systemd import WAIT_S_MAX, FakeSystemd
from tests.support.clusters import run_cluster, wait_until
from tests.support.http_requests import address_of, send
from tests.support.ports import free_address
from tests.support.raw_http import request
from tests.support.slow_http import start_request
from tests.system.tls.invalid_certificates import valid_certificate

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(tmp_path_factory.mktemp("workers"), nodes=1, s3=True, auth=True, workers=2) as running:
        yield running


def find(pid: int) -> Process:
    process = Process.find(pid)
    assert process is not None
    return process


def two_workers(supervisor: Process, *, other_than: Process | None = None) -> list[Process]:
    def look() -> list[Process]:
        workers = [each for each in supervisor.children() if each != other_than]
        return workers if len(workers) == 2 else []

    return wait_until("two workers", look)


@contextmanager
def frozen(worker: Process) -> Iterator[None]:
    """Leave all new connections to the other worker."""
    assert worker.freeze(WAIT_S_MAX)
    try:
        yield
    finally:
        worker.send(signal.SIGCONT)


def bearer(cluster: LocalCluster) -> dict[str, str]:
    assert cluster.token is not None
    return {"Authorization": f"Bearer {cluster.token.read_text().strip()}"}


def scrape(cluster: LocalCluster, name: str, series: str) -> float:
    """Return the sum of the series that match a pattern."""
    response = send(
        cluster.url_of(name), "GET", "/metrics" if name == "frontend" else "/?metrics", headers=bearer(cluster)
    )
    assert response.status == 200, response
    return sum(map(float, re.findall(rf"^{series} (\S+)$", response.body.decode(), re.MULTILINE)))


class Server:
    """A server with two workers under a fake systemd, without a cluster. It has its own process group."""

    def __init__(self, folder: Path, *words: str, **variables: str) -> None:
        self.systemd = FakeSystemd(str(folder / "notify"))
        self._log = folder / "log"
        environment = raftfs_environment() | {"NOTIFY_SOCKET": self.systemd.name} | variables
        with self._log.open("wb") as log:
            self.child = subprocess.Popen(
                [*raftfs_command(), *words, "--workers=2", "--exit-with-stdin"],
                env=environment,
                stdin=subprocess.PIPE,
                stderr=log,
                process_group=0,
            )
        self.supervisor = find(self.child.pid)

    @property
    def log(self) -> str:
        return self._log.read_text()

    def wait_for(self, notification: str) -> None:
        self.systemd.receive_until(lambda line: line == notification)

    def close(self) -> None:
        with self.child:
            self.child.kill()
        self.systemd.close()
        print(self.log)


@pytest.mark.parametrize("name", ["frontend", "s3"])
def test_all_workers_report_the_same_counters_which_survive_restarts(cluster: LocalCluster, name: str) -> None:
    supervisor = cluster.process(name)
    assert supervisor is not None
    denied = r'raftfs_http_request_seconds_count\{method="DELETE".*\}'
    wait_until("both workers", lambda: scrape(cluster, name, "raftfs_workers") == 2)
    workers = two_workers(supervisor)
    for worker in workers:
        with frozen(worker):
            assert send(cluster.url_of(name), "DELETE", "/v1/files/a").status in (401, 403)
            scrape(cluster, name, denied)  # the worker has recorded its request before it handles this one
    for worker in workers:
        with frozen(worker):
            assert scrape(cluster, name, denied) == 2
    cpu_s = scrape(cluster, name, "process_cpu_seconds_total")
    for worker in workers:
        worker.send(signal.SIGKILL)
        two_workers(supervisor, other_than=worker)
    assert scrape(cluster, name, denied) == 2
    assert scrape(cluster, name, "raftfs_worker_restarts_total") == 2
    assert scrape(cluster, name, "process_cpu_seconds_total") >= cpu_s


def test_waits_of_all_workers_of_a_gateway_add_up(cluster: LocalCluster) -> None:
    environment = cluster.s3_environment
    s3 = boto3.client(
        "s3",
        endpoint_url=environment["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        aws_access_key_id=environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=environment["AWS_SECRET_ACCESS_KEY"],
        config=Config(signature_version="s3v4"),
    )
    with closing(s3):
        s3.create_bucket(Bucket="waits")
        url = s3.generate_presigned_url("put_object", Params={"Bucket": "waits", "Key": "a"})

    def waited_s() -> float:
        return scrape(cluster, "s3", r'raftfs_limit_wait_seconds_total\{limit="admission_large_write"\}')

    supervisor = cluster.process("s3")
    assert supervisor is not None
    wait_until("both workers", lambda: scrape(cluster, "s3", "raftfs_workers") == 2)
    reported_s = waited_s()
    for worker in two_workers(supervisor):
        with frozen(worker), ExitStack() as stack:
            before_s = waited_s()
            assert before_s >= reported_s  # it includes the waits at the frozen worker
            for _ in range(20):  # more than the window of an idle gateway
                start_request(stack, "PUT", url, {}, 10_000_000)
            wait_until("a longer wait", lambda before_s=before_s: waited_s() > before_s)
            reported_s = waited_s()


def test_gateway_metrics_need_a_valid_token_and_never_use_the_gateways(cluster: LocalCluster) -> None:
    for authorization in ("", "Bearer nonsense", f"Bearer {make_token()}", f"Bearer @{cluster.token}"):
        response = send(cluster.url_of("s3"), "GET", "/?metrics=", headers={"Authorization": authorization})
        assert (response.status, response.code) == (401, "unauthorized")


def test_second_server_cannot_share_the_port(cluster: LocalCluster) -> None:
    address = cluster.url.removeprefix("http://")
    words = ["frontend", "run", "--listen", address, "--node", cluster.node_urls["n1"], "--workers=2"]
    done = subprocess.run([*raftfs_command(), *words], env=raftfs_environment(), capture_output=True, text=True)
    assert done.returncode == 1
    assert f"cannot listen on {address}: Address already in use" in done.stderr


def test_request_finishes_although_every_process_is_told_to_stop(cluster: LocalCluster, tmp_path: Path) -> None:
    words = [
        "frontend",
        "run",
        "--listen=127.0.0.1:0",
        "--insecure",
        "--node",
        cluster.node_urls["n1"],
        "--log-format=json",
    ]
    with closing(Server(tmp_path, *words)) as server:
        server.wait_for("READY=1")
        wait_until("two log lines", lambda: server.log.count("is listening on") == 2)
        records = [json.loads(line) for line in server.log.splitlines()]
        urls = {each["worker"]: each["message"].split()[-1] for each in records if "listening" in each["message"]}
        assert urls[0] == urls[1]
        address = address_of(urls[0])
        with socket.create_connection(address) as client:
            body = bytes(2_000_000)  # a request with a small body starts only when that has arrived
            headers = {"Content_Length": str(len(body)), "Expect": "100-continue", **bearer(cluster)}
            client.sendall(request("PUT", "/v1/files/late", None, **headers))
            assert client.recv(1000).startswith(b"HTTP/1.1 100")
            os.killpg(server.child.pid, signal.SIGTERM)  # as systemd does
            server.wait_for("STOPPING=1")
            wait_until("both workers to stop", lambda: server.log.count("SIGTERM: stopping") == 3)
            client.sendall(body)
            assert client.recv(1000).startswith(b"HTTP/1.1 201")
        assert server.child.wait(WAIT_S_MAX) == 0
        assert "restarting" not in server.log


def test_frozen_worker_is_replaced_and_none_outlives_the_supervisor(tmp_path: Path) -> None:
    address = free_address()
    words = ["webdav", "run", "--listen", address, "--endpoint", f"http://{free_address()}"]
    with closing(Server(tmp_path, *words, WATCHDOG_USEC="1500000")) as server:
        server.wait_for("READY=1")
        server.wait_for("WATCHDOG=1")
        stuck = two_workers(server.supervisor)[0]
        stuck.send(signal.SIGSTOP)
        workers = two_workers(server.supervisor, other_than=stuck)
        assert f"(pid {stuck.pid}) does not respond: killing it" in server.log
        workers[0].send(signal.SIGSTOP)
        server.child.kill()
        assert all(worker.wait_gone(WAIT_S_MAX) for worker in workers)
        assert is_port_free(address_of(address)[1])


def install_certificate(source: Path, live: Path) -> ssl.SSLContext:
    """Replace the server's files with a certificate from a new CA, and return a context that trusts only that CA."""
    files = valid_certificate(source, "server")
    shutil.copyfile(files.cert, live / "s.crt")
    shutil.copyfile(files.key, live / "s.key")
    return ssl.create_default_context(cafile=source / "ca.crt")


def check_tls(address: str, context: ssl.SSLContext) -> None:
    with (
        socket.create_connection(address_of(address), WAIT_S_MAX) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        client.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert client.recv(1000).startswith(b"HTTP/1.1 200")


def test_reloaded_certificate_is_used_by_all_workers_and_their_replacements(tmp_path: Path) -> None:
    address = free_address()
    install_certificate(tmp_path / "old", tmp_path)
    words = ["s3", "run", "--listen", address, "--endpoint", f"http://{free_address()}"]
    words += [f"--tls-cert={tmp_path / 's.crt'}", f"--tls-key={tmp_path / 's.key'}"]
    with closing(Server(tmp_path, *words)) as server:
        server.wait_for("READY=1")
        context = install_certificate(tmp_path / "new", tmp_path)
        server.supervisor.send(signal.SIGHUP)
        server.wait_for("RELOADING=1")
        server.wait_for("READY=1")
        workers = two_workers(server.supervisor)
        for worker in workers:
            with frozen(worker):
                check_tls(address, context)
        for worker in workers:
            worker.send(signal.SIGKILL)
            two_workers(server.supervisor, other_than=worker)
        check_tls(address, context)
        assert server.child.stdin is not None
        server.child.stdin.close()
        assert server.child.wait(WAIT_S_MAX) == 0


def write_frontend_config(folder: Path) -> Path:
    config = folder / "frontend.toml"
    tls = f'[tls]\ncert = "{folder}/s.crt"\nkey = "{folder}/s.key"\n'
    config.write_text(f'listen = "{free_address()}"\nnodes = ["http://{free_address()}"]\nworkers = 3\n{tls}')
    return config


def test_startup_error_is_printed_once_with_its_exit_code(tmp_path: Path) -> None:
    words = ["frontend", "run", "--config", str(write_frontend_config(tmp_path))]
    done = subprocess.run([*raftfs_command(), *words], env=raftfs_environment(), capture_output=True, text=True)
    assert done.returncode == 2
    assert done.stderr.count("started worker") == 1
    assert len([line for line in done.stderr.splitlines() if "s.crt" in line]) == 1


@pytest.mark.deep
def test_server_backs_off_and_then_exits_if_no_worker_can_start(tmp_path: Path) -> None:
    install_certificate(tmp_path / "ca", tmp_path)
    with closing(Server(tmp_path, "frontend", "run", "--config", str(write_frontend_config(tmp_path)))) as server:
        server.wait_for("READY=1")
        (tmp_path / "s.key").unlink()
        for worker in two_workers(server.supervisor):
            worker.send(signal.SIGKILL)
        assert server.child.wait(2 * WAIT_S_MAX) == 1
        assert "restarting it in 8 s" in server.log
        assert "no worker could be started for 30 s" in server.log
