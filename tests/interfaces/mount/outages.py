"""Makes a mount's cluster unavailable for a while."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftfs import LocalCluster


@contextmanager
def pause_nodes(cluster: LocalCluster, *names: str) -> Iterator[None]:
    for name in names:
        cluster.pause(name)
    try:
        yield
    finally:
        for name in names:
            cluster.resume(name)
