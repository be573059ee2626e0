"""Clients that are generated from ``/openapi.json`` with default options do an application's everyday work."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs.client import Client
from raftfs.server.api.openapi import document
from raftfs.testing import LocalCluster
from tests.support.host_resources import skip_unsupported

HERE = Path(__file__).parent
BIN = Path(sys.prefix, "clients", "openapi-python-client", "bin")


def run(directory: Path, *command: str | Path) -> None:
    environment = {"PATH": f"{BIN}:{os.environ['PATH']}", "HOME": str(directory), "REDOCLY_TELEMETRY": "off"}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(autouse=True)
def downloaded_document(cluster: LocalCluster, tmp_path: Path) -> None:
    """A node builds the document on the first request. On a busy machine, a generator would not wait for that."""
    run(tmp_path, "curl", "-fsSO", "-H", "Raftfs-Timeout: 300", f"{cluster.url_of('n1')}/openapi.json")


def contents(client: Client, directory: str) -> dict[str, bytes]:
    return {entry.name: client.read(entry.path) for entry in client.list(directory)}


def test_python_client(cluster: LocalCluster, client: Client, token: str, tmp_path: Path) -> None:
    generator = BIN / "openapi-python-client"
    if not generator.exists():
        skip_unsupported("a generated Python client: scripts/clients.sh installs openapi-python-client")
    run(tmp_path, generator, "generate", "--path", "openapi.json", "--fail-on-warning")
    project = tmp_path / "raftfs-client"
    declared = [method for path in document()["paths"].values() for method in path]
    assert len(list(project.glob("raftfs_client/api/*/[a-z]*.py"))) == len(declared)
    run(project, BIN / "python", shutil.copy(HERE / "python_program.py", project), cluster.url, token)
    assert contents(client, "/python") == {"copy": b"swapped", "final": b"committed", "upload": b"abcd"}


def test_typescript_client(
    cluster: LocalCluster, client: Client, token: str, node_modules: Path, tmp_path: Path
) -> None:
    (tmp_path / "node_modules").symlink_to(node_modules)
    shutil.copy(HERE / "typescript_program.mts", tmp_path / "program.mts")
    run(tmp_path, node_modules / ".bin/openapi-typescript", "openapi.json", "-o", "raftfs.d.ts")
    run(tmp_path, node_modules / ".bin/tsc", "--strict", "--skipDefaultLibCheck", "--module", "nodenext", "program.mts")
    run(tmp_path, "node", "program.mjs", cluster.url, token)
    assert contents(client, "/typescript") == {"copy": b"swapped", "final": b"committed"}
