"""Buckets and history policies over HTTP and through the client library."""

import json
from collections.abc import AsyncIterator

import pytest

from raftfs import AsyncClient, CorsRule, HistoryPolicy, NotificationRule, PublicAccessBlock, errors
from raftfs.common import buckets
from tests.server.api.calls import ApiDriver

RULE = CorsRule(origins=["https://*.example.com"], methods=["GET"])


def read_policy(bucket: str) -> str:
    resource = f"arn:aws:s3:::{bucket}/open/*"
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@pytest.fixture
async def fs(url: str) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(url) as client:
        yield client


async def test_settings_are_set_changed_and_removed_independently(fs: AsyncClient) -> None:
    created = await fs.buckets.create("docs", versioning="Enabled", tags={"team": "a"})
    assert (created.versioning, created.tags, created.history_policy) == ("Enabled", {"team": "a"}, HistoryPolicy())
    with pytest.raises(errors.AlreadyExists, match=r"^/docs already exists"):
        await fs.buckets.create("docs")

    hook = NotificationRule(id="1", arn="arn:raftfs:sqs::hook:webhook", events=["s3:ObjectCreated:*"])
    block = buckets.PublicAccessBlock(block_public_acls=True)
    await fs.buckets.set("docs", cors=[RULE], notifications=[hook], public_access_block=block, tags=None)
    found = await fs.buckets.show("/docs")
    assert (found.versioning, found.cors, found.notifications, found.tags) == ("Enabled", [RULE], [hook], None)
    assert found.public_access_block == PublicAccessBlock(block_public_acls=True)
    with pytest.raises(errors.PreconditionFailed):
        await fs.buckets.set("docs", cors=None, if_match=created.revision)
    with pytest.raises(errors.InvalidRequest, match="suspend it"):
        await fs.buckets.set("docs", versioning=None)

    async with fs.transaction() as tx:
        tx.configure_bucket("docs", cors=None, ownership="ObjectWriter")
    found = await fs.buckets.show("docs")
    assert (found.cors, found.ownership, found.notifications) == (None, "ObjectWriter", [hook])
    locked = await fs.buckets.create("vault", object_lock=True)
    assert (locked.versioning, locked.object_lock is not None) == ("Enabled", True)


async def test_invalid_names_and_settings_are_rejected(api: ApiDriver) -> None:
    for name in ("Docs", "ab", "a..b", "10.0.0.1", "a%2Fb"):
        assert (await api("PUT", f"buckets/{name}", {"tags": {}}))[0] == 400, name
    assert (await api("PUT", "buckets/docs", {"tags": {}}))[0] == 201
    for settings in (
        {"versioning": "on"},
        {"cors": [{"origins": ["*"], "methods": ["PATCH"]}]},
        {"cors": [{"origins": ["*.*"], "methods": ["GET"]}]},
        {"cors": [{"origins": [], "methods": ["GET"]}]},
        {"cors": [{"origins": ["*"], "methods": ["GET"], "header": ["*"]}]},
        {"tags": {"a<": "b"}},
        {"notifications": [{"id": "1", "arn": "hook", "events": ["s3:ObjectCreated:*"]}]},
        {"quota": 1},
    ):
        assert (await api("PATCH", "buckets/docs", settings))[0] == 400, settings
    assert (await api("PATCH", "buckets/missing", {"tags": {}}))[0] == 404


async def test_buckets_are_listed_page_by_page(api: ApiDriver, fs: AsyncClient) -> None:
    for name in ("ccc", "not a bucket", "aaa"):
        await fs.mkdir(f"/{name}")
    await fs.write("/file", b"")
    await fs.write("/ccc/a", b"123")
    _, first = await api("GET", "buckets?limit=1")
    _, rest = await api("GET", f"buckets?cursor={first['next']}")
    assert [one["name"] for one in first["buckets"] + rest["buckets"]] == ["aaa", "ccc"]
    assert [(one.name, one.quota.bytes) for one in await fs.buckets.list()] == [("aaa", 0), ("ccc", 3)]
    with pytest.raises(errors.NotFound):
        await fs.buckets.show("file")


async def test_deleting_a_bucket_protects_files_and_versions_and_ends_public_access(fs: AsyncClient) -> None:
    await fs.buckets.create("docs", versioning="Enabled")
    await fs.shares.create("/docs", public=True)
    await fs.buckets.set_policy("docs", read_policy("docs"))
    await fs.write("/docs/a", b"1")
    with pytest.raises(errors.DirectoryNotEmpty):
        await fs.buckets.delete("docs")
    await fs.remove("/docs/a")
    with pytest.raises(errors.DirectoryNotEmpty):
        await fs.buckets.delete("docs")
    await fs.admin.history_policies.set("/docs", None)  # S3 clients still see the version in the cluster's history
    with pytest.raises(errors.DirectoryNotEmpty):
        await fs.buckets.delete("docs")
    found = await fs.buckets.show("docs")
    assert (found.public, found.policy, found.is_public) == (True, read_policy("docs"), True)
    block = PublicAccessBlock(ignore_public_acls=True, restrict_public_buckets=True)
    assert not (await fs.buckets.set("docs", public_access_block=block)).is_public

    await fs.buckets.delete("docs", force=True)
    assert (await fs.buckets.list(), await fs.shares.list()) == ([], [])
    await fs.buckets.create("docs", versioning="Enabled")
    await fs.admin.history_policies.set("/docs", None)
    await fs.buckets.delete("docs")  # the versions of the earlier bucket do not count


async def test_the_policy_of_a_deleted_bucket_does_not_apply_to_its_successor(fs: AsyncClient) -> None:
    await fs.buckets.create("docs", versioning="Enabled")
    await fs.buckets.delete("docs")
    assert (await fs.admin.history_policies.show("/docs")).ended_ms is not None
    assert (await fs.buckets.create("docs")).history_policy is None
    assert (await fs.admin.history_policies.show("/docs")).policy is None


async def test_a_new_bucket_does_not_inherit_public_access(fs: AsyncClient) -> None:
    await fs.mkdir("/docs")
    await fs.shares.create("/docs", public=True)
    await fs.buckets.set_policy("docs", read_policy("docs"))
    with pytest.raises(errors.AlreadyExists):
        await fs.buckets.create("docs")
    assert len(await fs.shares.list()) == 2
    await fs.rmdir("/docs")
    assert not (await fs.buckets.create("docs")).is_public


async def test_history_policies_are_inherited_listed_and_counted(api: ApiDriver, fs: AsyncClient) -> None:
    await fs.mkdir("/team/logs", parents=True)
    assert (await fs.admin.history_policies.show("/team")).policy is None
    await fs.admin.history_policies.set("/team", HistoryPolicy())
    await fs.admin.history_policies.set("/team/logs", HistoryPolicy(versions=1))
    for data in (b"1", b"22", b"333"):
        await fs.write("/team/a", data)
        await fs.write("/team/logs/a", data)
    found = await fs.admin.history_policies.show("/team/a")
    assert (found.policy, found.set_on) == (HistoryPolicy(), "/team")
    quota = await fs.admin.quotas.set("/team", bytes_max=100)
    assert (quota.bytes, quota.kept_files, quota.kept_bytes, quota.counts_kept) == (6, 3, 5, True)

    await fs.remove("/team/logs", recursive=True)
    listed = [(one.path, one.exists, one.kept_files) for one in await fs.admin.history_policies.list()]
    assert listed == [("/team", True, 3), ("/team/logs", False, 1)]
    assert (await api("GET", "history-policies?limit=1"))[1]["next"] == "/team"
    assert (await fs.admin.history_policies.set("/team/logs", None)).set_on == "/team"
    with pytest.raises(errors.NotFound):
        await fs.admin.history_policies.show("/typo")
    with pytest.raises(errors.NotADirectory):
        await fs.admin.history_policies.set("/team/a", HistoryPolicy())


async def test_only_new_unversioned_buckets_have_expendable_history_by_default(fs: AsyncClient) -> None:
    await fs.buckets.create("default")
    await fs.buckets.create("declined", expendable_history=False)
    await fs.buckets.create("versioned", versioning="Enabled")
    await fs.buckets.create("locked", object_lock=True)
    await fs.mkdir("/directory")
    assert [one.name for one in await fs.buckets.list() if one.expendable_history] == ["default"]
