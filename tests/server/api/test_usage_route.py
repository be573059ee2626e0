"""``GET /v1/cluster/usage`` with older data formats and with placement, and the advice that follows from it."""

import os
from collections import Counter
from pathlib import Path

from raftfs.client import AsyncClient
from raftfs.server.service.cluster.disk_advice import SharedFiles, advise
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def test_usage_tells_files_from_history(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls) as fs:
        await fs.write("/f", os.urandom(100_000))
        await fs.write("/f", os.urandom(1000))
        [member] = await fs.admin.cluster.usage()
    sizes = {use.kind: use.bytes for use in member.uses}
    assert (sizes["files"], sizes["history"], member.advice) == (1000, 100_000, [])


async def test_each_member_counts_only_the_replicas_that_it_stores(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster, AsyncClient(cluster.urls) as fs:
        await fs.admin.cluster.place(copies=2, witness="n3")
        await fs.write("/f", os.urandom(100_000), ack="all")
        members = await fs.admin.cluster.usage()
    assert [use.bytes for member in members for use in member.uses if use.kind == "files"] == [100_000, 100_000, 0]


def test_deleting_files_is_not_advised_if_locks_would_retain_them() -> None:
    sizes = Counter(files=1000, history=5)
    [locked] = advise(sizes, SharedFiles(locked_bytes=990, snapshot_bytes=0), collection_s=60)
    [unlocked] = advise(sizes, SharedFiles(locked_bytes=0, snapshot_bytes=0), collection_s=60)
    assert "delete files" not in locked
    assert "delete files" in unlocked
