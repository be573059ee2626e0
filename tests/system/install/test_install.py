"""Installs raftfs as the README says: from a git URL into an empty environment."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs.testing.ports import free_block
from tests.support.repository import ROOT

CLEAN_ENV = {
    name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "RAFTFS", "VIRTUAL_ENV"))
}
"""The environment without variables that could supply packages or settings from outside the interpreter."""


def run(*command: object, **environment: str) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        env=CLEAN_ENV | environment,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="installs from the repository, which is not here")
def test_package_built_from_git_runs_a_cluster(tmp_path: Path) -> None:
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    run(*pip, "wheel", "--no-deps", "--wheel-dir", tmp_path, f"git+file://{ROOT}")
    (package,) = tmp_path.glob("raftfs-*-py3-none-any.whl")
    home = tmp_path / "home"
    run(sys.executable, "-m", "venv", "--without-pip", home)
    # Use uv, because pip takes half a minute for this.
    run(sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", home / "bin" / "python", package)

    port = free_block()
    raftfs, cluster = home / "bin" / "raftfs", tmp_path / "cluster"
    run(raftfs, "dev", "up", "--detach", "--port", port, "--dir", cluster)
    try:
        url = f"http://127.0.0.1:{port}"
        run(raftfs, "put", package, "/package", RAFTFS_ENDPOINTS=url)
        run(raftfs, "get", "/package", tmp_path / "back", RAFTFS_ENDPOINTS=url)
        assert (tmp_path / "back").read_bytes() == package.read_bytes()
    finally:
        run(raftfs, "dev", "down", "--dir", cluster)
