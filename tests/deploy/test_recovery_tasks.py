"""The check of ``recover.yml`` that the cluster has lost its quorum, run against a cluster on this machine."""

import json
import sys
from pathlib import Path

import pytest
import yaml

from raftfs.common.net.tokens import make_token
from raftfs.testing import LocalCluster
from tests.deploy.harness.controller import DEPLOY
from tests.deploy.playbook_runs import start_playbook

pytestmark = pytest.mark.deep


def check_quorum(folder: Path, environment: dict[str, str]) -> str | None:
    """Run the checks that precede a recovery. Return their output if they fail."""
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    groups = {name: {"hosts": {"n1": here}} for name in ("raftfs_nodes", "raftfs_now_survivor")}
    (folder / "hosts.yml").write_text(yaml.safe_dump(groups))
    tasks = [{"import_tasks": str(DEPLOY / "roles/raftfs/tasks/lost.yml")}]
    (folder / "play.yml").write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    given = {
        "raftfs_command": str(Path(sys.executable).with_name("raftfs")),
        "raftfs_environment": environment,
        "raftfs_recover": "",
        "raftfs_left": {"stdout_lines": ["journal"]},
        "raftfs_me": {"id": "n1"},
        "raftfs_cluster_id": "files",
    }
    process = start_playbook(folder, str(folder / "play.yml"), "--check", "--extra-vars", json.dumps(given))
    output, _ = process.communicate(timeout=300)
    return output if process.returncode else None


def test_rejected_credentials_do_not_count_as_a_lost_quorum(tmp_path: Path) -> None:
    with LocalCluster(nodes=3, auth=True) as cluster:
        wrong_token = cluster.environment | {"RAFTFS_TOKEN": make_token()}
        assert "cannot tell whether the cluster has a quorum" in (check_quorum(tmp_path, wrong_token) or "")
        cluster.kill("n2")
        cluster.kill("n3")
        assert check_quorum(tmp_path, cluster.environment) is None
        cluster.kill("n1")
        assert check_quorum(tmp_path, cluster.environment) is None
