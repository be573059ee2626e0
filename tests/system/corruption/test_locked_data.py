"""``fsck`` and ``recover`` on chunks that only a locked version or a locked snapshot uses."""

import json
import random
import subprocess

import pytest

from raftfs import Client
from raftfs.errors import Pruned
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import NO_ELECTIONS, run_cluster, verify_converged, wait_until
from tests.support.host_resources import MIB, chunk_files


def _run(*arguments: str) -> str:
    command = [*raftfs_command(), *arguments]
    done = subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done
    return done.stdout


def _is_pruned(client: Client, path: str, revision: int) -> bool:
    try:
        client.stat(path, at=revision)
    except Pruned:
        return True
    return False


@pytest.mark.deep
def test_chunks_of_locked_data_are_reported_with_their_paths_and_repaired() -> None:
    files = {path: random.randbytes(MIB) for path in ("/in-snapshot", "/worm/locked")}
    with run_cluster(**NO_ELECTIONS) as cluster, cluster.client() as client:
        revisions = {"/in-snapshot": client.write("/in-snapshot", files["/in-snapshot"]).revision}
        client.snapshots.create("locked", expires_s=3600, locked=True)
        client.mkdir("/worm")
        client.admin.retention.enable("/worm", "compliance", days=1)
        revisions["/worm/locked"] = client.write("/worm/locked", files["/worm/locked"]).revision
        for path in files:
            client.remove(path)
        client.admin.cluster.set_settings({"history_age_s": 0, "history_versions": 0})
        wait_until("pruning", lambda: _is_pruned(client, "/worm", revisions["/worm/locked"]))
        verify_converged(cluster)

        for path in chunk_files(cluster.data_dir("n1")).values():
            path.unlink()
        assert _run("cluster", "fsck", "--endpoint", cluster.url).count("repaired from n") == 2

        node = next(name for name in ("n2", "n3") if name != cluster.leader())
        cluster.stop(node)
        directory = ("--data-dir", str(cluster.data_dir(node)))
        for path in chunk_files(cluster.data_dir(node)).values():
            path.write_bytes(bytes(MIB))
        assert _run("cluster", "fsck", *directory, "--chunks", "--repair").count("moved ") == 2
        report = _run("cluster", "fsck", *directory, "--chunks")
        assert all(f"{path} (version of revision {revisions[path]})" in report for path in files), report
        survey = json.loads(_run("cluster", "recover", *directory, "--dry-run", "--json"))
        assert [one["path"] for one in survey["lost_versions"]] == list(files)
        cluster.start(node)
        wait_until("the repair", lambda: len(chunk_files(cluster.data_dir(node))) == 2)
        verify_converged(cluster)
        assert {path: client.read(path, at=revisions[path]) for path in files} == files
