"""Every playbook, run from any directory, rejects the errors that Ansible itself would silently ignore: an unreadable
inventory, and names that no playbook knows. No machine is contacted."""

import fcntl
import tomllib
from pathlib import Path

import pytest
import yaml

from tests.deploy.playbook_runs import DEPLOY, PLAYBOOKS, start_playbook
from tests.support.repository import ROOT

GOOD = "all: {children: {raftfs_nodes: {hosts: {n1: {ansible_host: 192.0.2.1}}}}}\n"


def run_expecting_failure(folder: Path, playbook: str, *options: str) -> str:
    process = start_playbook(folder, playbook, *options)
    output, _ = process.communicate(timeout=300)
    assert process.returncode != 0, output
    return output


@pytest.mark.sample(1)
@pytest.mark.cluster
@pytest.mark.parametrize(
    ("inventory", "options", "reason"),
    [
        ("all:\n  children:\n  - raftfs_nodes: [\n", [], "hosts.yml cannot be read"),
        ("all:\n  children:\n  - raftfs_nodes: [\n", ["--limit", "n1"], "hosts.yml cannot be read"),
        (GOOD.replace("raftfs_nodes", "raftfs_node"), [], "did you mean raftfs_nodes?"),
        (GOOD.replace("raftfs_nodes", "servers"), [], "has no hosts in the group raftfs_nodes"),
        (GOOD.replace("ansible_host:", "raftfs_adress:"), [], "raftfs_adress: did you mean raftfs_address?"),
        (GOOD, ["-e", "raftfs_clusterid=files"], "raftfs_clusterid: did you mean raftfs_cluster_id?"),
    ],
)
def test_error_that_ansible_would_ignore_is_rejected(
    tmp_path: Path, inventory: str, options: list[str], reason: str
) -> None:
    (tmp_path / "hosts.yml").write_text(inventory)
    assert reason in run_expecting_failure(tmp_path, "site.yml", *options)


@pytest.mark.deep
@pytest.mark.parametrize("variable", ["raftfs_backup_dir", "raftfs_data_dir"])
def test_remote_location_is_rejected_as_a_directory(tmp_path: Path, variable: str) -> None:
    (tmp_path / "hosts.yml").write_text("all: {hosts: {n1: {ansible_connection: local}}}")
    tasks = yaml.safe_load((DEPLOY / "roles/raftfs/tasks/inventory.yml").read_text())
    play = {
        "hosts": "all",
        "gather_facts": False,
        "vars_files": [str(DEPLOY / "roles/raftfs/defaults/main.yml")],
        "tasks": [task for task in tasks if task["name"] == "Validate the directories"],
    }
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    output = run_expecting_failure(tmp_path, str(tmp_path / "play.yml"), "-e", f"{variable}=s3://backups/nightly")
    assert f"{variable} (s3://backups/nightly)" in output


@pytest.mark.cluster
def test_cluster_wide_playbook_rejects_the_limit_option(tmp_path: Path) -> None:
    (tmp_path / "hosts.yml").write_text(GOOD)
    assert "Run it without --limit" in run_expecting_failure(tmp_path, "promote.yml", "--limit", "n1")


@pytest.mark.sample(1)
@pytest.mark.cluster
@pytest.mark.parametrize("playbook", ["change_sites.yml", "rehearse_change.yml"])
def test_switchover_is_rejected_if_the_inventory_has_no_replicators(tmp_path: Path, playbook: str) -> None:
    (tmp_path / "hosts.yml").write_text(GOOD)
    assert "The group raftfs_replicators has no hosts" in run_expecting_failure(tmp_path, playbook)


@pytest.mark.cluster
def test_concurrent_run_waits_for_the_lock_and_reports_it(tmp_path: Path) -> None:
    inventory = tmp_path / "hosts.yml"
    inventory.write_text(GOOD)
    with inventory.open() as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        process = start_playbook(tmp_path, "site.yml", "-e", "raftfs_clusterid=files")
        assert process.stdout is not None
        lines = iter(process.stdout.readline, "")
        assert any("Another playbook is using" in line for line in lines)
        assert process.poll() is None
    assert "did you mean raftfs_cluster_id?" in process.communicate(timeout=300)[0], (
        "it goes on when the other one has ended"
    )


@pytest.mark.parametrize("playbook", PLAYBOOKS)
def test_every_playbook_validates_the_inventory_first(playbook: str) -> None:
    text = (DEPLOY / playbook).read_text()
    first = text[text.index("\n- name: ") :].split("\n- name: ")[1]
    assert "import_playbook: plays/inventory.yml" in first


def test_supported_ansible_range_is_the_same_everywhere() -> None:
    (requirement,) = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]["deploy"]
    assert requirement.endswith(",<2.23")  # older ones than the tests' run on a distribution's Python
    assert '"ansible-core>=2.22,<2.23"' in (ROOT / "docs/operations/first-cluster.md").read_text()
    assert "OLDEST, NEWEST = (2, 14), (2, 22)" in (DEPLOY / "lookup_plugins/raftfs_hosts.py").read_text()
    assert '">=2.14.0,<2.23"' in (DEPLOY / "meta/runtime.yml").read_text()
    for path in DEPLOY.glob("roles/*/meta/main.yml"):
        assert 'min_ansible_version: "2.14"' in path.read_text()
