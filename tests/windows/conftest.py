"""The tests in this directory run only on Windows."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing.processes import raftfs_command
from raftfs_cli import main

collect_ignore_glob = [] if sys.platform == "win32" else ["test_*.py"]

Run = Callable[..., subprocess.CompletedProcess[bytes]]


@pytest.fixture
def fs(raftfs_client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Client:
    """The client of an empty store. The working directory is empty, and is also the home directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("USERPROFILE", str(tmp_path))
    return raftfs_client


@pytest.fixture
def raftfs(fs: Client, capfdbinary: pytest.CaptureFixture[bytes]) -> Run:
    """Run a command line in this process, and check its exit code."""

    def run(*words: str, code: int = 0) -> subprocess.CompletedProcess[bytes]:
        done = subprocess.CompletedProcess(words, main.run(list(words)), *capfdbinary.readouterr())
        assert done.returncode == code, done.stderr
        return done

    return run


@pytest.fixture
def process(fs: Client) -> Run:
    """Like ``raftfs``, in a process of its own."""

    def run(*words: str, stdin: bytes = b"", code: int = 0) -> subprocess.CompletedProcess[bytes]:
        done = subprocess.run([*raftfs_command(), *words], input=stdin, capture_output=True, check=False)
        assert done.returncode == code, done.stderr
        return done

    return run


def create_files(*names: str) -> None:
    """Create local files, each of which contains its name."""
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(name.encode())


def local_files(top: str) -> list[str]:
    return sorted(path.relative_to(top).as_posix() for path in Path(top).rglob("*") if path.is_file())


def stored_files(fs: Client, top: str) -> list[str]:
    return [entry.path.removeprefix(f"{top}/") for entry in fs.list(top, recursive=True) if entry.type == "file"]
