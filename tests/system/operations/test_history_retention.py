"""History retention on real disks: old versions are deleted from every node, unless a snapshot pins them."""

import asyncio
import os
import threading
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.copying.backup.pin import pinned_revision
from raftfs.errors import Pruned
from raftfs.limits import CHUNK_BYTES
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, verify_converged, wait_until

pytestmark = pytest.mark.cluster


def count_chunks(cluster: LocalCluster, node: str) -> int:
    folder: Path = cluster.data_dir(node) / "chunks"
    return sum(path.stat().st_size == CHUNK_BYTES for path in folder.rglob("*") if path.is_file())


class SlowBackup(threading.Thread):
    """Pins a revision like a long-running backup, until ``may_end`` is set."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self._url = url
        self.started, self.may_end = threading.Event(), threading.Event()
        self.revision = 0

    def run(self) -> None:
        asyncio.run(self._hold())

    async def _hold(self) -> None:
        async with AsyncClient(self._url) as client, pinned_revision(client) as self.revision:
            self.started.set()
            await asyncio.to_thread(self.may_end.wait)


def test_old_versions_are_deleted_from_every_disk_unless_they_are_pinned() -> None:
    with run_cluster(chunk_grace_s=2.0) as cluster, cluster.client() as fs:
        bodies = [os.urandom(CHUNK_BYTES) for _ in range(4)]
        for body in bodies[:3]:
            fs.write("/d/f", body, parents=True)
        backup = SlowBackup(cluster.url)
        backup.start()
        assert backup.started.wait(60)
        fs.write("/d/f", bodies[3])
        fs.remove("/d", recursive=True)
        fs.admin.cluster.set_settings({"history_age_s": 0})
        wait_until("two of four versions to go", lambda: {count_chunks(cluster, node) for node in cluster.nodes} == {1})
        assert fs.read("/d/f", revision=backup.revision) == bodies[2]
        cluster.kill(cluster.leader())  # the next leader continues the pruning
        backup.may_end.set()
        backup.join()
        for node in cluster.nodes:
            if cluster.pid(node) is None:
                cluster.start(node)
        wait_until("the last one to go", lambda: {count_chunks(cluster, node) for node in cluster.nodes} == {0})
        with pytest.raises(Pruned):
            fs.read("/d/f", revision=backup.revision)
        verify_converged(cluster)
