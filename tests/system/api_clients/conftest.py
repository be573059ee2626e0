import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster
from tests.support.host_resources import skip_unsupported


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, auth=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: LocalCluster) -> Iterator[Client]:
    with cluster.client() as client:
        yield client


@pytest.fixture(scope="module")
def token(client: Client) -> str:
    return client.admin.tokens.create("application", ["writer:/"])


@pytest.fixture(scope="session")
def node_modules() -> Path:
    path = Path(sys.prefix, "clients", "api", "node_modules")
    if not path.exists():
        skip_unsupported("JavaScript clients of the HTTP API: scripts/clients.sh installs them with npm")
    return path
