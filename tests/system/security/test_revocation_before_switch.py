"""In data format 10, links outlast their token, so a revocation that leaves some does not report success."""

from pathlib import Path

import pytest

from raftfs import AsyncClient, errors
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT


async def test_revocation_is_applied_and_names_the_links_that_stay(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path, nodes=1, version=10, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as root,
    ):
        await root.mkdir("/team")
        await root.admin.tokens.create("idle", ["writer:/team"])
        async with AsyncClient(cluster.urls, token=await root.admin.tokens.create("app", ["writer:/team"])) as app:
            await app.shares.create("/team")
        (link,) = await root.shares.list()

        with pytest.raises(errors.UpgradeUnfinished, match=f"was not replaced.*{link.name}"):
            await root.admin.tokens.create("app", ["reader:/team"], replace=True)
        with pytest.raises(errors.UpgradeUnfinished, match=f"1 share link.*{link.name}") as raised:
            await root.admin.tokens.revoke("app")
        assert raised.value.outcome == "applied"
        await root.admin.tokens.revoke("idle")
        assert await root.admin.tokens.list() == []
        await root.admin.tokens.revoke("app", shares=True)
        assert await root.shares.list() == []
