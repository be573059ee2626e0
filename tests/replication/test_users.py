"""A standby gets the source's users with exactly their permissions, or not at all."""

from __future__ import annotations

from raftfs.client import AsyncClient
from tests.replication.standby_checker import catch_up, left_out
from tests.support.iam_policies import allow, policy

SECRET = "correct horse"
READ = policy(allow("GetObject", "team/*"))
WRITE = policy(allow("GetObject PutObject", "team/*"))


async def describe(site: AsyncClient) -> object:
    return await site.policy_list(), await site.user_list(), await site.service_account_list()


async def test_each_change_arrives_in_one_pass(clusters):
    source = await clusters.new("a", auth=True)
    target = await clusters.new("b", auth=True)

    async def assert_replicated() -> None:
        await catch_up((source, target), extras=["tokens"])
        assert await describe(target) == await describe(source)
        assert await left_out(target) == {}

    await source.policy_set("team", READ)
    await source.user_set("zoe", secret=SECRET, policies=["team", "writeonly"])
    await source.service_account_create("job", SECRET, parent="zoe", policy=WRITE, label="nightly")
    await assert_replicated()

    await source.policy_set("team", WRITE)
    await source.user_set("zoe", secret="another secret")
    await source.service_account_update("job", enabled=False, policy="")
    await assert_replicated()
    assert await target.token_s3_secret("zoe") == "another secret"

    await source.user_set("zoe", policies=[], enabled=False)
    await source.policy_delete("team")
    await assert_replicated()

    await source.user_delete("zoe")
    await assert_replicated()


async def test_names_that_mean_more_on_the_standby_grant_nothing(clusters):
    source = await clusters.new("a", auth=True)
    target = await clusters.new("b", auth=True)
    await source.policy_set("team", READ)
    await source.user_set("zoe", secret=SECRET, policies=["team"])
    await source.token_create("app", ["reader:/team"], s3=True)
    await source.service_account_create("job", SECRET, parent="app")
    await target.policy_set("team", WRITE)
    await target.token_create("app", ["admin:/"], s3=True)
    before = await describe(target)
    await catch_up((source, target), extras=["tokens"])
    assert await describe(target) == before
    assert await left_out(target) == {"access policy": 1, "credential": 3}
