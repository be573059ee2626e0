"""pytest fixtures for programs that use raftfs: a cluster of real processes, started when the first test needs it.

pytest loads this module wherever raftfs is installed, so it imports nothing else until a fixture is used.
"""

import sys
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:  # pytest reads all attributes of a plugin, which would resolve lazy imports
    from raftfs import Client, LocalCluster
    from raftfs.testing.cleaner import StoreCleaner
    from raftfs.testing.processes import Process

    _Fingerprint = tuple[list[Process | None], int | None]

_CLUSTER_FIXTURES = frozenset(("raftfs_cluster", "raftfs_client", "raftfs_store"))
_UPGRADE_S_MAX = 10.0
_POLL_S = 0.02

_fingerprints_when_empty: dict[LocalCluster, _Fingerprint | None] = {}


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any]:
    """Isolate a test from before its first fixture until after its last one, since those often delete files."""
    if _uses_cluster_fixtures(item):
        _enforce_isolation()
    yield
    if (isolation := sys.modules.get("raftfs.client.isolation")) is not None:
        isolation.ISOLATION.is_enforced = False


def _uses_cluster_fixtures(item: pytest.Item) -> bool:
    names = _CLUSTER_FIXTURES.intersection(getattr(item, "fixturenames", ()))
    try:
        return any(_is_own_fixture(item, name) for name in names)
    except AttributeError, KeyError, TypeError:  # pytest has changed; isolating a test is the safe choice
        return True


def _is_own_fixture(item: Any, name: str) -> bool:
    """Return False if a project has replaced the fixture with its own. Only pytest's private state tells that."""
    for definition in reversed(item._fixtureinfo.name2fixturedefs[name]):
        if definition.func.__module__ == __name__:
            return True
        if name not in definition.argnames:  # it does not extend the fixture that it overrides
            break
    return False


def _enforce_isolation(cluster: LocalCluster | None = None) -> None:
    from raftfs.client.isolation import ISOLATION

    ISOLATION.is_enforced = True
    if cluster is not None:
        ISOLATION.test_urls = frozenset((cluster.url, *cluster.node_urls.values()))


@pytest.fixture(scope="session")
def raftfs_cluster_options() -> dict[str, Any]:
    """The arguments for the ``LocalCluster`` of ``raftfs_cluster``. Override this fixture in your conftest.py; a
    cluster with fewer nodes starts faster."""
    return {"nodes": 3}


@pytest.fixture(scope="session")
def raftfs_cluster(
    raftfs_cluster_options: dict[str, Any], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[LocalCluster]:
    """A ``raftfs.LocalCluster`` that all tests of the session share. Each worker of pytest-xdist has its own.

    From its start until the end of the session, ``raftfs.connect()``, ``raftfs:///`` and the ``raftfs`` command use
    this cluster. Your own endpoints, credentials, saved connections and sessions are hidden. During a test that uses
    it, a client that has already read them raises ConfigError."""
    from raftfs import LocalCluster
    from raftfs.client import environment

    with pytest.MonkeyPatch.context() as patch:
        for name in (*environment.CLUSTER_VARIABLES, environment.LEASE_VARIABLE):
            patch.delenv(name, raising=False)
        patch.setenv(environment.CONFIG_DIR_VARIABLE, str(tmp_path_factory.mktemp("raftfs-config")))
        with LocalCluster(**raftfs_cluster_options) as cluster:
            for name, value in cluster.environment.items():
                patch.setenv(name, value)
            _enforce_isolation(cluster)
            if raftfs_cluster_options.get("dir") is None:  # otherwise it may have data already
                _record_as_empty(cluster, raftfs_cluster_options)
            yield cluster


@pytest.fixture
def raftfs_client(
    raftfs_cluster: LocalCluster, raftfs_cluster_options: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Client]:
    """A ``raftfs.Client`` for ``raftfs_cluster``. Each test starts with all servers running and a new, empty store: if
    anything has changed, the cluster is reset, which takes seconds. ``raftfs_store`` is much faster."""
    _point_environment_at(raftfs_cluster, monkeypatch)
    _reset_if_changed(raftfs_cluster, raftfs_cluster_options)
    with raftfs_cluster.client() as client:
        yield client


@pytest.fixture
def raftfs_store(
    raftfs_cluster: LocalCluster,
    raftfs_cluster_options: dict[str, Any],
    _raftfs_cleaner: StoreCleaner,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Client]:
    """A ``raftfs.Client`` for ``raftfs_cluster``. Each test starts with all servers running and an empty store. What
    earlier tests have left is deleted, so their files remain in the history and the trash, and revisions keep rising.
    The cluster is reset only if that is not enough."""
    _point_environment_at(raftfs_cluster, monkeypatch)
    if not _raftfs_cleaner.try_to_empty():
        _reset_if_changed(raftfs_cluster, raftfs_cluster_options)
        _raftfs_cleaner.record_as_empty()
    with raftfs_cluster.client() as client:
        yield client


@pytest.fixture(scope="session")
def _raftfs_cleaner(raftfs_cluster: LocalCluster) -> Iterator[StoreCleaner]:
    from raftfs.testing.cleaner import StoreCleaner

    with closing(StoreCleaner(raftfs_cluster)) as cleaner:
        yield cleaner


def _point_environment_at(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another fixture may have loaded the developer's settings since the cluster started."""
    from raftfs.client import environment

    for name in environment.CLUSTER_VARIABLES:
        if name != environment.CONFIG_DIR_VARIABLE:
            monkeypatch.delenv(name, raising=False)
    for name, value in cluster.environment.items():
        monkeypatch.setenv(name, value)
    _enforce_isolation(cluster)


def _reset_if_changed(cluster: LocalCluster, options: dict[str, Any]) -> None:
    when_empty = _fingerprints_when_empty.get(cluster)
    if when_empty is None or _read_fingerprint(cluster) != when_empty:
        cluster.reset()
        _record_as_empty(cluster, options)


def _record_as_empty(cluster: LocalCluster, options: dict[str, Any]) -> None:
    if options.get("auto_switch", True):
        _wait_for_newest_format(cluster)
    _fingerprints_when_empty[cluster] = _read_fingerprint(cluster)


def _wait_for_newest_format(cluster: LocalCluster) -> None:
    """A new cluster starts with the oldest data format, which lacks features that a test may use at once."""
    deadline_s = time.monotonic() + _UPGRADE_S_MAX
    with cluster.client() as client:
        while time.monotonic() < deadline_s:
            status = client.admin.cluster.status()
            if any(member.formats and member.formats.max == status.format for member in status.members):
                return
            time.sleep(_POLL_S)


def _read_fingerprint(cluster: LocalCluster) -> _Fingerprint | None:
    """Return the servers' processes and the position of the Raft log, which every write advances, or None if the
    cluster is unhealthy."""
    from raftfs.errors import RaftfsError

    processes = [cluster.process(name) for name in cluster.servers]
    if any(process is None or process.stopped for process in processes):
        return None
    try:
        with cluster.client(cluster.node_urls[cluster.nodes[0]], direct=False) as client:
            client.stat("/")  # a linearizable read, after which this node has applied all acknowledged writes
            return processes, client.admin.cluster.status().applied_index
    except RaftfsError:
        return None
