"""The shipped systemd units allow what the servers need, and a node reports what another sandbox withholds."""

import json
import os
import subprocess
from pathlib import Path

from raftfs.testing.processes import raftfs_environment
from tests.interfaces.mount.conftest import skip_unless_mountable, wait_until_mounted
from tests.support.clusters import run_cluster, run_raftfs
from tests.support.host_resources import MIB
from tests.support.processes import background_process
from tests.support.sandbox import SERVICE_USER
from tests.support.sandboxed_cluster import SandboxedCluster, sandboxed_raftfs
from tests.support.small_disks import loop_disk

OPTIONAL_CALLS = ("mincore", "sync_file_range", "preadv2", "getxattr")


def doctor_notes(cluster: SandboxedCluster) -> list[str]:
    return json.loads(run_raftfs(cluster, "doctor", "--json").stdout)["notes"]


def test_node_reports_exactly_the_capabilities_that_it_lacks(tmp_path: Path) -> None:
    with loop_disk(tmp_path, "ext4"):  # the machine's own file system may lack some
        cluster = SandboxedCluster(1, tmp_path / "cluster", visible=tmp_path / "cluster")
        with cluster:
            status = Path(f"/proc/{cluster.pid('n1')}/status").read_text()
            assert f"Uid:\t{SERVICE_USER}\t" in status
            assert "CapEff:\t0000000000000000" in status
            assert "Seccomp:\t2" in status
            assert doctor_notes(cluster) == []
        cluster.denied = OPTIONAL_CALLS
        with cluster, cluster.client() as fs:
            data = os.urandom(MIB)
            fs.write("/file", data)
            assert fs.read("/file") == data
            notes = doctor_notes(cluster)
        log = cluster.log_path("n1").read_text()
    for call, note in zip(OPTIONAL_CALLS, notes, strict=True):
        assert call in note
        assert log.count(note.removeprefix("n1 ")) == 1


def test_redirection_in_the_mount_of_the_unit_saves_no_empty_version(tmp_path: Path) -> None:
    """The mount has to inspect the shell in /proc, which has more capabilities or belongs to another user."""
    skip_unless_mountable()
    mount = tmp_path / "mount"
    mount.mkdir()
    with run_cluster(nodes=1) as cluster, cluster.client() as fs:
        fs.write("/file", b"old\n")
        command = [*sandboxed_raftfs("mount", tmp_path), "mount", "--foreground", f"{cluster.url}:/", str(mount)]
        with background_process(command, stdin=subprocess.DEVNULL, env=raftfs_environment()) as process:
            wait_until_mounted(mount, process)
            subprocess.run(["sh", "-c", 'echo new > "$0"', mount / "file"], check=True)
        assert fs.read("/file") == b"new\n"
        assert {version.size for version in fs.history.list("/file").versions} == {4}
