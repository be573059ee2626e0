"""The check of ``doctor.yml`` that recent backups exist, run on this machine."""

import json
import sys
from pathlib import Path

import pytest
import yaml

from tests.deploy.harness.controller import DEPLOY
from tests.deploy.playbook_runs import start_playbook

pytestmark = pytest.mark.deep


def backup_problems(folder, backups, **variables):
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    (folder / "hosts.yml").write_text(yaml.safe_dump({"raftfs_backups": {"hosts": {"f1": here}}}))
    _, *tasks = yaml.safe_load((DEPLOY / "roles/raftfs/tasks/backup_age.yml").read_text())  # the first needs systemd
    tasks.append({"debug": {"var": "raftfs_wrong_backups"}})
    (folder / "play.yml").write_text(yaml.safe_dump([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    given = {
        "raftfs_command": str(Path(sys.executable).with_name("raftfs")),
        "raftfs_backup_dir": str(backups),
        "raftfs_backup_age_h_max": 30,
        "raftfs_backup_offsite": {},
        "raftfs_backup_states": {"stdout_lines": ["inactive", "active"]},
    }
    process = start_playbook(folder, str(folder / "play.yml"), "--extra-vars", json.dumps(given | variables))
    output, _ = process.communicate(timeout=300)
    assert process.returncode == 0, output
    return output


def test_unreadable_backup_directory_is_not_reported_as_empty(tmp_path):
    backups = tmp_path / "backups"
    backups.mkdir()
    assert "There is no backup" in backup_problems(tmp_path, backups)
    (backups / "raftfs-backups.json").write_text("{")
    problems = backup_problems(tmp_path, backups)
    assert "cannot be listed" in problems
    assert "There is no backup" not in problems


def test_unfinished_off_site_step_is_reported_although_systemd_has_forgotten_it(tmp_path):
    report = tmp_path / "report.json"
    variables = {"raftfs_backup_offsite": {"script": "false"}, "raftfs_backup_report": str(report)}
    assert "did not finish" not in backup_problems(tmp_path, tmp_path / "backups", **variables)
    report.touch()
    assert "did not finish its off-site step" in backup_problems(tmp_path, tmp_path / "backups", **variables)
