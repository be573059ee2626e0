"""Configuration is exported from one cluster and written into another, which then grants the same access."""

import logging

import aiohttp
import pytest

from raftfs import AsyncClient, LifecycleRule, errors, limits
from raftfs.common.buckets import PublicAccessBlock
from raftfs.common.net.tokens import digest_of, make_token, s3_token
from raftfs.copying.portable.configuration import (
    PLAIN_SECTIONS,
    SECRET_SECTIONS,
    SECTIONS,
    compare,
    decode_configuration,
    encode_configuration,
    select_sections,
)
from raftfs.copying.portable.configuration_reader import ConfigurationPoller, read_configuration
from raftfs.copying.portable.configuration_writer import (
    apply_changes,
    prepare_for_data,
    write_configuration,
    write_snapshot,
)
from raftfs.copying.portable.omissions import Omissions
from raftfs.models import Grant
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.configuration import (
    BindingRecord,
    BucketRecord,
    Configuration,
    LinkRecord,
    PersonalKeyRecord,
    PersonRecord,
    PublicShareRecord,
    RulesRecord,
    TokenRecord,
)
from raftfs.server.api.cluster.configuration import CONFIGURATION_PAGE_RECORDS_MAX
from tests.copying.portable.conftest import Clusters

POLICY = (
    '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",'
    ' "Resource": "arn:aws:s3:::site/www/*"}]}'
)
RULE = LifecycleRule(id="old", prefix="logs/", expire_s=86_400)
FILES = ("/site/www/index", "/site/private", "/team/plan", "/open/file")


async def write_files(client: AsyncClient) -> None:
    for path in FILES:
        await client.write(path, b"data", parents=True)


async def anonymous_status(client: AsyncClient, target: str) -> int:
    async with aiohttp.ClientSession() as session, session.get(client.options.endpoints[0] + target) as response:
        return response.status


async def export(client: AsyncClient) -> Configuration:
    omissions = Omissions()
    found = decode_configuration(encode_configuration(await read_configuration(client, omissions)), omissions)
    assert not omissions
    return found


def split_secrets(whole: Configuration) -> tuple[Configuration, Configuration]:
    return select_sections(whole, PLAIN_SECTIONS), select_sections(whole, SECRET_SECTIONS)


async def copy(wanted: Configuration, target: AsyncClient, *, replace: bool = True) -> list[str]:
    omissions = Omissions()
    await write_configuration(target, wanted, omissions, replace=replace)
    return omissions.lines()


async def mirror(source: AsyncClient, target: AsyncClient) -> list[str]:
    omissions = Omissions()
    changes = compare(await read_configuration(source, Omissions()), await read_configuration(target, Omissions()))
    await apply_changes(target, changes, omissions)
    return omissions.lines()


async def test_copy_has_the_same_configuration_and_grants_the_same_access(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await write_files(source)
    lead_token = await source.admin.tokens.create("lead", ["admin:/team"], expires_s=3600)
    lead = await clusters.connect(source, lead_token)
    app_token = await lead.admin.tokens.create("app", ["reader:/team"], requests_per_s=500)
    secret = await source.admin.tokens.create("key", ["writer:/site"], s3=True)
    await source.admin.tokens.allow_certificate("host", ["reader:/"])
    await source.admin.bindings.create("staff", "sso", "groups", "staff", ["writer:/team"])
    link = "/s/" + (await lead.shares.create("/team/plan")).partition("/s/")[2]
    await source.shares.create("/open", public=True, listing=False)
    await source.buckets.set_policy("site", POLICY)
    await source.buckets.set("site", versioning="Enabled", tags={"team": "web"})
    await source.admin.history_policies.set("/site", HistoryPolicy(versions=3))
    await source.admin.retention.enable("/team", "governance", days=7)
    await lead.mkdir("/team/docs")
    await lead.admin.quotas.set("/team/docs", files_max=5)
    await lead.admin.lifecycle.set("/team", [RULE])
    await source.admin.cluster.set_cors(["https://example.org"])
    await source.admin.cluster.set_settings({"history_versions": 7, "retention_days_max": 1})
    await source.snapshots.create("monday", expires_s=3600, locked=True)
    wanted = await export(source)

    omissions = Omissions()
    await prepare_for_data(target, wanted, omissions, replace=True)
    assert (await target.admin.retention.show("/team")).mode is None, "the default would lock the copied versions"
    assert (await target.admin.history_policies.show("/site")).policy == HistoryPolicy(versions=3)
    await write_files(target)
    await target.mkdir("/team/docs")
    assert await write_snapshot(target, wanted.snapshots[0], await target.revision(), omissions)
    await write_configuration(target, wanted, omissions, replace=True)
    assert not omissions
    await target.admin.lifecycle.resume("/team")
    local = {"counters": True, "snapshots": {0: {"revision"}}, "tokens": {"__all__": {"last_used_ms"}}}
    assert (await export(target)).model_dump(exclude=local) == wanted.model_dump(exclude=local)
    assert wanted.rules[0].authors["old"].name == "lead"
    assert await write_configuration(target, wanted, omissions, replace=True) == []

    app = await clusters.connect(target, app_token)
    assert await app.read("/team/plan") == b"data"
    with pytest.raises(errors.Forbidden):
        await app.read("/site/private")
    assert await target.admin.tokens.s3_secret("key") == secret
    assert (await (await clusters.connect(target, s3_token(secret))).auth.whoami()).name == "key"
    statuses = {link: 200, "/v1/files/site/www/index": 200, "/v1/files/open/file": 200}
    statuses |= {"/v1/files/site/private": 401, "/v1/dirs/open": 401}
    assert {one: await anonymous_status(target, one) for one in statuses} == statuses
    with pytest.raises(errors.ObjectLocked):
        await target.snapshots.delete("monday")
    await target.admin.tokens.revoke("lead", shares=True)
    assert await anonymous_status(target, link) == 404


async def test_reader_gets_no_secrets_and_only_their_export_is_audited(
    clusters: Clusters, caplog: pytest.LogCaptureFixture
) -> None:
    source = await clusters.start("a")
    await write_files(source)
    await source.buckets.set_policy("site", POLICY)
    await source.shares.create("/team")
    secret = await source.admin.tokens.create("key", ["writer:/site"], s3=True)
    reader = await clusters.connect(source, await source.admin.tokens.create("backup", ["reader:/"]))
    caplog.set_level(logging.INFO, "raftfs.audit")
    caplog.clear()

    omissions = Omissions()
    found = await read_configuration(reader, omissions)
    assert (found.tokens, found.links, found.bindings) == (None, None, None)
    assert [one.policy for one in found.public_shares] == [POLICY]
    assert omissions.lines() == [
        "2 credentials: exporting this requires the permission admin:/",
        "1 share link: exporting this requires the permission admin:/",
    ]
    omissions = Omissions()
    await read_configuration(source, omissions, PLAIN_SECTIONS, unrequested_reason="there is no key")
    assert omissions.lines() == ["2 credentials: there is no key", "1 share link: there is no key"]
    assert [one for one in caplog.records if one.name == "raftfs.audit"] == []

    plain, secrets = split_secrets(await export(source))
    (audited,) = [one.audit for one in caplog.records if one.name == "raftfs.audit"]
    assert (audited["route"], audited["subject"]) == ("configuration", "tokens,links")
    assert secret.encode() in encode_configuration(secrets)
    assert secret.encode() not in encode_configuration(plain)
    assert secret not in repr(secrets)


async def test_import_cannot_outlast_a_personal_key_or_exceed_its_bindings(clusters: Clusters) -> None:
    target = await clusters.start("b")
    await target.admin.bindings.create("staff", "sso", "groups", "staff", ["admin:/"])
    token = make_token()
    key = TokenRecord(
        name="laptop",
        grants=[Grant(role="admin", prefix="/")],
        sha256=digest_of(token).hex(),
        expires_ms=2**42,
        personal_key=PersonalKeyRecord(person=PersonRecord(provider="sso", subject="1"), bindings=["staff"]),
    )
    unjustified = key.model_copy(update={"personal_key": key.personal_key.model_copy(update={"bindings": ["other"]})})
    (reported,) = await copy(Configuration(tokens=[unjustified]), target)
    assert "lacks the bindings" in reported
    assert await copy(Configuration(tokens=[key]), target) == []

    person = await clusters.connect(target, token)
    binding = BindingRecord(name="own", provider="sso", claim="sub", value="1", grants=key.grants)
    forever = TokenRecord(name="forever", grants=key.grants, sha256="0" * 64)
    link = LinkRecord(path="/", sha256="1" * 64)
    assert len(await copy(Configuration(bindings=[binding], tokens=[forever], links=[link]), person)) == 3
    assert await target.shares.list() == []
    await target.admin.bindings.delete("staff")
    assert (await target.admin.bindings.list(), await target.admin.tokens.list()) == ([], [])
    with pytest.raises(errors.Unauthorized):
        await person.auth.whoami()


async def test_shares_written_before_their_token_can_be_revoked_with_it(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await write_files(source)
    await write_files(target)
    writer = await clusters.connect(source, await source.admin.tokens.create("web", ["writer:/open"]))
    await writer.shares.create("/open", public=True)
    for part in split_secrets(await export(source)):
        assert await copy(part, target) == []
    await target.admin.tokens.revoke("web", shares=True)
    assert await target.shares.list() == []


async def test_share_is_not_copied_without_its_restrictions(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await write_files(source)
    await source.buckets.set_policy("site", POLICY)
    await source.buckets.set("site", public_access_block=PublicAccessBlock(True, True, True, True))
    await source.shares.create("/team/plan", public=True, revision=(await source.stat("/team/plan")).revision)
    wanted = await export(source)
    await write_files(target)
    await target.write("/team/plan", b"a later secret")

    reported = await copy(Configuration(public_shares=wanted.public_shares), target)
    assert sorted(line.partition(":")[0] for line in reported) == [
        "1 public share (/site)",
        "1 public share (/team/plan)",
    ]
    assert await target.shares.list() == []

    assert len(await copy(wanted, target)) == 1
    assert await target.buckets.show_policy("site") == POLICY, "a block does not delete an earlier policy"
    assert await anonymous_status(target, "/v1/files/site/www/index") == 401


async def test_anonymous_writes_depend_on_the_copied_setting(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await source.buckets.create("site")
    await source.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    await source.buckets.set_policy("site", POLICY.replace("GetObject", "PutObject"))
    await target.buckets.create("site")
    for is_allowed in (False, True):
        await source.admin.cluster.set_settings({"allow_anonymous_writes": int(is_allowed)})
        assert await copy(await export(source), target) == []
        assert await target.buckets.show_policy("site") == await source.buckets.show_policy("site")
        assert (await target.buckets.show("site")).is_public == is_allowed


async def test_cluster_in_use_keeps_what_it_has(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await source.buckets.create("site", tags={"from": "a"}, ownership="ObjectWriter")
    await source.admin.tokens.create("app", ["writer:/"])
    await target.buckets.create("site", tags={"from": "b"})
    own = await clusters.connect(target, await target.admin.tokens.create("app", ["admin:/"]))
    wanted = await export(source)
    assert await copy(wanted, target, replace=False) == [
        "1 bucket configuration (/site): the cluster keeps its own, which differs",
        "1 credential (app): the cluster keeps its own, which differs",
    ]
    bucket = await target.buckets.show("site")
    assert (bucket.tags, bucket.ownership) == ({"from": "b"}, "ObjectWriter")

    (reported,) = await copy(wanted, own, replace=True)
    assert "is in use for the copy" in reported
    assert (await own.auth.whoami()).grants[0].role == "admin"


async def test_each_setting_of_a_bucket_fails_by_itself(clusters: Clusters) -> None:
    target = await clusters.start("b")
    bucket = BucketRecord(path="/site", versioning="Enabled", tags={"": "invalid"})
    unsupported = PublicShareRecord(path="/site", policy=POLICY.replace("GetObject", "GetObjectAcl"))
    reported = await copy(Configuration(buckets=[bucket], public_shares=[unsupported]), target)
    assert [line.partition(":")[0] for line in reported] == [
        "1 bucket configuration (tags of /site)",
        "1 public share (/site)",
    ]
    assert (await target.buckets.show("site")).versioning == "Enabled"


async def test_outdated_policy_is_removed_if_its_replacement_is_rejected(clusters: Clusters) -> None:
    target = await clusters.start("b")
    await target.buckets.create("site")
    await target.buckets.set_policy("site", POLICY)
    unsupported = PublicShareRecord(path="/site", policy=POLICY.replace("GetObject", "GetObjectAcl"))
    assert len(await copy(Configuration(public_shares=[unsupported]), target)) == 1
    assert await target.buckets.show_policy("site") is None


async def test_rules_stay_paused_until_resumed_and_then_stay_active(clusters: Clusters) -> None:
    target = await clusters.start("b")
    await target.mkdir("/site")
    wanted = Configuration(rules=[RulesRecord(path="/site", rules=[RULE])])

    async def write_and_read_pause() -> bool:
        await write_configuration(target, wanted, Omissions(), replace=True)
        found = await target.admin.lifecycle.show("/site")
        assert found.rules == [RULE]
        return found.paused

    assert [await write_and_read_pause(), await write_and_read_pause()] == [True, True]
    writer = await clusters.connect(target, await target.admin.tokens.create("app", ["writer:/site"]))
    with pytest.raises(errors.Forbidden):
        await writer.admin.lifecycle.resume("/site")
    await target.admin.lifecycle.resume("/site")
    assert not await write_and_read_pause()


async def test_mirror_converges_and_revokes(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await write_files(source)
    await write_files(target)
    token = await source.admin.tokens.create("app", ["reader:/team"], expires_s=3600)
    secret = await source.admin.tokens.create("key", ["writer:/site"], s3=True, token="a chosen secret")
    await source.admin.bindings.create("staff", "sso", "groups", "staff", ["writer:/team"])
    await source.buckets.set_policy("site", POLICY)
    await source.shares.create("/open", public=True)
    await source.admin.quotas.set("/team", bytes_max=99)
    await source.admin.lifecycle.set("/team", [RULE])
    await source.admin.cluster.set_cors(["*"])
    await source.admin.cluster.set_settings({"snapshot_every_s": 86_400, "snapshot_keep_s": 30 * 86_400})

    assert await mirror(source, target) == []
    assert compare(await export(source), await export(target)) == []
    app = await clusters.connect(target, token)
    assert await app.read("/team/plan") == b"data"
    assert await target.admin.tokens.s3_secret("key") == secret
    assert await anonymous_status(target, "/v1/dirs/open") == 200

    await source.admin.tokens.revoke("app")
    await source.admin.bindings.delete("staff")
    await source.buckets.set_policy("site", None)
    await source.shares.delete("/open")
    await source.admin.quotas.set("/team")
    await source.admin.lifecycle.set("/team", [])
    await source.admin.cluster.set_cors([])
    assert await mirror(source, target) == []
    assert compare(await export(source), await export(target)) == []
    assert await target.shares.list() == []
    with pytest.raises(errors.Unauthorized):
        await app.read("/team/plan")


async def test_poller_exports_again_only_after_a_change(clusters: Clusters) -> None:
    source = await clusters.start("a")
    await write_files(source)
    await source.admin.quotas.set("/site/www", files_max=9)
    poller = ConfigurationPoller(source, SECTIONS)
    first = await poller.read(Omissions())
    await write_files(source)
    await source.mkdir("/site/new")
    assert await poller.read(Omissions()) is first

    await source.rename("/site/www", "/site/moved")
    assert [one.path for one in (await poller.read(Omissions())).quotas] == ["/site/moved"]
    await source.admin.tokens.create("app")
    assert [one.name for one in (await poller.read(Omissions())).tokens] == ["app"]


async def test_export_continues_across_pages(clusters: Clusters) -> None:
    source = await clusters.start("a")
    names = [f"/b{number:05}" for number in range(CONFIGURATION_PAGE_RECORDS_MAX + 1)]
    for start in range(0, len(names), limits.TRANSACTION_OPERATIONS_MAX):
        async with source.transaction() as transaction:
            for name in names[start : start + limits.TRANSACTION_OPERATIONS_MAX]:
                transaction.mkdir(name)
    await source.admin.quotas.set(names[-1], files_max=1)
    found = await export(source)
    assert [one.path for one in found.buckets] == names
    assert [one.path for one in found.quotas] == names[-1:]


async def test_actions_are_copied(clusters: Clusters) -> None:
    source, target = await clusters.start("a"), await clusters.start("b")
    await source.admin.tokens.create("app", ["get,put,below:/team"])
    await source.admin.bindings.create("ci", "sso", "groups", "ci", ["put:/team"])
    omissions = await copy(await export(source), target)
    copied = [
        grant.role
        for one in (*await target.admin.tokens.list(), *await target.admin.bindings.list())
        for grant in one.grants
    ]
    assert (copied, omissions) == (["get,put,below", "put"], [])
