"""The tasks that load BBR's kernel module, run on this machine with stand-ins for the system's programs."""

import json
import os
import re
import sys
from pathlib import Path

import pytest
import yaml

from tests.deploy.playbook_runs import DEPLOY, start_playbook

pytestmark = pytest.mark.deep

MODPROBE = """
case $* in
    *--dry-run*) [ -e loaded ] || echo insmod /lib/modules/tcp_bbr.ko ;;
    *) touch loaded ;;
esac
"""


def prepare(folder: Path, programs: dict[str, str]) -> None:
    (folder / "bin").mkdir()
    for name, script in ({"systemd-detect-virt": "exit 1", "modprobe": MODPROBE} | programs).items():
        (folder / "bin" / name).write_text(f"#!/bin/sh\ncd {folder}\n{script}\n")
        (folder / "bin" / name).chmod(0o755)
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
    (folder / "hosts.yml").write_text(yaml.safe_dump({"all": {"hosts": {"n1": here}}}))
    play = {
        "hosts": "all",
        "gather_facts": False,
        "environment": {"PATH": f"{folder / 'bin'}:{os.environ['PATH']}"},
        "tasks": [{"import_tasks": str(DEPLOY / "roles/raftfs/tasks/bbr.yml")}],
    }
    (folder / "play.yml").write_text(yaml.safe_dump([play]))


def count_changes(folder: Path, *options: str) -> int:
    variables = json.dumps({"raftfs_modules_dir": str(folder / "modules-load.d")})
    process = start_playbook(folder, str(folder / "play.yml"), "-e", variables, *options)
    output, _ = process.communicate(timeout=300)
    assert process.returncode == 0, output
    return int(re.findall(r"changed=(\d+)", output)[-1])


def test_module_is_loaded_once_and_at_boot_but_not_in_check_mode(tmp_path: Path) -> None:
    prepare(tmp_path, {})
    assert count_changes(tmp_path, "--check") == 3
    assert not (tmp_path / "loaded").exists()
    assert not (tmp_path / "modules-load.d").exists()
    assert count_changes(tmp_path) == 3
    assert (tmp_path / "loaded").exists()
    assert "tcp_bbr" in (tmp_path / "modules-load.d/raftfs.conf").read_text().splitlines()
    assert count_changes(tmp_path) == 0


@pytest.mark.parametrize(
    "programs",
    [
        {"systemd-detect-virt": "exit 0"},
        {"modprobe": "exit 1"},
        {"modprobe": MODPROBE.replace("touch loaded", "exit 1")},
    ],
    ids=["container", "no module", "loading is disabled"],
)
def test_host_that_cannot_load_the_module_is_left_unchanged(tmp_path: Path, programs: dict[str, str]) -> None:
    prepare(tmp_path, programs)
    assert count_changes(tmp_path) == 0
    assert not (tmp_path / "modules-load.d").exists()
