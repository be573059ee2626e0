"""The Python that runs raftfs on a host: how it is built, checked, unpacked and removed."""

import platform
import re
import runpy
import shutil
import subprocess
import tarfile
import tomllib
from pathlib import Path
from typing import Any

import pytest

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

DEPLOY = ROOT / "deploy"
FILTERS = runpy.run_path(str(DEPLOY / "filter_plugins/raftfs_python.py"))
VERSION = (ROOT / ".python-version").read_text().strip()
PINS = dict(re.findall(r"^([\w-]+)=(.+)$", (DEPLOY / "python/packages.txt").read_text(), re.MULTILINE))


def load(name: str) -> dict[str, Any]:
    return runpy.run_path(str(DEPLOY / name))


def write_archive(folder: Path, description: str = "3.15.1 x86_64") -> Path:
    files = folder / "files"
    (files / "bin").mkdir(parents=True)
    (files / "PLATFORM").write_text(f"{description}\n")
    (files / "bin/python3").write_text("the interpreter")
    subprocess.run(["tar", "-czf", folder / "python.tar.gz", "-C", files, "."], check=True)
    return folder / "python.tar.gz"


def test_every_deployment_uses_the_python_of_the_project() -> None:
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"] == f">={VERSION}"
    assert re.fullmatch(rf"{VERSION}\.\d+", PINS["python"])
    images = re.findall(r"^FROM \S+python:([\d.]+)", (DEPLOY / "containers/Containerfile").read_text(), re.MULTILINE)
    assert images == [VERSION, VERSION]
    assert f"PYTHON_MIN = ({VERSION.replace('.', ', ')})" in (DEPLOY / "action_plugins/raftfs_local.py").read_text()


def test_package_names_the_license_of_everything_that_is_shipped() -> None:
    named = re.findall(r"/python/licenses/([\w-]+)", (DEPLOY / "debian/copyright").read_text())
    assert {*named, "libsqlite"} == PINS.keys()  # SQLite has no license text


@pytest.mark.parametrize(
    ("version", "hidden_in", "required", "problem"),
    [
        ("3.15.0", "", "3.15", ""),
        ("3.11.2", "", "3.11", ""),  # a downgrade
        ("3.9.2", "", "3.15", "is Python 3.9.2, but raftfs_wheel needs 3.15"),
        ("", "", "3.15", "was not found"),
        ("3.15.0", "/root", "3.15", "needs files in /root"),
    ],
)
def test_own_python_is_checked(version: str, hidden_in: str, required: str, problem: str) -> None:
    seen = {"python": {"path": "/opt/python", "version": version, "hidden_in": hidden_in}}
    found = FILTERS["own_python_problems"](seen, "n1", required)
    assert [problem in text and "remove raftfs_python" in text for text in found] == ([True] if problem else [])


@pytest.mark.parametrize(
    ("description", "problem"),
    [
        ("3.15.1 x86_64", ""),
        ("3.15.1 aarch64", "is for aarch64, but n1 is x86_64"),
        ("3.14.7 x86_64", "has Python 3.14.7, but raftfs_wheel needs 3.15"),
        ("", "is not the Python of raftfs"),
    ],
)
def test_archive_is_checked(tmp_path: Path, description: str, problem: str) -> None:
    found = FILTERS["archive_problems"]({"architecture": "x86_64"}, "n1", "3.15", write_archive(tmp_path, description))
    assert [problem in text and "make wheels" in text for text in found] == ([True] if problem else [])


def test_empty_archive_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "python.tar.gz").touch()
    (problem,) = FILTERS["archive_problems"]({"architecture": "x86_64"}, "n1", "3.15", tmp_path / "python.tar.gz")
    assert "is not the Python of raftfs" in problem


@pytest.mark.cluster  # the stage that has Ansible
@pytest.mark.parametrize("found", ["nothing", "interrupted", "damaged", "intact"])
def test_interpreter_is_unpacked_unless_it_is_intact(tmp_path: Path, found: str) -> None:
    unpack = load("library/raftfs_release.py")["unpack_interpreter"]
    archive = write_archive(tmp_path)
    home = tmp_path / "python/0123456789ab"
    if found == "interrupted":
        (home.with_suffix(".new") / "remains").mkdir(parents=True)
    elif found != "nothing":
        unpack(archive, home)
        (home / "remains").touch()
    if found == "damaged":
        (home / "bin/python3").write_text("the int")
    unpack(archive, home)
    assert (home / "bin/python3").read_text() == "the interpreter"
    assert (home / "remains").exists() is (found == "intact")
    assert list(home.parent.iterdir()) == [home]


@pytest.mark.cluster
def test_truncated_archive_does_not_become_an_interpreter(tmp_path: Path) -> None:
    archive = write_archive(tmp_path)
    archive.write_bytes(archive.read_bytes()[:-20])
    home = tmp_path / "python/0123456789ab"
    with pytest.raises(subprocess.CalledProcessError):
        load("library/raftfs_release.py")["unpack_interpreter"](archive, home)
    assert not home.exists()


@pytest.mark.cluster
def test_only_unused_interpreters_of_the_playbooks_are_removed(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    root = tmp_path / "raftfs"
    root.symlink_to("disk")
    used = "a" * 12
    unused = "b" * 12
    for name in (used, f"{used}.new", unused, f"{unused}.new", f"{unused}.old", "own"):
        (root / "python" / name / "bin").mkdir(parents=True)
    for release, python in {"1": "/usr/bin/python3", "2": root / "python" / used / "bin/python3"}.items():
        (root / "releases" / release / "bin").mkdir(parents=True)
        (root / "releases" / release / "bin/python").symlink_to(python)
    (root / "current").symlink_to("releases/1")
    load("library/raftfs_release.py")["prune_interpreters"](root)
    assert {path.name for path in (root / "python").iterdir()} == {used, "own"}


@pytest.mark.deep
def test_second_build_is_identical_and_has_the_pinned_versions(tmp_path: Path) -> None:
    """Otherwise a colleague's ``make wheels`` would restart the cluster."""
    if shutil.which("micromamba") is None:
        skip_unsupported("the hosts' Python is built with micromamba, which is not here")
    paths = []
    for name, umask in (("first", 0o022), ("another", 0o077)):
        subprocess.run([ROOT / "scripts/wheels.sh", tmp_path / name], check=True, umask=umask)
        paths.append(FILTERS["shipped_python"](tmp_path / name / "python.tar.gz", "/opt/raftfs"))
    assert paths[0] == paths[1]

    home = tmp_path / "moved"
    with tarfile.open(tmp_path / "first/python.tar.gz") as archive:
        archive.extractall(home)
    assert (home / "PLATFORM").read_text().split() == [PINS["python"], platform.machine()]
    assert {path.name for path in (home / "licenses").iterdir()} | {"libsqlite"} == PINS.keys()
    program = "import sqlite3, ssl; print(sqlite3.sqlite_version, ssl.OPENSSL_VERSION.split()[1])"
    versions = subprocess.check_output([home / "bin/python3", "-c", program], text=True)
    assert versions.split() == [PINS["libsqlite"], PINS["openssl"]]
