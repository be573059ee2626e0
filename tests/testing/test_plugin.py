"""The pytest plugin, as used by the test suite of a program that depends on raftfs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs import Client, LocalCluster
from tests.docs.conftest import code_blocks
from tests.support.repository import ROOT

SUITE = """
import fsspec
import pytest
import raftfs

@pytest.fixture(scope="session")
def raftfs_cluster_options():
    return {"nodes": 1}

def test_with_only_the_cluster(raftfs_cluster):
    options = raftfs.connect().options
    assert (options.endpoints, options.token) == ((raftfs_cluster.url,), None)
    with pytest.raises(raftfs.errors.ConfigError):
        raftfs.connect("prod")

def test_what_the_code_under_test_finds(raftfs_client):
    raftfs.connect().write("/d/f", b"x", parents=True)
    assert raftfs_client.read("/d/f") == b"x"
    with fsspec.open("raftfs:///d/f") as file:
        assert file.read() == b"x"
    raftfs_client.admin.tokens.create("left")

def test_that_breaks_everything(raftfs_cluster, raftfs_client):
    assert (list(raftfs_client.list("/")), list(raftfs_client.admin.tokens.list())) == ([], [])
    raftfs_client.write("/left", b"behind")
    raftfs_client.snapshots.create("left")
    raftfs_cluster.kill("n1")
    raftfs_cluster.pause("frontend")

def test_that_follows(raftfs_cluster, raftfs_client):
    assert list(raftfs_client.list("/")) == []
    assert list(raftfs_client.snapshots.list()) == []
    raftfs_client.buckets.create("needs-the-newest-format", object_lock=True)

processes = []

def test_store_after_the_other_fixture(raftfs_cluster, raftfs_store):
    assert list(raftfs_store.list("/")) == []
    raftfs.connect().write("/d/f", b"x", parents=True)
    processes.append(raftfs_cluster.pid("n1"))

def test_store_is_emptied_without_a_restart(raftfs_cluster, raftfs_store):
    assert fsspec.filesystem("raftfs").ls("/") == []
    assert processes == [raftfs_cluster.pid("n1")]
    raftfs_cluster.kill("n1")

def test_store_after_a_kill(raftfs_store):
    assert list(raftfs_store.list("/")) == []
"""

EARLY_CLIENTS = """
import asyncio
import copy
import os
import pickle
import subprocess
import sys

import fsspec
import pytest
import raftfs
from django.core.files.base import ContentFile
from raftfs.django import Storage

OWN_URL = "{url}"
with open(os.environ["RAFTFS_CONFIG_DIR"] + "/connections.toml", "w") as file:
    file.write(f'[connections.prod]\\nendpoints = ["{{OWN_URL}}"]')
del os.environ["RAFTFS_TOKEN"]
saved = [raftfs.connect(), raftfs.connect("prod")]
del os.environ["RAFTFS_CONNECTION"]
os.environ["RAFTFS_ENDPOINTS"] = OWN_URL
connected = raftfs.connect()
for _ in range(50):  # until it has a multiplexed connection to the leader
    connected.read("/real")
explicit = pickle.loads(pickle.dumps(raftfs.connect(OWN_URL)))
explicit_filesystem = fsspec.filesystem("raftfs", endpoints=OWN_URL)
asynchronous = raftfs.AsyncClient()
filesystems = [fsspec.filesystem("raftfs"), fsspec.url_to_fs("raftfs://prod/")[0]]
storage = Storage(allow_overwrite=True)

def rejected():
    return pytest.raises(raftfs.errors.ConfigError, match="pytest fixtures")

@pytest.fixture(scope="session")
def raftfs_cluster_options():
    return {{"nodes": 1}}

@pytest.fixture(scope="session")
def cleanup_before_the_cluster_starts():
    with rejected():
        connected.remove("/real")

def test_early_clients(cleanup_before_the_cluster_starts, raftfs_store):
    assert explicit.read("/real") == pickle.loads(pickle.dumps(explicit_filesystem)).cat("/real")
    for client in (*saved, connected):
        for one in (client, copy.deepcopy(client), pickle.loads(pickle.dumps(client))):
            with rejected():
                one.remove("/real")
            with rejected():
                one.read("/real")
    with rejected():
        asyncio.run(asynchronous.remove("/real"))
    for filesystem in filesystems:
        for one in (filesystem, pickle.loads(pickle.dumps(filesystem))):
            with rejected():
                one.rm_file("/real")
    with rejected():
        storage.save("real", ContentFile(b"test"))

def test_workers(raftfs_store):
    worker = [sys.executable, "-c", "import pickle, sys; pickle.load(sys.stdin.buffer).write('/real', b'test')"]
    assert b"pytest fixtures" in subprocess.run(worker, input=pickle.dumps(connected), capture_output=True).stderr
    subprocess.run(worker, input=pickle.dumps(raftfs.connect()), check=True)
    assert pickle.loads(pickle.dumps(raftfs.connect())).read("/real") == b"test"

def test_with_only_the_cluster(raftfs_cluster, monkeypatch):
    with rejected():
        connected.remove("/real")
    monkeypatch.setenv("RAFTFS_ENDPOINTS", OWN_URL)  # as by load_dotenv(override=True)
    with rejected():
        raftfs.connect().remove("/real")

def test_without_fixtures():
    assert connected.read("/real") == filesystems[0].cat("/real") == b"data"
"""

PRINT_IMPORTS = """
import sys
before = set(sys.modules)
import raftfs.pytest_plugin
print(sorted(name for name in set(sys.modules) - before if "pytest" not in name and not name.startswith("_")))
"""


def run_suite(tmp_path: Path, source: str) -> str:
    (tmp_path / "test_mine.py").write_text(source, encoding="utf-8")
    without = ["-p", "no:cacheprovider", "-p", "no:asyncio"]
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", *without, "test_mine.py"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "RAFTFS"))}
    (tmp_path / "connections.toml").write_text('[connections.prod]\nendpoints = ["http://127.0.0.1:1"]\n')
    environment |= {"RAFTFS_CONFIG_DIR": str(tmp_path), "RAFTFS_CONNECTION": "prod", "RAFTFS_TOKEN": "of-prod"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.cluster
def test_plugin_fixtures_work_in_an_external_suite(tmp_path: Path) -> None:
    assert "7 passed" in run_suite(tmp_path, SUITE)


@pytest.mark.cluster
def test_clients_created_before_the_fixtures_cannot_reach_the_developers_cluster(
    tmp_path: Path, raftfs_cluster: LocalCluster, raftfs_client: Client
) -> None:
    raftfs_client.write("/real", b"data")
    assert "4 passed" in run_suite(tmp_path, EARLY_CLIENTS.format(url=raftfs_cluster.url))
    assert raftfs_client.read("/real") == b"data"


@pytest.mark.deep
def test_examples_of_the_manual_pass(tmp_path: Path) -> None:
    blocks = code_blocks((ROOT / "docs/how-to/testing.md").read_text(encoding="utf-8"))
    assert "2 passed" in run_suite(tmp_path, "\n".join(block.text for block in blocks if block.language == "python"))


def test_unused_plugin_imports_almost_nothing() -> None:
    """Only the errors and the import hooks of raftfs are imported, and none of its dependencies."""
    script = f"import pytest\n{PRINT_IMPORTS}"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    hooks = ["raftfs.common", "raftfs.common.client_only"]
    assert done.stdout == f"{['raftfs', *hooks, 'raftfs.errors']}\n"
