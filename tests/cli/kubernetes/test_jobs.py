"""The chart's Jobs, against real nodes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs import AsyncClient
from raftfs.common.net.tokens import make_token
from raftfs.errors import Conflict, RaftfsError
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs.testing import LocalCluster
from raftfs_cli.kubernetes import jobs
from tests.support.clusters import NO_ELECTIONS

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=3, backfill_period_s=0.2, **NO_ELECTIONS) as cluster:
        yield cluster


async def test_tokens_are_registered_only_after_the_cluster_is_recorded(cluster: LocalCluster, tmp_path: Path) -> None:
    statuses, seen = [403, 503, 200, 200], list[tuple[Any, list[str]]]()

    async def respond(request: web.BaseRequest) -> web.Response:
        seen.append((await request.json(), [token.name for token in await client.admin.tokens.list()]))
        return web.json_response({"message": "no permission"}, status=statuses.pop(0))

    (tmp_path / "token").write_text("token")
    async with (
        AsyncClient(cluster.url) as client,
        RawTestServer(respond) as server,
        Kubernetes(str(server.make_url("")), tmp_path / "token") as api,
    ):
        with pytest.raises(RaftfsError, match="no permission"):
            await jobs.prepare(client, api, "/marker", {"s3": (make_token(), ["admin:/"])}, print)
        for _ in range(2):  # the second token replaces the first
            await jobs.prepare(client, api, "/marker", {"s3": (make_token(), ["admin:/"])}, print)
        patch = {"data": {"identity": (await client.admin.cluster.status()).identity}}
    assert seen == [(patch, []), (patch, []), (patch, []), (patch, ["s3"])]


async def test_upgrade_check(cluster: LocalCluster) -> None:
    async def check(*pods: str, timeout_s: float = 60, members_only: bool = False) -> str:
        options = {"endpoints": [cluster.node_urls[pod] for pod in pods]}
        async with AsyncClient(cluster.url, deadline_s=timeout_s) as client:
            while "no quorum" in (reason := await jobs.check_upgrade(client, options, pods, members_only=members_only)):
                await client.revision(timeout=60)  # an election on a busy machine
            return reason

    leader = cluster.leader()
    second, last = (name for name in cluster.nodes if name != leader)
    with pytest.raises(Conflict, match=f"would delete the pods of the members {second}, {last}"):
        await check(leader, members_only=True)
    cluster.kill(last)
    assert "one at a time" in await check(leader, second, last)
    with pytest.raises(Conflict, match="could cost the quorum"):
        await check(leader, last, second, timeout_s=0.5)
    assert "keeps its pod" in await check(leader, last, second, members_only=True)
