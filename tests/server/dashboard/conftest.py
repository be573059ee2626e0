"""Each module of dashboard tests shares one browser and one cluster with access control."""

from collections.abc import Iterator

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import start_browser
from tests.support.clusters import run_cluster


@pytest.fixture(scope="module")
def shared_browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with start_browser(tmp_path_factory.mktemp("browser")) as browser:
        yield browser


@pytest.fixture
def browser(shared_browser: Browser) -> Iterator[Browser]:
    """The module's browser. The test fails if a script failed or the content security policy was violated."""
    yield shared_browser
    assert shared_browser.console_errors() == []


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser, request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """One node, unless the module sets ``NODES``. Depends on the browser so that no cluster starts without one."""
    options = getattr(request.module, "NODE_OPTIONS", {})
    with run_cluster(nodes=getattr(request.module, "NODES", 1), auth=True, **options) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: LocalCluster) -> Iterator[Client]:
    with cluster.client() as client:
        yield client
