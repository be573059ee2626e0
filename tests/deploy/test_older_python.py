"""The playbooks' modules and plugins run on Debian 12's Python 3.11, although raftfs itself does not."""

import json
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any

import pytest

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

DEPLOY = ROOT / "deploy"
PYTHON = Path("/usr/bin/python3.11")
LOAD = "import runpy, sys; [runpy.run_path(path) for path in sys.argv[1:]]"


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of programs of an environment with Python 3.11, and the newest Ansible for it."""
    if not PYTHON.exists():
        skip_unsupported(f"Ansible on the hosts' Python; {PYTHON} is not here")
    folder = tmp_path_factory.mktemp("ansible")
    subprocess.run([PYTHON, "-m", "venv", "--without-pip", folder], check=True)
    pip = [sys.executable, "-m", "pip", "-qq", "--disable-pip-version-check", "--python", folder / "bin/python"]
    subprocess.run([*pip, "install", "--no-compile", "ansible-core"], check=True)
    return folder / "bin"


@pytest.fixture
def wheel(tmp_path: Path) -> Path:
    """Only the metadata of a wheel. The checks do not need its code."""
    path = tmp_path / "raftfs-1.0-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as files:
        files.writestr("raftfs-1.0.dist-info/METADATA", "Name: raftfs\nRequires-Python: >=3.15\n")
    return path


def play(programs: Path, wheel: Path, tasks_from: str, hosts: dict[str, dict[str, Any]]) -> dict[str, str]:
    """Run tasks of the role on hosts that are all this machine, and return the message of each one that has failed."""
    folder = wheel.parent
    variables = {
        "ansible_connection": "local",
        "ansible_python_interpreter": str(PYTHON),
        "raftfs_address": "127.0.0.1",
        "raftfs_cluster_id": "files",
        "raftfs_wheel": str(wheel),
        "raftfs_root": str(folder / "root"),
        "raftfs_data_dir": str(folder / "data"),
    }
    groups = {"raftfs_nodes": {"hosts": {"member": None} if "member" in hosts else {}}}
    (folder / "hosts.json").write_text(json.dumps({"all": {"vars": variables, "hosts": hosts, "children": groups}}))
    tasks = [{"import_role": {"name": "raftfs", "tasks_from": tasks_from}}]
    (folder / "play.yml").write_text(json.dumps([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    settings = {
        "ANSIBLE_HOME": str(folder / "ansible"),
        "ANSIBLE_ROLES_PATH": str(DEPLOY / "roles"),
        "ANSIBLE_PIPELINING": "1",
        "LC_ALL": "C.UTF-8",
        "PATH": os.defpath,
    }
    command = [programs / "ansible-playbook", "--inventory", "hosts.json", "play.yml"]
    done = subprocess.run(
        command, cwd=folder, env=settings, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert "PLAY RECAP" in done.stdout, done.stdout + done.stderr
    return dict(re.findall(r"^fatal: \[([\w-]+)\]: (.*)", done.stdout, re.MULTILINE))


def test_every_module_and_plugin_loads(programs: Path) -> None:
    files = [*DEPLOY.glob("library/*.py"), *DEPLOY.glob("*_plugins/*.py")]
    assert {path.parent.name for path in files} == {"library", "action_plugins", "filter_plugins", "lookup_plugins"}
    done = subprocess.run(
        [programs / "python", "-c", LOAD, *files], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


def test_preflight_rejects_an_unsuitable_python(programs: Path, wheel: Path) -> None:
    hidden = Path("/tmp", f"raftfs-test-python-{os.getpid()}")  # tmp_path may be elsewhere
    hidden.symlink_to(Path(sys.executable).resolve())
    pythons = {"old": PYTHON, "missing": wheel.parent / "python3", "hidden": hidden}
    try:
        hosts = {name: {"raftfs_python": str(path)} for name, path in pythons.items()}
        failures = play(programs, wheel, "machine", hosts)
    finally:
        hidden.unlink()
    assert re.search(r"is Python 3\.11\.\d+, but raftfs_wheel needs 3\.15 or later", failures["old"])
    assert "python3 was not found on missing" in failures["missing"]
    assert "which the services' sandbox hides" in failures["hidden"]


def test_missing_archive_is_rejected_unless_the_host_has_its_own_python(programs: Path, wheel: Path) -> None:
    hosts = {"member": {"raftfs_address": "192.0.2.1"}, "own": {"raftfs_python": "/opt/python3"}}
    failures = play(programs, wheel, "inventory", hosts)
    assert failures.keys() == {"member"}
    assert "python.tar.gz is missing. Run `make wheels`" in failures["member"]


def test_controller_runs_raftfs_with_the_python_of_its_command(programs: Path, wheel: Path) -> None:
    question = {"raftfs_asked_words": ["--version"], "raftfs_wheel": str(ROOT)}
    command = Path(sys.executable).with_name("raftfs")
    hosts = {"with": question | {"raftfs_tls_command": str(command)}, "without": question}
    failures = play(programs, wheel, "check", hosts)
    assert failures.keys() == {"without"}
    assert "The controller needs the raftfs command on Python 3.15 or later" in failures["without"]
