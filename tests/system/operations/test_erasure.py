"""On an idle cluster of real processes, forgotten bytes are erased from all data directories, including the log."""

import os
import secrets
import subprocess

import pytest

from raftfs.errors import DeadlineExceeded
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from tests.support.byte_search import files_containing
from tests.support.clusters import NO_ELECTIONS, WAIT_S_MAX, run_cluster, wait_caught_up, wait_until

pytestmark = pytest.mark.cluster

SECRET = secrets.token_hex(16).encode()
FAST_COLLECTION = {"chunk_grace_s": 2.0, "collect_period_s": 0.25}


def locations_of_secret(cluster: LocalCluster, node: str) -> set[str]:
    return {path.parts[0] for path in files_containing(SECRET, cluster.data_dir(node))}


def run_cli(cluster: LocalCluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [*raftfs_command(), *arguments]
    return subprocess.run(command, env=os.environ | cluster.environment, capture_output=True, text=True)


def test_forget_with_wait_returns_when_no_member_has_the_bytes() -> None:
    with run_cluster(**FAST_COLLECTION, **NO_ELECTIONS) as cluster, cluster.client() as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0})
        kept = {f"/kept-{size}": os.urandom(size) for size in (100, 2000, 100_000)}
        wrong = {}
        for path, data in kept.items():
            fs.write(path, data)
            wrong[f"{path}.key"] = fs.write(f"{path}.key", SECRET.ljust(len(data))).revision
        fs.admin.cluster.wait(timeout=WAIT_S_MAX)
        for node in cluster.nodes:
            assert locations_of_secret(cluster, node) >= {"journal", "state.db-packs", "chunks"}
        path, revision = wrong.popitem()
        for each in wrong.items():
            fs.history.delete(*each)
        done = run_cli(cluster, "history", "delete", path, "--revision", str(revision), "--wait")
        assert (done.returncode, done.stderr.splitlines()[-1]) == (0, "erased from all members"), done.stderr
        assert files_containing(SECRET, cluster.dir) == []
        assert not any("snapshot" in cluster.log_tail(node, 1000) for node in cluster.nodes)
        follower = next(node for node in cluster.nodes if node != cluster.leader())
        cluster.kill(follower)
        cluster.start(follower)
        with cluster.client(cluster.url_of(follower)) as there:
            assert {path: there.read(path) for path in kept} == kept
            assert [member.erasing for member in there.admin.cluster.status().members] == [None] * 3


@pytest.mark.deep
def test_member_that_was_down_erases_when_it_returns() -> None:
    with run_cluster(**FAST_COLLECTION, **NO_ELECTIONS) as cluster, cluster.client() as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0})
        fs.write("/kept", b"k" * 2000)
        wrong = fs.write("/key", SECRET.ljust(2000))
        fs.admin.cluster.wait(timeout=WAIT_S_MAX)
        down = next(node for node in cluster.nodes if node != cluster.leader())
        cluster.kill(down)
        fs.history.delete("/key", wrong.revision)
        wait_until("the others", lambda: [one.id for one in fs.admin.cluster.status().members if one.erasing] == [down])
        assert [node for node in cluster.nodes if locations_of_secret(cluster, node)] == [down]
        with pytest.raises(DeadlineExceeded, match=f"{down}: unreachable"):
            fs.admin.cluster.wait_erased(timeout=3)
        cluster.start(down)
        fs.admin.cluster.wait_erased(timeout=WAIT_S_MAX)
        assert files_containing(SECRET, cluster.dir) == []
        wait_caught_up(cluster)
        assert fs.read("/kept") == b"k" * 2000


@pytest.mark.deep
def test_erasure_is_not_reported_complete_while_a_snapshot_has_the_version() -> None:
    with LocalCluster(nodes=1, **FAST_COLLECTION) as cluster, cluster.client() as fs:
        fs.admin.cluster.set_settings({"history_age_s": 0})
        wrong = fs.write("/key", SECRET.ljust(2000))
        fs.snapshots.create("monday")
        done = run_cli(cluster, "history", "delete", "/key", "--revision", str(wrong.revision), "--wait")
        assert (done.returncode != 0, "raftfs cluster wait --erased" in done.stderr) == (True, True), done.stderr
        assert "snapshots prevent the erasure of 1 forgotten version" in run_cli(cluster, "cluster", "status").stdout
        fs.snapshots.delete("monday")
        assert run_cli(cluster, "cluster", "wait", "--erased").returncode == 0
        assert files_containing(SECRET, cluster.dir) == []
