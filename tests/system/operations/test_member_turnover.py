"""Idle clients, frontends and gateways that were started with one member outlive it."""

import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

import pytest

from raftfs.client.http.routing.failover import CLIENT_MEMBERS_SURVEY_S
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import SMALL_RESERVE_BYTES, WAIT_S_MAX, run_cluster


@pytest.mark.deep
def test_idle_clients_survive_the_removal_of_their_only_member(tmp_path: Path) -> None:
    with run_cluster(tmp_path, nodes=1, tls=True, auth=True, reserve_bytes=SMALL_RESERVE_BYTES) as cluster:
        first = cluster.url_of("n1")
        with cluster.client(deadline_s=WAIT_S_MAX) as admin:
            admin.mkdir("/scoped")
            token = admin.admin.tokens.create("scoped", ["writer:/scoped"])
        [port] = free_ports(1)
        webdav = [*raftfs_command(), "-e", first, "--ca", str(cluster.ca), "webdav", "run", "--exit-with-stdin"]
        with (
            subprocess.Popen(
                [*webdav, "--listen", f"127.0.0.1:{port}"], env=raftfs_environment(), stdin=subprocess.PIPE
            ),
            cluster.client(first, token=token, deadline_s=60) as idle,
        ):
            idle.write("/scoped/file", b"text")
            second = cluster.grow()
            with cluster.client(first, cluster.url_of(second), direct=False, deadline_s=WAIT_S_MAX) as admin:
                admin.admin.cluster.add(second, cluster.peer(second), cluster.url_of(second))
                admin.admin.cluster.wait()
                time.sleep(3 * CLIENT_MEMBERS_SURVEY_S)  # no request may show whether they have noticed
                admin.admin.cluster.remove("n1")
            cluster.kill("n1")

            idle.write("/scoped/after", b"more")
            for url in (f"http://127.0.0.1:{port}/scoped/file", f"{cluster.url}/v1/files/scoped/file"):
                request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
                context = ssl.create_default_context(cafile=cluster.ca)
                with urllib.request.urlopen(request, timeout=WAIT_S_MAX, context=context) as response:
                    assert response.read() == b"text"
