"""The tasks of ``site.yml`` for ``raftfs_witness``, run against a cluster on this machine."""

import sys
from pathlib import Path

import pytest
import yaml

from raftfs.testing import LocalCluster
from tests.deploy.harness.controller import DEPLOY, PlaybookResult
from tests.deploy.playbook_runs import start_playbook

pytestmark = pytest.mark.deep


def play(folder: Path, cluster: LocalCluster, *options: str, **values: object) -> dict[str, int]:
    """Apply ``values``, which are those of ``raftfs_witness`` by host, and return the number of changes by host."""
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    hosts = {name: {"raftfs_witness": values[name]} if name in values else {} for name in ("n1", "n2", "n3")}
    (folder / "hosts.yml").write_text(yaml.safe_dump({"raftfs_nodes": {"hosts": hosts, "vars": here}}))
    for name in ("roles", "filter_plugins"):
        if not (folder / name).exists():
            (folder / name).symlink_to(DEPLOY / name)
    given = {
        "raftfs_command": str(Path(sys.executable).with_name("raftfs")),
        "raftfs_urls": [cluster.url],
        "raftfs_insecure": True,
    }
    tasks = [{"include_role": {"name": "raftfs", "tasks_from": "witness"}, "vars": given}]
    (folder / "play.yml").write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    process = start_playbook(folder, str(folder / "play.yml"), *options)
    output, _ = process.communicate(timeout=300)
    assert process.returncode == 0, output
    return PlaybookResult(0, output).changed_hosts


def test_cluster_gets_a_witness_and_returns_to_full_replicas(tmp_path: Path) -> None:
    with LocalCluster(nodes=3) as cluster, cluster.client() as fs:

        def placement() -> tuple[int, str | None]:
            report = fs.admin.cluster.placement()
            return report.copies, report.witness.id if report.witness else None

        assert (play(tmp_path, cluster, "--check", n3=True), placement()) == ({"n1": 1}, (0, None))
        assert (play(tmp_path, cluster, n3="yes"), placement()) == ({"n1": 1}, (2, "n3"))
        assert (play(tmp_path, cluster, n3=True), placement()) == ({}, (2, "n3"))
        assert (play(tmp_path, cluster, n2=True), placement()) == ({"n1": 1}, (2, "n2"))
        assert (play(tmp_path, cluster, n2="false"), placement()) == ({"n1": 1}, (0, None))
