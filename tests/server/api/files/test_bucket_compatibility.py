"""Bucket settings on a cluster with data format 5, and from the S3 gateways of earlier releases."""

from pathlib import Path

import pytest

from raftfs import AsyncClient, HistoryPolicy, PublicAccessBlock, errors
from raftfs.client.doctor import diagnose
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.server.state.commands import SwitchFormat
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver
from tests.system.security.token_requests import AUTH, ROOT

SECRET = 40 * "s"


async def test_format_5_gets_metadata_writes_and_doctor_names_its_buckets_after_the_switch(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, version=5) as cluster, AsyncClient(cluster.urls[0]) as fs:
        created = await fs.buckets.create("docs", versioning="Enabled", tags={"a": "b"})
        assert (created.versioning, created.tags, created.history_policy) == ("Enabled", {"a": "b"}, None)
        api = ApiDriver(cluster.nodes["n1"].app)
        for _ in range(2):  # a retry is replayed, although the metadata write would now differ
            assert (await api("PATCH", "buckets/docs", {"versioning": "Suspended"}, Idempotency_Key="k"))[0] == 200
        await fs.buckets.set("docs", tags=None, public_access_block=PublicAccessBlock())
        assert (await fs.stat("/docs")).metadata == {
            "s3:bucket": "created",
            "s3:versioning": "Suspended",
            "s3:versioned": f"0 {created.revision}",
            "s3:public-access-block": "off",
        }
        with pytest.raises(errors.UpgradeUnfinished):
            await fs.buckets.set("docs", public_access_block=PublicAccessBlock(ignore_public_acls=True))
        with pytest.raises(errors.UpgradeUnfinished):
            await fs.admin.history_policies.set("/docs", HistoryPolicy())
        with pytest.raises(errors.UpgradeUnfinished):
            async with fs.transaction() as tx:
                tx.configure_bucket("docs", tags={})
        assert (await fs.admin.history_policies.list(), (await fs.admin.history_policies.show("/docs")).policy) == (
            [],
            None,
        )
        await fs.buckets.create("bad")
        await fs.set_metadata("/bad", {"s3:cors": "{", "s3:versioning": "yes"})
        assert list((await fs.buckets.show("bad")).errors) == ["versioning", "cors"]

        async def findings() -> list[tuple[str, str]]:
            found = [one for one in (await diagnose(fs)).findings if "bucket" in one.what or "policy" in one.what]
            served = (await api("GET", "cluster/doctor"))[1]["findings"]
            assert {one.what for one in found} <= {one["what"] for one in served}
            return [(one.about, one.do.split("`")[1]) for one in found]

        await cluster.nodes["n1"].service.proposer.propose(SwitchFormat(5, 6))
        malformed = ("bucket", "raftfs bucket set bad")
        assert await findings() == [malformed, malformed, ("versioning", "raftfs history-policy set /docs --unlimited")]
        assert (await fs.buckets.set("bad", versioning="Enabled", cors=None)).errors == {}
        await fs.admin.history_policies.set("/docs", HistoryPolicy())
        await fs.write("/team/a b/f", b"1", parents=True)
        await fs.admin.history_policies.set("/team/a b", HistoryPolicy())
        await fs.remove("/team/a b", recursive=True)
        assert await findings() == [("history_policy", "raftfs history-policy delete '/team/a b'")]


async def test_doctor_expects_no_history_policy_on_a_standby(api: ApiDriver, url: str) -> None:
    async with AsyncClient(url) as fs:
        for name in ("own", "replicated"):
            await fs.buckets.create(name, versioning="Enabled")
            await fs.admin.history_policies.set(f"/{name}", None)
        marker = {"if_match": 0, "marker": {"source": "other", "paths": ["/replicated"]}}
        assert (await api("POST", "transactions", {"marker": marker}))[0] == 200
        found = [one.what for one in (await diagnose(fs)).findings if one.about == "versioning"]
    served = [
        one["what"] for one in (await api("GET", "cluster/doctor"))[1]["findings"] if one["about"] == "versioning"
    ]
    assert found == served
    assert [what.split()[2] for what in found] == ["own"]


async def change_settings_like_an_older_gateway(gateway: AsyncClient) -> None:
    revision = (await gateway.stat("/docs")).revision
    await gateway.set_metadata("/docs", {"s3:versioning": "Suspended", "s3:versioned": "1 1"}, if_match=revision)
    await gateway.set_metadata("/docs", {"s3:tags": '{"a": "new"}'})
    await gateway.set_metadata("/docs", {"s3:ownership": None})
    found = await gateway.buckets.show("docs")
    assert (found.versioning, found.tags, found.ownership) == ("Suspended", {"a": "new"}, None)
    with pytest.raises(errors.PreconditionFailed):
        await gateway.set_metadata("/docs", {"s3:versioning": "Enabled", "s3:versioned": "1 1 1"}, if_match=revision)
    for other_shape in ({"s3:versioning": "Enabled"}, {"s3:tags": None, "s3:cors": None}, {"s3:tags": "{"}):
        with pytest.raises(errors.InvalidRequest):
            await gateway.set_metadata("/docs", other_shape)


async def test_with_access_control_only_s3_keys_reconfigure_by_metadata(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster:
        (url,) = cluster.urls
        async with AsyncClient(url, token=ROOT) as root:
            await root.buckets.create("docs", versioning="Enabled", tags={"a": "old"}, ownership="ObjectWriter")
            await root.buckets.create("other", versioning="Enabled")
            await root.admin.tokens.create("key", ["writer:/docs"], token=SECRET, s3=True)
            plain = await root.admin.tokens.create("plain", ["writer:/docs"])
        for token in (ROOT, plain):
            async with AsyncClient(url, token=token) as client:
                with pytest.raises(errors.InvalidRequest, match="raftfs bucket set"):
                    await client.set_metadata("/docs", {"s3:tags": None})
        async with AsyncClient(url, token=s3_token(SECRET, "key")) as gateway:
            await change_settings_like_an_older_gateway(gateway)
            with pytest.raises(errors.Forbidden):
                await gateway.set_metadata("/other", {"s3:tags": None})
            assert [one.name for one in await gateway.buckets.list()] == ["docs"]
            assert [one.path for one in await gateway.admin.history_policies.list()] == ["/docs"]


@pytest.mark.parametrize("names_key", [True, False])
async def test_without_access_control_the_shape_of_the_write_decides(url: str, names_key: bool) -> None:
    async with AsyncClient(url) as fs:
        await fs.buckets.create("docs", versioning="Enabled", tags={"a": "old"}, ownership="ObjectWriter")
        await fs.admin.tokens.create("key", ["writer:/docs"], token=SECRET, s3=True)
        async with GatewayClient(url) as gateway:
            keyed = gateway.acting_as(Credentials(s3_key_digest=digest_of(s3_token(SECRET, "key")).hex()))
            await change_settings_like_an_older_gateway(keyed if names_key else fs)
        await fs.write("/file", b"")
        assert (await fs.set_metadata("/file", {"s3:tags": "{}"})).metadata == {"s3:tags": "{}"}
