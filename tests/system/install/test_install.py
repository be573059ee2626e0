"""Installs raftfs as the manual says: from a git URL into an empty environment."""

import sys
from pathlib import Path

import pytest

from raftfs.testing.ports import free_block
from tests.support.repository import ROOT
from tests.system.install.clean_environment import run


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
