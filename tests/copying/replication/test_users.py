"""A standby gets the source's users with exactly their permissions, or not at all."""

from raftfs.client import AsyncClient
from tests.copying.replication.access_changes import READ, SECRET, WRITE
from tests.copying.replication.standby_checker import catch_up, left_out


async def describe(site: AsyncClient) -> object:
    return await site.admin.policies.list(), await site.admin.users.list(), await site.admin.service_accounts.list()


async def test_each_change_arrives_in_one_pass(clusters):
    source = await clusters.new("a", auth=True)
    target = await clusters.new("b", auth=True)

    async def assert_replicated() -> None:
        await catch_up((source, target), extras=["tokens"])
        assert await describe(target) == await describe(source)
        assert await left_out(target) == {}

    await source.admin.policies.set("team", READ)
    await source.admin.users.set("zoe", secret=SECRET, policies=["team", "writeonly"])
    await source.admin.service_accounts.create("job", SECRET, parent="zoe", policy=WRITE, label="nightly")
    await assert_replicated()

    await source.admin.policies.set("team", WRITE)
    await source.admin.users.set("zoe", secret="another secret")
    await source.admin.service_accounts.set("job", enabled=False, policy="")
    await assert_replicated()
    assert await target.admin.tokens.s3_secret("zoe") == "another secret"

    await source.admin.users.set("zoe", policies=[], enabled=False)
    await source.admin.policies.delete("team")
    await assert_replicated()

    await source.admin.users.delete("zoe")
    await assert_replicated()


async def test_names_that_mean_more_on_the_standby_grant_nothing(clusters):
    source = await clusters.new("a", auth=True)
    target = await clusters.new("b", auth=True)
    await source.admin.policies.set("team", READ)
    await source.admin.users.set("zoe", secret=SECRET, policies=["team"])
    await source.admin.tokens.create("app", ["reader:/team"], s3=True)
    await source.admin.service_accounts.create("job", SECRET, parent="app")
    await target.admin.policies.set("team", WRITE)
    await target.admin.tokens.create("app", ["admin:/"], s3=True)
    before = await describe(target)
    await catch_up((source, target), extras=["tokens"])
    assert await describe(target) == before
    assert await left_out(target) == {"access policy": 1, "credential": 3}
