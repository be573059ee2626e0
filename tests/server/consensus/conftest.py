"""Fixtures that create and close clusters of unmodified PySyncObj and of raftfs members."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjCluster, PySyncObjFactory, virtual_engine


@pytest.fixture
def plain() -> Iterator[PySyncObjFactory]:
    """``plain("abc", **configuration)`` creates a connected cluster of unmodified PySyncObj, one node per letter."""
    clusters: list[PySyncObjCluster] = []
    with virtual_engine() as clock:

        def make(names: str = "abc", **configuration: Any) -> PySyncObjCluster:
            clusters.append(PySyncObjCluster(names, clock, **configuration))
            return clusters[-1]

        yield make
        for cluster in clusters:
            cluster.close()


@pytest.fixture
def guarded(tmp_path: Path) -> Iterator[GuardedFactory]:
    """``guarded("abc", **options)`` creates a connected cluster of raftfs members, one node per letter."""
    clusters: list[GuardedCluster] = []
    with virtual_engine() as clock:

        def make(names: str = "abc", **options: Any) -> GuardedCluster:
            directory = tmp_path / f"cluster {len(clusters)}"
            directory.mkdir()
            clusters.append(GuardedCluster(names, clock, directory, **options))
            return clusters[-1]

        yield make
        for cluster in clusters:
            cluster.close()
