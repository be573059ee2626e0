"""The tasks of ``site.yml`` for ``raftfs_apply_file``, run against clusters on this machine."""

import json
import sys
from pathlib import Path

import pytest
import yaml

from raftfs.testing import LocalCluster
from raftfs_cli.main import run
from tests.deploy.harness.controller import DEPLOY, PlaybookResult
from tests.deploy.harness.managed_cluster import APP_SECRET, APPLY_VARIABLES
from tests.deploy.playbook_runs import start_playbook
from tests.support.repository import ROOT

pytestmark = pytest.mark.deep


def play(folder: Path, cluster: LocalCluster, *options: str, **variables: object) -> PlaybookResult:
    """Validate and apply the example file, with as much output as Ansible gives."""
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    (folder / "hosts.yml").write_text(yaml.safe_dump({"all": {"hosts": {"n1": here, "n2": dict(here)}}}))
    for name in ("roles", "library", "action_plugins", "filter_plugins"):
        if not (folder / name).exists():
            (folder / name).symlink_to(DEPLOY / name)
    tasks = [{"include_role": {"name": "raftfs", "tasks_from": name}} for name in ("apply_ready", "apply")]
    (folder / "play.yml").write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    given = {
        "raftfs_command": str(Path(sys.executable).with_name("raftfs")),
        "raftfs_wheel": str(ROOT),
        "raftfs_urls": [cluster.url],
        "raftfs_insecure": True,
        "raftfs_status": {"quorum": True},
    }
    (folder / "variables.json").write_text(json.dumps(given | APPLY_VARIABLES | variables))
    process = start_playbook(folder, str(folder / "play.yml"), "-vvvv", "--diff", "-e", "@variables.json", *options)
    output, _ = process.communicate(timeout=300)
    assert APP_SECRET not in output
    return PlaybookResult(process.returncode, output)


def test_file_is_validated_and_applied_once_except_on_a_standby(tmp_path: Path) -> None:
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        (tmp_path / "typo.toml").write_text("[[directory]]")
        rejected = play(tmp_path, cluster, raftfs_apply_file=str(tmp_path / "typo.toml"))
        assert "raftfs_apply_file: directory: unknown field" in rejected.output
        assert "Check whether the cluster is a standby" not in rejected.output
        assert play(tmp_path, cluster, "--check", raftfs_status={}).changed_hosts == {"n1": 1}
        assert "\nkey my_app: create\n" in play(tmp_path, cluster, "--check").output
        assert fs.admin.tokens.list() == []
        assert play(tmp_path, cluster).changed_hosts == {"n1": 1}
        assert fs.admin.tokens.s3_secret("my_app") == APP_SECRET
        again = play(tmp_path, cluster)
        assert (again.code, again.changed_hosts) == (0, {}), again.output

        with LocalCluster(nodes=1) as standby, standby.client() as copy:
            assert (
                run(["replicate", "run", "--from", cluster.url, "--to", standby.url, "--once", "--without", "tokens"])
                == 0
            )
            assert "raftfs_apply_file is skipped" in play(tmp_path, standby).output
            assert copy.admin.tokens.list() == []
            assert run(["replicate", "promote", "--to", standby.url]) == 0
            assert play(tmp_path, standby).changed_hosts == {"n1": 1}
            assert copy.admin.tokens.s3_secret("my_app") == APP_SECRET
