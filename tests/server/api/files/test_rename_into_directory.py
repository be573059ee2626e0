"""The response to a rename to ``dir/``, for which the node looks up the entry after the commit."""

from functools import partial

from raftfs import AsyncClient
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver


async def test_retry_after_pruning_is_not_reported_as_rejected(cluster: InProcessCluster, api: ApiDriver) -> None:
    rename = partial(api, "POST", "rename", {"from": "/a", "to": "/day/"}, Idempotency_Key="move")
    async with AsyncClient(cluster.urls[0]) as fs:
        await fs.admin.cluster.set_settings({"history_age_s": 0})
        await fs.mkdir("/a")
        first = await rename()
        for data in (b"old", b"new"):
            await fs.write("/other", data)
        await cluster.nodes["n1"].service.retention.prune_history()
        assert await rename() == first
        await fs.rmdir("/day")
        _, problem = await rename()
        assert problem["outcome"] == "unknown"
