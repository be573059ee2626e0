"""A failback preserves the deletions and revocations of both clusters, or reports those that it cannot."""

import pytest

from raftfs.client import AsyncClient
from raftfs.copying.portable.configuration import ACCESS_SECTIONS, records_by_key
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication import fail_back, promote
from raftfs.copying.replication.target import Standby
from tests.copying.replication.access_changes import SECRET, grant_access, revoke_access, unmerged
from tests.copying.replication.site_contents import read_histories
from tests.copying.replication.standby_checker import catch_up, left_out, read_tree
from tests.support.iam_policies import deny, policy


async def describe_access(site: AsyncClient, name: str) -> dict:
    configuration = await read_configuration(site, Omissions(), ACCESS_SECTIONS)
    found = {"is public": (await site.stat(f"/{name}/public")).public}
    for section in ACCESS_SECTIONS:
        for key, record in records_by_key(configuration, section).items():
            if getattr(record, "path", key).lstrip("/").startswith(name):
                found[section, key] = record.model_dump(exclude={"ancestors", "last_used_ms"})
    return found


async def test_access_that_either_cluster_has_revoked_stays_revoked_on_both(clusters):
    old, new = await clusters.new("a", auth=True), await clusters.new("b", auth=True)
    links = {name: await grant_access(old, name) for name in ("early", "late")}
    await new.admin.tokens.create("own", ["reader:/"])
    await catch_up((old, new), extras=["all"])
    await revoke_access(old, "early", links["early"])
    await promote(new)
    await revoke_access(new, "late", links["late"])
    await new.admin.tokens.create("created", ["reader:/"])
    expected = {"early": await describe_access(old, "early"), "late": await describe_access(new, "late")}

    await catch_up((new, old), await fail_back(new, old))
    for site in (old, new):
        assert {name: await describe_access(site, name) for name in expected} == expected
        assert {"own", "created"} <= {one.name for one in await site.admin.tokens.list()}
    assert await unmerged(old) == set()


@pytest.mark.parametrize("has_digests", [True, False], ids=["promoted now", "promoted by 0.3.0"])
async def test_changes_on_both_clusters_are_named_and_revive_nothing(clusters, has_digests):
    old, new = await clusters.new("a", auth=True), await clusters.new("b", auth=True)
    await old.admin.users.set("zoe", secret=SECRET, policies=["readonly", "writeonly"])
    for name in ("revoked", "recreated"):
        await old.admin.tokens.create(name, ["reader:/"])
    await catch_up((old, new), extras=["all"])
    await old.admin.users.set("zoe", enabled=False, policies=["readonly"])
    for name in ("revoked", "recreated"):
        await old.admin.tokens.revoke(name)
    await old.admin.tokens.create("unreplicated", ["reader:/"])
    await promote(new)
    if not has_digests:
        await (await Standby.load(new)).save_progress(promoted_with={})
    await new.admin.policies.set("no-deletes", policy(deny("DeleteObject", "*")))
    await new.admin.users.set("zoe", secret="another secret", policies=["no-deletes", "readonly", "writeonly"])
    await new.admin.tokens.revoke("recreated")
    await new.admin.tokens.create("recreated", ["reader:/team"])

    await catch_up((new, old), await fail_back(new, old))
    for site in (old, new):
        (zoe,) = await site.admin.users.list()
        assert not zoe.enabled
        assert zoe.policies == ["no-deletes", "readonly", *([] if has_digests else ["writeonly"])]
        assert {one.name for one in await site.admin.tokens.list()} & {"revoked", "recreated"} == {"recreated"}
    assert await unmerged(old) == {("credential", name) for name in ("zoe", "recreated", "unreplicated")}


async def test_a_rebuilt_source_revokes_nothing(clusters):
    old, new = await clusters.new("a", auth=True), await clusters.new("b", auth=True)
    await old.admin.tokens.create("app", ["reader:/"])
    await catch_up((old, new), extras=["all"])
    await promote(new)
    rebuilt = await clusters.new("a", auth=True)
    await catch_up((new, rebuilt), await fail_back(new, rebuilt))
    for site in (rebuilt, new):
        assert [one.name for one in await site.admin.tokens.list()] == ["app"]
    assert await unmerged(rebuilt) == {("credential", "app")}


async def test_deleted_versions_stay_deleted_or_are_named(sites):
    old, new = sites
    await old.buckets.create("docs", versioning="Enabled")
    first = {}
    for path in ("/docs/early", "/docs/late", "/docs/whole"):
        first[path] = await old.write(path, b"personal data")
        await old.write(path, b"redacted")
    await old.snapshots.create("weekly")
    await catch_up(sites)
    await old.history.delete("/docs/early", version_ids=first["/docs/early"].version_id)
    await old.snapshots.delete("weekly")
    await promote(new)
    await new.history.delete("/docs/late", version_ids=first["/docs/late"].version_id)
    whole = (await read_histories(new))["/docs/whole"]
    await new.history.delete("/docs/whole", version_ids=[one.version_id for one in whole])
    expected = await read_histories(new)

    await catch_up((new, old), await fail_back(new, old))
    assert await read_histories(old) == await read_histories(new) == expected
    assert await left_out(old) == {}
    revived = await new.history.show("/docs/early", first["/docs/early"].version_id)
    assert await unmerged(old) == {("version", f"/docs/early at revision {revived.revision}"), ("snapshot", "weekly")}

    await new.history.delete("/docs/early", revived.revision)
    await catch_up((new, old))
    assert await old.history.show("/docs/early", first["/docs/early"].version_id) is None


async def test_a_deleted_bucket_comes_back_only_for_unreplicated_files(sites, caplog):
    old, new = sites
    for name in ("tagged", "written"):
        await old.write(f"/{name}/replicated", b"data", parents=True)
    await catch_up(sites)
    await old.buckets.set("tagged", tags={"team": "sales"})
    await old.write("/written/late", b"only copy")
    await promote(new)
    for name in ("tagged", "written"):
        await new.buckets.delete(name, force=True)
    await catch_up((new, old), await fail_back(new, old))
    for site in sites:
        assert (await read_tree(site)).keys() == {"/", "/written", "/written/late"}
    assert "/written was deleted after the failover, but comes back" in caplog.text
