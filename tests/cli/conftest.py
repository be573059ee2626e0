"""A multi-process cluster for the command-line tests, and fixtures that run the command."""

import ctypes
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.main import run
from tests.support.clusters import NO_ELECTIONS


@dataclass(frozen=True)
class CliResult:
    """The exit code, standard output and standard error of a command line."""

    code: int
    out: str
    err: str


Raftfs = Callable[..., CliResult]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests that use this directory's ``cluster`` fixture, because they start real processes."""
    for item in items:
        if Path(__file__).parent in item.path.parents and "cluster" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.cluster)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """Scoped to the module, because the cluster's heartbeats would slow down later tests."""
    with LocalCluster(nodes=3, **NO_ELECTIONS) as cluster:
        yield cluster


@pytest.fixture
def home(cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty working directory, with RAFTFS_ENDPOINTS pointing to the cluster."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", cluster.url)
    return tmp_path


@pytest.fixture
def raftfs(home: Path, capfd: pytest.CaptureFixture[str]) -> Raftfs:
    """Run a command line in this process, which is fast and gives the same exit code and output as a subprocess."""

    def call(*words: str) -> CliResult:
        capfd.readouterr()
        code = run(list(words))
        out, err = capfd.readouterr()
        return CliResult(code, out, err)

    return call


@pytest.fixture
def process(home: Path) -> Callable[..., CliResult]:
    """Run a command line in a subprocess, with the given standard input."""

    def call(*words: str, stdin: str = "") -> CliResult:
        done = subprocess.run(
            [*raftfs_command(), *words],
            input=stdin,
            env=raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        return CliResult(done.returncode, done.stdout, done.stderr)

    return call


_PR_GET_CHILD_SUBREAPER = 37


@pytest.fixture(autouse=True)
def no_subreaper() -> Iterator[None]:
    """``lease run`` makes its process adopt orphans. In pytest's process, a later test would wait for a zombie."""
    yield
    if sys.platform == "win32":
        return
    is_subreaper = ctypes.c_int()
    ctypes.CDLL(None).prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(is_subreaper), 0, 0, 0)
    assert not is_subreaper.value, "run `lease run` with the fixture `process`"
