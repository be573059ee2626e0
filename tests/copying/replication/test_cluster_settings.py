"""Replication of snapshots, tokens, quotas and settings, and the permissions that a replicator needs."""

import pytest

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.common.net.tokens import s3_token
from raftfs.copying.replication import follow, promote, read_status, switch_over
from raftfs.testing import LocalCluster
from tests.copying.replication.standby_checker import catch_up, read_tree, replicating


async def read_snapshots(site: AsyncClient) -> dict:
    found = [one for one in await site.snapshots.list() if one.name.islower() and "-" not in one.name]
    return {one.name: (await read_tree(site, revision=one.revision), one.expires_ms is None) for one in found}


async def test_replicated_snapshots_contain_the_same_files_as_on_the_source(sites):
    source, target = sites

    async def take(name: str, **options) -> int:
        await source.write(f"/{name}", b"")
        await source.write("/f", name.encode() * 10_000)
        await source.snapshots.create(name, **options)
        return (await source.write("/f", b"after " + name.encode())).revision

    await take("before")
    past = await take("first", expires_s=3600)
    await catch_up(sites)
    await take("away")
    await take("replaced")
    async with replicating(sites):
        await take("live")
    assert await read_snapshots(target) == await read_snapshots(source)
    await source.snapshots.create("past", revision=past)
    await source.snapshots.delete("away")
    await source.snapshots.delete("replaced")
    await take("replaced")
    await target.snapshots.create("own")
    async with replicating(sites):
        pass
    found = await read_snapshots(target)
    assert found.pop("own")
    assert found == await read_snapshots(source)
    assert sorted(found) == ["before", "first", "live", "past", "replaced"]


async def test_standby_has_its_own_schedule_and_locks(sites):
    source, target = sites
    await source.write("/f", b"x")
    await source.admin.cluster.set_settings({"snapshot_every_s": 86400})
    await source.snapshots.create("copy")
    await catch_up(sites, extras=[])
    (copy,) = await target.snapshots.list()
    await target.snapshots.create("copy", revision=copy.revision, expires_s=600, locked=True)
    await source.snapshots.delete("copy")
    await catch_up(sites, extras=["settings"])
    scheduled, kept = await target.snapshots.list()
    assert (scheduled.scheduled, kept.name) == (True, "copy")
    assert await target.read("/f", revision=scheduled.revision) == b"x"


async def test_quotas_and_settings_are_replicated_on_request_and_do_not_limit_the_replicator(sites):
    source, target = sites
    await source.write("/d/f", b"x", parents=True)
    await source.admin.quotas.set("/d", files_max=1)
    await source.admin.cluster.set_settings({"history_versions": 7})
    await source.admin.cluster.set_cors(["*"])
    await source.shares.create("/d", public=True, listing=False)
    await catch_up(sites, extras=[])
    assert (await target.admin.quotas.list(), (await target.admin.cluster.settings()).history_versions) == ([], 20)
    with pytest.raises(errors.InvalidRequest, match="leases cannot be replicated"):
        await catch_up(sites, extras=["leases"])
    await catch_up(sites, extras=["quotas", "settings"])
    assert (await target.admin.quotas.list(), await target.admin.cluster.settings()) == (
        await source.admin.quotas.list(),
        await source.admin.cluster.settings(),
    )
    assert (await target.admin.cluster.cors(), await target.shares.list()) == (["*"], [])
    await source.admin.quotas.set("/d")
    await source.write("/d/g", b"y")
    await catch_up(sites, extras=[])
    assert (await target.read("/d/g"), (await target.admin.quotas.show("/d")).files_max) == (b"y", 1)
    await catch_up(sites, extras=["quotas"])
    assert await target.admin.quotas.list() == []


@pytest.mark.cluster
async def test_tokens_are_replicated_and_only_an_administrator_can_change_the_marker(tmp_path):
    with (
        LocalCluster(1, tmp_path / "a", tls=True, auth=True) as one,
        LocalCluster(1, tmp_path / "b", tls=True, auth=True) as other,
    ):

        def connect(site: LocalCluster, token: str | None = None) -> AsyncClient:
            return AsyncClient(site.url, ca=site.ca, token=token or f"@{site.token}")

        async with connect(one) as source, connect(other) as target:
            tokens = {name: await source.admin.tokens.create(name, ["writer:/"]) for name in ("alice", "bob", "both")}
            secret = await source.admin.tokens.create("key", ["reader:/"], s3=True, expires_s=3600)
            await source.admin.tokens.create("chosen", ["reader:/"], s3=True, token="my secret")
            own = await target.admin.tokens.create("both", ["reader:/"])
            await catch_up((source, target), extras=["tokens"])
            assert await target.admin.tokens.s3_secret("key") == secret
            async with connect(other, s3_token("my secret", "chosen")) as chosen:
                assert (await chosen.auth.whoami()).name == "chosen"
            await source.admin.tokens.revoke("chosen")
            async with connect(other, tokens["alice"]) as alice, connect(other, own) as both:
                assert [(await one.auth.whoami()).name for one in (alice, both)] == ["alice", "both"]
                assert (await read_status(alice)).copied.tokens == []
                for rejected in (alice.write("/f", b""), alice.write("/f", bytes(2**21))):
                    with pytest.raises(errors.Forbidden, match="read-only, because this cluster is a standby"):
                        await rejected
                for rejected in (promote(alice), follow(source, alice)):
                    with pytest.raises(errors.Forbidden, match="admin:/"):
                        await rejected
                async with connect(other, tokens["bob"]) as bob:
                    await bob.shares.create("/")
                await alice.shares.create("/")
                await source.admin.tokens.revoke("bob", shares=True)
                await switch_over(source, target)
                await alice.write("/f", b"")
            assert [token.name for token in await target.admin.tokens.list()] == ["alice", "both", "key"]
            assert [share.maker for share in await target.shares.list()] == ["alice"]
            await target.admin.tokens.revoke("alice")
            await catch_up((target, source))
            assert [token.name for token in await source.admin.tokens.list()] == ["both", "key"]
