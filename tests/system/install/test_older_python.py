"""Each way to install raftfs tells a user of Debian 12's Python which version it needs."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT
from tests.system.install.clean_environment import CLEAN_ENV, run

OLDER_PYTHON = Path("/usr/bin/python3.11")
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not OLDER_PYTHON.exists() or not (ROOT / ".git").exists():
        skip_unsupported(f"installing on an older Python, which needs {OLDER_PYTHON} and the repository")
    folder = tmp_path_factory.mktemp("older")
    run(OLDER_PYTHON, "-m", "venv", "--without-pip", folder)
    return folder / "bin/python"


def fail(*command: object) -> str:
    done = subprocess.run([*map(str, command)], env=CLEAN_ENV, capture_output=True, text=True, check=False)
    assert done.returncode
    assert "Traceback" not in done.stderr
    return done.stderr


def test_make_run_names_the_required_python(python: Path, tmp_path: Path) -> None:
    error = fail("make", "-C", ROOT, "run", f"PYTHON={python}", f"RAFTFS_VENV={tmp_path / 'venv'}")
    assert "is Python 3.11; raftfs needs 3.15 or newer" in error
    assert not (tmp_path / "venv").exists()


@pytest.mark.parametrize("project", ["", "#subdirectory=deploy/client"])
def test_git_url_names_the_required_python(python: Path, project: str) -> None:
    error = fail(*PIP, "--python", python, "install", f"git+file://{ROOT}{project}")
    assert "requires a different Python: 3.11" in error
    assert "'>=3.15'" in error


def test_wheel_names_the_required_python(python: Path, tmp_path: Path) -> None:
    run(*PIP, "wheel", "--no-deps", "--wheel-dir", tmp_path, ROOT)
    (wheel,) = tmp_path.glob("raftfs-*.whl")
    assert "requires a different Python: 3.11" in fail(*PIP, "--python", python, "install", wheel)
