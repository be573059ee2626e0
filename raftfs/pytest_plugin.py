"""pytest fixtures for programs that use raftfs: a cluster of real processes, started when the first test needs it.

pytest loads this module wherever raftfs is installed, so it imports nothing else until a fixture is used.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from raftfs import Client, LocalCluster


@pytest.fixture(scope="session")
def raftfs_cluster_options() -> dict[str, Any]:
    """The arguments for the ``LocalCluster`` of ``raftfs_cluster``. Override this fixture in your conftest.py; a
    cluster with fewer nodes starts faster."""
    return {"nodes": 3}


@pytest.fixture(scope="session")
def raftfs_cluster(raftfs_cluster_options: dict[str, Any]) -> Iterator[LocalCluster]:
    """A ``raftfs.LocalCluster`` that all tests of the session share. Each worker of pytest-xdist has its own."""
    from raftfs import LocalCluster

    with LocalCluster(**raftfs_cluster_options) as cluster:
        yield cluster


@pytest.fixture
def raftfs_client(raftfs_cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A ``raftfs.Client`` for ``raftfs_cluster``. Each test starts with an empty store and all servers running. During
    the test, ``raftfs.connect()`` and ``raftfs:///`` use the same cluster."""
    raftfs_cluster.up()
    with raftfs_cluster.client() as client:
        for entry in client.list("/"):
            client.remove(entry.path, recursive=True)
        for name, value in raftfs_cluster.environment.items():
            monkeypatch.setenv(name, value)
        yield client
