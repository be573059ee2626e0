"""The chart's Jobs, against real nodes."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs import AsyncClient
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.errors import ConfigError, Conflict, RaftfsError
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs.models import FormatRange
from raftfs.testing import LocalCluster
from raftfs_cli.kubernetes import jobs
from raftfs_cli.provisioning.credentials import list_tokens_with_hashes
from tests.support.clusters import NO_ELECTIONS

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=3, backfill_period_s=0.2, **NO_ELECTIONS) as cluster:
        yield cluster


class Release:
    """The setup Job, and an API server with its ConfigMap."""

    def __init__(self, client: AsyncClient, folder: Path) -> None:
        self.client = client
        self.tokens = {"kubernetes-s3": make_token(), "kubernetes-admin": make_token()}
        self.record: dict[str, str] = {}
        self.statuses: list[int] = []  # of the next responses
        self._account = folder / "token"
        self._account.write_text("token")

    async def prepare(self, grant: str = "admin:/") -> None:
        tokens = {name: (token, [grant]) for name, token in self.tokens.items()}
        async with RawTestServer(self._respond) as server, Kubernetes(str(server.make_url("")), self._account) as api:
            await jobs.prepare(self.client, api, "/marker", tokens, print)

    async def accepted(self) -> set[str]:
        digests = {bytes.fromhex(token.sha256) for token in await list_tokens_with_hashes(self.client)}
        return {name for name, token in self.tokens.items() if digest_of(token) in digests}

    async def _respond(self, request: web.BaseRequest) -> web.Response:
        status = self.statuses.pop(0) if self.statuses else 200
        if status != 200:
            return web.json_response({"message": "no permission"}, status=status)
        self.record |= (await request.json())["data"]
        return web.json_response({"data": self.record} if self.record else {})


@pytest.fixture
async def release(cluster: LocalCluster, tmp_path: Path) -> AsyncIterator[Release]:
    async with AsyncClient(cluster.url) as client:
        yield Release(client, tmp_path)
        for token in await client.admin.tokens.list():
            await client.admin.tokens.revoke(token.name)


async def test_tokens_are_registered_only_after_the_cluster_is_recorded(release: Release) -> None:
    release.statuses = [200, 403, 503]
    with pytest.raises(RaftfsError, match="no permission"):
        await release.prepare()
    assert await release.accepted() == set()
    await release.prepare()
    assert await release.accepted() == set(release.tokens)
    assert release.record["identity"] == (await release.client.admin.cluster.status()).identity


@pytest.mark.parametrize("requests", [2, 3, 4])
async def test_interrupted_job_is_not_mistaken_for_a_revocation(release: Release, requests: int) -> None:
    release.statuses = [200] * requests + [403]
    with pytest.raises(RaftfsError, match="no permission"):
        await release.prepare()
    await release.prepare()
    assert await release.accepted() == set(release.tokens)


@pytest.mark.parametrize("kept", [None, ["identity"], []], ids=["recorded", "older chart", "emptied"])
async def test_revoked_token_needs_a_new_secret(release: Release, kept: list[str] | None) -> None:
    await release.prepare()
    if kept is not None:
        release.record = {key: release.record[key] for key in kept}
    await release.client.admin.tokens.revoke("kubernetes-s3")
    release.tokens["kubernetes-admin"] = make_token()
    stolen = release.tokens["kubernetes-s3"]
    for _ in range(2):  # the second time, a stale copy of the Secret follows the rotation
        release.tokens["kubernetes-s3"] = stolen
        with pytest.raises(ConfigError, match=r"Delete s3\.token from"):
            await release.prepare()
        assert await release.accepted() == {"kubernetes-admin"}
        release.tokens["kubernetes-s3"] = make_token()
        await release.prepare()
        assert await release.accepted() == set(release.tokens)


async def test_ordinary_upgrades_change_permissions_and_add_tokens(release: Release) -> None:
    await release.prepare()
    release.record = {"identity": release.record["identity"]}
    await release.prepare()
    release.tokens["kubernetes-csi"] = make_token()
    await release.prepare("admin:/volumes")
    assert [token.grants[0].prefix for token in await release.client.admin.tokens.list()] == ["/volumes"] * 3


async def test_upgrade_check_rejects_a_format_that_this_release_does_not_serve(cluster: LocalCluster) -> None:
    async with AsyncClient(cluster.url) as client:
        real = await client.admin.cluster.status()

    def check(active: int, supported: int) -> None:
        formats = FormatRange(min=1, max=supported)
        members = [member.model_copy(update={"formats": formats}) for member in real.members]
        jobs.require_served_format(real.model_copy(update={"format": active, "members": members}))

    old = SERVED_FORMAT_MIN - 1
    with pytest.raises(Conflict, match=r"upgrade one release at a time.* delete the StatefulSets"):
        check(active=old, supported=old)
    if SERVED_FORMAT_MIN < FORMAT_VERSION:
        with pytest.raises(Conflict, match=r"have postponed the switch.* delete the StatefulSets"):
            check(active=old, supported=SERVED_FORMAT_MIN)
    check(active=SERVED_FORMAT_MIN, supported=SERVED_FORMAT_MIN)
    check(active=old, supported=FORMAT_VERSION)  # the release stays the same, and the upgrade may allow the switch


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
