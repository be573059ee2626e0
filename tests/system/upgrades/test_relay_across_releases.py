"""A rolling upgrade from release 0.5.0, which relays no chunks, under large uploads."""

import itertools
import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftfs.limits import CHUNK_BYTES
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, wait_until
from tests.support.http_requests import send, sha256
from tests.support.releases import extract_release


def relayed_chunks(cluster: LocalCluster) -> float:
    metrics = b"".join(send(url, "GET", "/metrics").body for url in cluster.node_urls.values())
    return sum(map(float, re.findall(rb"^raftfs_chunks_relayed_total\S* (\S+)", metrics, re.MULTILINE)))


def upload_until(stop: threading.Event, cluster: LocalCluster, written: dict[str, str]) -> None:
    with cluster.client(*cluster.node_urls.values(), deadline_s=120) as fs:
        for number in itertools.count():
            data = os.urandom(2 * CHUNK_BYTES + number)
            fs.write(f"/{number}", data)
            written[f"/{number}"] = sha256(data)
            if stop.wait(0.3):
                return


@pytest.mark.deep
def test_rolling_upgrade_under_large_uploads(tmp_path: Path) -> None:
    old = extract_release(8, tmp_path / "old")
    cluster = LocalCluster(3, tmp_path / "cluster", **NO_ELECTIONS)
    written: dict[str, str] = {}
    stop = threading.Event()

    def wait_for_uploads() -> None:
        goal = len(written) + 3
        wait_until("more uploads", lambda: uploads.result() if uploads.done() else len(written) >= goal)

    with ThreadPoolExecutor(1) as pool:
        try:
            for node in cluster.nodes:
                cluster.start(node, wait=False, program=old.program)
            cluster.wait_ready(*cluster.nodes)
            uploads = pool.submit(upload_until, stop, cluster, written)
            for node in cluster.nodes:
                assert relayed_chunks(cluster) == 0
                cluster.stop(node)
                cluster.start(node)
                wait_for_uploads()
                with cluster.client(cluster.node_urls[node]) as fs:
                    fs.admin.cluster.transfer(node)  # it leads two old followers, then one, then none
                wait_for_uploads()
            wait_until("a relayed chunk", lambda: relayed_chunks(cluster))
            stop.set()
            uploads.result()
            for node, url in cluster.node_urls.items():
                assert "does not support requests" not in cluster.log_path(node).read_text()
                with cluster.client(url, direct=False) as fs:
                    fs.admin.cluster.wait(timeout=60)
                    assert {path: sha256(fs.read(path, consistency="stale")) for path in written} == written
        finally:
            stop.set()
            cluster.down()
