"""``make bench`` uses the fastest Python, and the usual environment if the current Python is the fastest."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT

SCRIPT = ROOT / "scripts" / "quickest.py"


@pytest.mark.parametrize(("turn_ns", "folder"), [(0.1, ".venv-bench"), (1e9, ".venv")])
def test_another_python_is_used_only_if_it_is_faster(turn_ns: float, folder: str, tmp_path: Path) -> None:
    """``other`` is a fake Python that prints its speed, or the environment that it was asked to create."""
    (tmp_path / "scripts").mkdir()
    (tmp_path / "bench").mkdir()
    (tmp_path / "scripts" / SCRIPT.name).write_bytes(SCRIPT.read_bytes())
    (tmp_path / "scripts" / "environment.py").write_text(
        "import os, sys; print(sys.executable, os.environ['RAFTFS_VENV'])"
    )
    (tmp_path / "bench" / "loop.py").write_text("print(100)")
    other = tmp_path / "python3.12"
    other.write_text(f'#!/bin/sh\n[ "$1" = -c ] && echo {other} && echo {turn_ns} || echo "{other} $RAFTFS_VENV"\n')
    other.chmod(0o755)
    done = subprocess.run(
        [sys.executable, tmp_path / "scripts" / SCRIPT.name], env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        capture_output=True, text=True, timeout=60, check=True,
    )  # fmt: skip
    assert done.stdout == f"{folder}\n"
    creator = other if folder == ".venv-bench" else Path(sys.executable).resolve()
    assert done.stderr == f"{creator} {folder}\n"
