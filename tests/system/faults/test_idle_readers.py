"""An idle open file keeps its version through pruning and server faults, and only for as long as it is open."""

import os
import time
from pathlib import Path

import fsspec
import pytest

from raftfs import Client, LocalCluster, limits
from tests.support.clusters import run_cluster, wait_until
from tests.support.pruning import is_pruned


def wait_for_pruning(fs: Client) -> None:
    fs.write("/other", b"old")
    revision = fs.revision()
    fs.write("/other", b"new")
    wait_until("the history is pruned", lambda: is_pruned(fs, revision))


def cause(fault: str, cluster: LocalCluster) -> None:
    if fault == "freeze":
        cluster.pause(cluster.leader())
    elif fault == "kill":
        cluster.kill(cluster.leader())
    else:
        cluster.down()
        cluster.up()


@pytest.mark.deep  # it outlasts the holds twice
@pytest.mark.timeout(600)
@pytest.mark.parametrize("fault", ["kill", "freeze", "restart"])
def test_idle_files_outlast_a_fault(tmp_path: Path, fault: str) -> None:
    data = os.urandom(3_000_000)
    nodes = 1 if fault == "restart" else 3
    with run_cluster(tmp_path, nodes) as cluster, cluster.client(*cluster.node_urls.values()) as fs:
        fs.admin.cluster.set_settings({"history_age_s": 5})
        files = []
        revisions = []
        for opener in (fs, fsspec.filesystem("raftfs", endpoints=cluster.url)):
            fs.write("/f", data)
            revisions.append(fs.revision())
            files.append(opener.open("/f", "rb"))
        fs.remove("/f")
        wait_for_pruning(fs)
        cause(fault, cluster)
        time.sleep(limits.OPEN_FILE_HOLD_S)
        wait_for_pruning(fs)
        for file in files:
            assert file.read() == data
            file.close()
        wait_until("the holds expire", lambda: all(is_pruned(fs, one) for one in revisions), 120)
