"""What the chart's Jobs do for a witness, against real nodes."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs import AsyncClient
from raftfs.errors import Conflict, DeadlineExceeded, Unavailable
from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError
from raftfs.testing import LocalCluster
from raftfs_cli.kubernetes import jobs
from raftfs_cli.kubernetes.witness_rollout import WitnessRollout
from tests.support.clusters import NO_ELECTIONS

pytestmark = pytest.mark.cluster


class ApiServer:
    """The objects of a release just after an upgrade whose data members have been restarted."""

    def __init__(self) -> None:
        self.members = {"observedGeneration": 2, "updatedReplicas": 2, "readyReplicas": 2}
        self.witness = {"observedGeneration": 2, "updateRevision": "new"}
        self.pod: dict[str, Any] = {"uid": "first", "labels": {"controller-revision-hash": "old"}}
        self.ready = "True"
        self.eviction_status = 201
        self.evicted: list[str] = []

    async def respond(self, request: web.BaseRequest) -> web.Response:
        if request.path.endswith("/pods/w-0/eviction"):
            self.evicted.append((await request.json())["deleteOptions"]["preconditions"]["uid"])
            return web.json_response({}, status=self.eviction_status)
        objects = {
            "marker": {},
            "m": {"metadata": {"generation": 2}, "spec": {"replicas": 2}, "status": self.members},
            "w": {"metadata": {"generation": 2}, "status": self.witness},
            "w-0": {"metadata": self.pod, "status": {"conditions": [{"type": "Ready", "status": self.ready}]}},
        }
        return web.json_response(objects[request.url.name])


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=3, backfill_period_s=0.2, **NO_ELECTIONS) as cluster:
        yield cluster


@pytest.fixture
def server() -> ApiServer:
    return ApiServer()


@pytest.fixture
async def api(server: ApiServer, tmp_path: Path) -> AsyncIterator[Kubernetes]:
    (tmp_path / "token").write_text("token")
    async with RawTestServer(server.respond) as http, Kubernetes(str(http.make_url("")), tmp_path / "token") as api:
        yield api


async def test_the_witness_is_named_once_and_upgrades_must_keep_it(cluster: LocalCluster, api: Kubernetes) -> None:
    leader = cluster.leader()
    second, witness = (name for name in cluster.nodes if name != leader)
    options = {"endpoints": [cluster.node_urls[leader]]}
    async with AsyncClient(cluster.node_urls[leader], deadline_s=60) as client:
        with pytest.raises(Conflict, match="cannot add a witness"):
            await jobs.check_upgrade(client, options, [leader, second], witness="w-0")
        await jobs.prepare(client, api, "/marker", {}, print, witness=witness)
        placement = await client.admin.cluster.placement()
        assert placement.witness is not None
        assert (placement.copies, placement.witness.id) == (2, witness)
        await jobs.check_upgrade(client, options, [leader, second], witness=witness)
        for members_only in False, True:
            with pytest.raises(Conflict, match=f"would delete the pod of the witness {witness}"):
                await jobs.check_upgrade(client, options, [leader, second, "new"], members_only=members_only)
        await client.admin.cluster.place(copies=0, witness="")
        await jobs.prepare(client, api, "/marker", {}, print, witness=witness)
        assert (await client.admin.cluster.placement()).witness is None


async def test_the_witness_restarts_last(cluster: LocalCluster, server: ApiServer, api: Kubernetes) -> None:
    async with AsyncClient(cluster.url, deadline_s=60) as client:
        rollout = WitnessRollout(client, api, "team", "m", "w")
        for field in server.members:
            server.members[field] = 1
            with pytest.raises(Unavailable):
                await rollout.advance()
            server.members[field] = 2
        assert server.evicted == []
        for status, error in (429, KubernetesError), (409, Unavailable), (201, Unavailable):
            server.eviction_status = status
            with pytest.raises(error):
                await rollout.advance()
        assert server.evicted == ["first"] * 3
        server.pod = {"uid": "second", "labels": {"controller-revision-hash": "new"}}
        server.ready = "False"
        with pytest.raises(Unavailable, match="not ready"):
            await rollout.advance()
        server.ready = "True"
        await rollout.advance()
        server.witness["observedGeneration"] = 1
        with pytest.raises(Unavailable, match="not processed"):
            await rollout.advance()
        assert "second" not in server.evicted


async def test_a_failure_that_kubernetes_has_not_noticed_holds_up_the_restart(
    cluster: LocalCluster, server: ApiServer, api: Kubernetes
) -> None:
    leader = cluster.leader()
    follower = next(name for name in cluster.nodes if name != leader)
    cluster.kill(follower)
    async with AsyncClient(cluster.node_urls[leader], deadline_s=0.5) as client:
        with pytest.raises(DeadlineExceeded):
            await WitnessRollout(client, api, "team", "m", "w").advance()
    assert server.evicted == []
    cluster.start(follower)
