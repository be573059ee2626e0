"""The preflight of ``rolling_upgrade.yml`` stops an upgrade that would take the cluster down unannounced."""

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.deploy.playbook_runs import DEPLOY, start_playbook

pytestmark = pytest.mark.deep

SERVED = 10
DOWNTIME = {"raftfs_allow_downtime": "true"}
CASES = {  # the active format, the newest one of the members' release, variables, and the output
    "previous release": (10, 10, {}, "stops all members: False"),
    "downtime is allowed but needless": (10, 10, DOWNTIME, "stops all members: False"),
    "no member responds": (0, 0, {}, "stops all members: False"),
    "another playbook": (9, 11, {"raftfs_expects": "site"}, "stops all members: False"),
    "older release": (9, 9, {}, "upgrade one release at a time"),
    "downtime is denied": (9, 9, {"raftfs_allow_downtime": "false"}, "-e raftfs_allow_downtime=true"),
    "postponed switch": (9, 10, {}, "The members have postponed the switch"),
    "downtime": (9, 9, DOWNTIME, "stops all members: True"),
    "downtime without a switch": (9, 9, DOWNTIME | {"raftfs_switches_format": False}, "Remove auto_switch"),
    "downtime of some members": (9, 9, DOWNTIME | {"raftfs_excluded": [{"id": "n2", "host": "n2"}]}, "--limit"),
}


@pytest.mark.parametrize("name", CASES)
def test_members_are_stopped_together_only_if_necessary_and_allowed(name: str, tmp_path: Path) -> None:
    active, supported, overrides, expected = CASES[name]
    members = [{"formats": {"min": 1, "max": supported}}, {"formats": None}]
    variables: dict[str, Any] = {
        "ansible_connection": "local",
        "ansible_python_interpreter": sys.executable,
        "raftfs_switches_format": True,
    }
    given = {
        "raftfs_expects": "upgrade",
        "raftfs_status": {"format": active, "members": members},
        "raftfs_format": active,
        "raftfs_release": "0.8.0",
        "raftfs_wheel_format": SERVED + 1,
        "raftfs_wheel_served_format": SERVED,
        "raftfs_excluded": [],
        "raftfs_down": [],
    }
    inventory = {"raftfs_nodes": {"hosts": {"n1": {}, "n2": {}}, "vars": variables | overrides}}
    (tmp_path / "hosts.yml").write_text(yaml.safe_dump(inventory))
    for folder in ("roles", "filter_plugins"):
        (tmp_path / folder).symlink_to(DEPLOY / folder)
    tasks = [
        {"include_role": {"name": "raftfs", "tasks_from": "format"}, "vars": given | overrides},
        {"debug": {"msg": "stops all members: {{ raftfs_needs_downtime | bool }}"}},
    ]
    play = {"hosts": "all", "gather_facts": False, "any_errors_fatal": True, "tasks": tasks}
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    process = start_playbook(tmp_path, str(tmp_path / "play.yml"))
    output, _ = process.communicate(timeout=300)
    assert expected in output
    assert (process.returncode == 0) == expected.startswith("stops all members"), output
