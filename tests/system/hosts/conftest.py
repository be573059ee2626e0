"""Runs programs against one node, with TLS and a host name, so that they need all parts of the client."""

import subprocess
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_environment
from tests.support.clusters import SMALL_RESERVE_BYTES, WAIT_S_MAX

PROGRAMS = Path(__file__).with_name("programs")


@dataclass
class Launcher:
    directory: Path
    environment: dict[str, str]

    def run(self, *command: str | Path) -> str:
        """Return the output of a command, which must succeed without a warning."""
        done = subprocess.run(
            command, cwd=self.directory, env=self.environment, capture_output=True, text=True, timeout=WAIT_S_MAX
        )
        assert (done.returncode, done.stderr) == (0, ""), done.stderr
        return done.stdout

    def run_script(self, script: str) -> str:
        """Like ``run``. The script's variable ``PATH`` is an unused path in the store."""
        return self.run(sys.executable, "-c", f"PATH = {self.path!r}\n{textwrap.dedent(script)}")

    @property
    def path(self) -> str:
        return f"/{self.directory.name}"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, tls=True, reserve_bytes=SMALL_RESERVE_BYTES) as cluster:
        yield cluster


@pytest.fixture
def launcher(cluster: LocalCluster, tmp_path_factory: pytest.TempPathFactory) -> Launcher:
    directory = tmp_path_factory.mktemp("host")  # a short name, for the paths of sockets
    environment = raftfs_environment() | cluster.environment
    environment["RAFTFS_ENDPOINTS"] = cluster.node_urls["n1"].replace("127.0.0.1", "localhost")
    environment["HOME"] = str(directory)
    environment["PYTHONPATH"] = str(PROGRAMS)
    environment["PYTHONWARNINGS"] = "always::ResourceWarning,ignore:This process:DeprecationWarning"  # for a fork
    return Launcher(directory, environment)
