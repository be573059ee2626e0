"""Fixtures: a cluster with access control, and a shell whose S3 clients know only that cluster's gateway."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import Client, LocalCluster
from tests.support.host_resources import require_aws, skip_unsupported

CLIENTS_DIR = Path(sys.prefix) / "clients"
"""The directory into which scripts/clients.sh installs."""
LARGE = b"".join(b"%08d" % number for number in range(1_400_000))  # several parts of 5 or 8 MiB
FILES = {"a": b"a", "empty": b"", "odd näme/b c+d&e%20.txt": b"odd", "x/large": LARGE}
MODE, MTIME = 0o640, 1_600_000_000
_OFFLINE_ENVIRONMENT = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_DEFAULT_REGION": "us-east-1",
    "MC_UPDATE": "off",
    "LC_ALL": "C.UTF-8",
}


class Shell:
    """Runs commands in ``directory``, inheriting only PATH. ``$BUCKET`` is a bucket name unique to the test."""

    def __init__(self, cluster: LocalCluster, directory: Path, bucket: str) -> None:
        path = os.pathsep.join((str(Path(sys.executable).parent), str(CLIENTS_DIR / "mc" / "bin"), os.environ["PATH"]))
        self.directory, self.bucket = directory, bucket
        self.environment = {
            **_OFFLINE_ENVIRONMENT,
            **cluster.s3_environment,
            "HOME": str(directory),
            "PATH": path,
            "BUCKET": bucket,
            "JOBS": str(Path(__file__).with_name("jobs")),
            "NODE_PATH": str(CLIENTS_DIR / "javascript" / "node_modules"),
        }

    def __call__(self, command: str) -> str:
        program = command.split()[0]
        if program == "aws":
            require_aws()
        if shutil.which(program, path=self.environment["PATH"]) is None:
            skip_unsupported(f"{program} is not installed: see scripts/packages.sh and scripts/clients.sh")
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", command],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            stdin=subprocess.DEVNULL,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout


@pytest.fixture(scope="session")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, s3=True, auth=True) as cluster:
        yield cluster


@pytest.fixture
def fs(cluster: LocalCluster) -> Iterator[Client]:
    with cluster.client() as fs:
        yield fs


@pytest.fixture
def run(cluster: LocalCluster, tmp_path: Path, request: pytest.FixtureRequest) -> Shell:
    """Return a shell whose subdirectory ``source`` contains FILES, with MODE and MTIME."""
    for name, data in FILES.items():
        file = tmp_path / "source" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)
        file.chmod(MODE)
        os.utime(file, (MTIME, MTIME))
    return Shell(cluster, tmp_path, request.node.name.replace("_", "-"))
