"""The route for S3 keys that end with a slash, in a data format whose command drops a directory's mode, and later."""

from pathlib import Path

from raftfs import AsyncClient
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_new_leader_keeps_a_mode_that_it_has_not_applied_yet(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path) as cluster, AsyncClient(cluster.urls[0]) as fs:
        await fs.mkdir("/bucket/private", parents=True)
        cluster.log.slow.add("n2")
        await fs.set_metadata("/bucket/private", {"mode": "16832"})
        cluster.log.slow.remove("n2")
        cluster.log.set_leader("n2")
        key = {"path": "/bucket/private", "metadata": {"color": "red"}}
        status, entry = await ApiDriver(cluster.nodes["n2"].app)("POST", "directory-keys", key)
        assert (status, entry["metadata"]) == (200, {"mode": "16832", "color": "red"})
