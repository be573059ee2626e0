"""Users get their permissions from access policies, and nobody can gain any by managing them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors, limits
from raftfs.common.net.tokens import s3_token
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.iam_policy import CANNED_POLICIES
from tests.copying.portable.conftest import Clusters
from tests.support.iam_policies import allow, deny, policy

SECRET = "correct horse"
READ_A = policy(allow("GetObject", "a/*"))
READ_B = policy(allow("GetObject", "b/*"))


class Site:
    """A cluster with the files /a/f and /b/f, and the user ann, who has the policy p, which reads /a."""

    def __init__(self, clusters: Clusters, root: AsyncClient) -> None:
        self.clusters = clusters
        self.root = root

    async def key(self, name: str, secret: str = SECRET) -> AsyncClient:
        return await self.clusters.connect(self.root, s3_token(secret, name))

    async def token(self, name: str, grant: str, **options: float) -> AsyncClient:
        return await self.clusters.connect(self.root, await self.root.admin.tokens.create(name, [grant], **options))


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with AsyncExitStack() as stack:
        clusters = Clusters(tmp_path, stack)
        root = await clusters.start("site")
        for path in ("/a/f", "/b/f"):
            await root.write(path, b"data", parents=True)
        await root.admin.policies.set("p", READ_A)
        await root.admin.users.set("ann", secret=SECRET, policies=["p"])
        yield Site(clusters, root)


async def readable(client: AsyncClient) -> str:
    found = ""
    for bucket in "ab":
        try:
            await client.read(f"/{bucket}/f")
        except errors.Forbidden:
            continue
        found += bucket
    return found


async def test_permissions_follow_policies_and_parents(site: Site) -> None:
    root = site.root
    ann = await site.key("ann")
    await ann.admin.service_accounts.create("all", SECRET)
    await ann.admin.service_accounts.create("only-b", SECRET, policy=READ_B)
    keys = [ann, await site.key("all"), await site.key("only-b")]
    assert [await readable(key) for key in keys] == ["a", "a", ""]
    assert await root.admin.users.attach("ann", ["readonly", "p"]) == ["readonly"]
    assert [await readable(key) for key in keys] == ["ab", "ab", "b"]
    assert await root.admin.users.detach("ann", ["readonly", "unknown"]) == ["readonly"]
    await root.admin.policies.set("p", READ_B)
    assert [await readable(key) for key in keys] == ["b", "b", "b"]

    await ann.admin.service_accounts.set("all", policy=READ_A)
    await ann.admin.service_accounts.set("all", label="kept")
    assert await readable(keys[1]) == ""
    assert (await ann.admin.service_accounts.set("all", policy="")).label == "kept"
    assert await readable(keys[1]) == "b"
    await root.admin.users.set("ann", policies=[])
    assert [await readable(key) for key in keys] == ["", "", ""]
    await ann.admin.service_accounts.delete("all")
    assert [one.name for one in await ann.admin.service_accounts.list()] == ["only-b"]


async def test_disabling_and_deleting_reach_dependent_keys(site: Site) -> None:
    root = site.root
    ann = await site.key("ann")
    await ann.admin.service_accounts.create("job", SECRET)
    temporary = await ann.auth.create_temporary_key(900)
    keys = [ann, await site.key("job"), await site.clusters.connect(root, s3_token(temporary.secret))]

    async def assert_rejected(*clients: AsyncClient) -> None:
        for client in clients:
            with pytest.raises(errors.Unauthorized):
                await client.read("/a/f")
            with pytest.raises(errors.Unauthorized):
                await client.admin.service_accounts.create("late", SECRET)

    await root.admin.users.set("ann", enabled=False)
    assert not (await root.admin.users.set("ann", secret=SECRET)).enabled
    await assert_rejected(*keys)
    with pytest.raises(errors.NotFound):
        await root.admin.tokens.s3_secret("job")

    await root.admin.users.set("ann", enabled=True, secret="another secret")
    await assert_rejected(ann)
    keys[0] = await site.key("ann", "another secret")
    assert [await readable(key) for key in keys] == ["a", "a", "a"]
    await root.admin.service_accounts.set("job", enabled=False)
    await assert_rejected(keys[1])

    await root.admin.users.delete("ann")
    await root.admin.users.set("ann", secret=SECRET, policies=["p"])
    await assert_rejected(*keys)
    assert await root.admin.service_accounts.list() == []


async def test_restricted_callers_gain_nothing(site: Site) -> None:
    root = site.root
    await root.admin.service_accounts.create("job", SECRET, parent="ann", policy=READ_B)
    await root.admin.users.set("bob", secret=SECRET, policies=["readwrite"])
    callers = [
        await site.key("bob"),
        await site.key("job"),
        await site.token("subtree", "admin:/a"),
        await site.token("expiring", "admin:/", expires_s=3600),
        await site.token("limited", "admin:/", requests_per_s=1000),
    ]
    before = (await root.admin.users.list(), await root.admin.policies.list(), await root.admin.service_accounts.list())
    for caller in callers:
        for attempt in (
            caller.admin.policies.set("p", CANNED_POLICIES["consoleAdmin"]),
            caller.admin.users.attach("bob", ["consoleAdmin"]),
            caller.admin.users.set("new", secret=SECRET),
            caller.admin.users.set("ann", secret="stolen account"),
            caller.admin.service_accounts.set("job", secret="stolen account"),
            caller.admin.service_accounts.set("job", policy=""),
        ):
            with pytest.raises((errors.Forbidden, errors.NotFound)):
                await attempt
    for caller in callers[:3]:
        with pytest.raises(errors.Forbidden):
            await caller.admin.service_accounts.create("new", SECRET, parent="ann")
    for caller in (callers[0], callers[2]):
        assert await caller.admin.service_accounts.list("ann") == []
        for attempt in (caller.admin.service_accounts.show("job"), caller.admin.service_accounts.delete("job")):
            with pytest.raises(errors.NotFound):
                await attempt
    assert (
        await root.admin.users.list(),
        await root.admin.policies.list(),
        await root.admin.service_accounts.list(),
    ) == before
    assert {await root.admin.tokens.s3_secret(name) for name in ("ann", "job")} == {SECRET}


async def test_whoever_sets_a_secret_becomes_its_creator(site: Site) -> None:
    thief = await site.token("thief", "admin:/")
    await thief.admin.users.set("ann", secret="stolen account")
    await site.root.admin.tokens.revoke("thief", descendants=True)
    assert await site.root.admin.users.list() == []


async def test_mistakes_are_rejected_and_change_nothing(site: Site) -> None:
    root = site.root
    await root.admin.tokens.create("plain", ["reader:/"], s3=True)
    too_many = [f"p{number}" for number in range(limits.USER_POLICIES_MAX)]
    before = (
        [one.name for one in await root.admin.tokens.list()],
        await root.admin.users.list(),
        await root.admin.policies.list(),
    )
    for attempt, error, text in (
        (root.admin.policies.delete("p"), errors.Conflict, "attached to the user ann"),
        (root.admin.policies.delete("readonly"), errors.InvalidRequest, "built in"),
        (root.admin.policies.set("p", policy(deny("GetObject", "a/f"))), errors.InvalidRequest, "(?i)statement 1"),
        (root.admin.policies.set("two words", READ_A), errors.InvalidRequest, "invalid policy name"),
        (root.admin.users.attach("ann", ["readonly", "typo"]), errors.NotFound, "no policy 'typo'"),
        (root.admin.users.attach("ann", too_many), errors.InvalidRequest, "number of policies"),
        (root.admin.users.attach("plain", ["p"]), errors.NotFound, "no user"),
        (root.admin.users.set("bob", secret="short", policies=["readonly"]), errors.InvalidRequest, "8 to 128"),
        (root.admin.users.set("plain", secret=SECRET), errors.AlreadyExists, "not a user"),
        (root.admin.users.delete("plain"), errors.NotFound, "no user"),
        (root.admin.service_accounts.delete("ann"), errors.NotFound, "no service account"),
        (root.admin.service_accounts.create("ann", SECRET, parent="plain"), errors.AlreadyExists, "in use"),
        (root.admin.service_accounts.create("job", SECRET, parent="ann", policy=""), errors.InvalidRequest, "parsed"),
    ):
        with pytest.raises(error, match=text):
            await attempt
    assert (
        [one.name for one in await root.admin.tokens.list()],
        await root.admin.users.list(),
        await root.admin.policies.list(),
    ) == before


async def test_deny_overrides_other_policies_until_it_is_detached(site: Site) -> None:
    admin = site.root.admin
    await admin.policies.set("b", READ_B)
    await admin.policies.set("not-a", policy(deny("GetObject", "a/*")))
    await admin.service_accounts.create("job", SECRET, parent="ann")
    keys = [await site.key("ann"), await site.key("job")]
    await admin.users.attach("ann", ["b", "not-a"])
    assert [await readable(key) for key in keys] == ["b", "b"]
    await admin.policies.set("not-a", policy(deny("GetObject", "b*")))
    assert [await readable(key) for key in keys] == ["a", "a"]
    await admin.users.detach("ann", ["not-a"])
    assert [await readable(key) for key in keys] == ["ab", "ab"]


async def test_deny_that_leaves_a_hole_is_rejected_in_any_order(site: Site) -> None:
    admin = site.root.admin
    await admin.policies.set("hole", policy(deny("GetObject", "a/private/*")))
    await admin.policies.set("not-b", policy(deny("GetObject", "b/*")))
    await admin.users.attach("ann", ["not-b"])
    for attempt, text in (
        (admin.users.attach("ann", ["hole"]), "in /a except in /a/private"),
        (admin.users.attach("ann", ["readwrite"]), "in / except in /b"),
        (admin.users.set("bob", secret=SECRET, policies=["hole", "p"]), "user bob cannot have the policies hole, p"),
        (admin.users.set("ann", policies=["consoleAdmin", "not-b"]), "administrator"),
        (admin.policies.set("p", policy(allow("GetObject", "*"))), "user ann cannot have"),
        (admin.policies.set("not-b", policy(deny("GetObject", "a/x*"))), "user ann cannot have"),
    ):
        with pytest.raises(errors.InvalidRequest, match=text):
            await attempt
    assert [(user.name, user.policies) for user in await admin.users.list()] == [("ann", ["not-b", "p"])]
    assert await readable(await site.key("ann")) == "a"


async def test_concurrent_attachments_never_allow_what_is_denied(site: Site) -> None:
    admin = site.root.admin
    await admin.policies.set("not-b", policy(deny("GetObject", "b/*")))
    attachments = [admin.users.attach("ann", [name]) for name in ("not-b", "readwrite")]
    await asyncio.gather(*attachments, return_exceptions=True)
    has_denial = "not-b" in (await admin.users.show("ann")).policies
    assert ("b" in await readable(await site.key("ann"))) != has_denial


async def test_user_name_and_wildcards_also_in_a_copy(site: Site) -> None:
    admin = site.root.admin
    own = policy(allow("GetObject", "${aws:username}/*"))
    await admin.policies.set("own", own)
    await admin.policies.set("all-but-b", policy(allow("GetObject", "a* b/*"), deny("GetObject", "b/*")))
    await admin.users.set("a", secret=SECRET, policies=["readonly"])
    await admin.users.set("b", secret=SECRET, policies=["own"])
    await admin.users.set("ann", policies=["all-but-b"])
    await admin.service_accounts.create("job", SECRET, parent="a", policy=READ_B)
    await admin.service_accounts.set("job", policy=own)  # the name is the parent's

    target = await site.clusters.start("copy")
    for path in ("/a/f", "/b/f"):
        await target.write(path, b"data", parents=True)
    omissions = Omissions()
    await write_configuration(target, await read_configuration(site.root, omissions), omissions, replace=True)
    assert omissions.lines() == []
    for copy in (site, Site(site.clusters, target)):
        assert [await readable(await copy.key(name)) for name in ("b", "ann", "job")] == ["b", "a", "a"]
        assert (await copy.root.admin.policies.show("all-but-b")).denials


async def test_only_policies_have_wildcards(site: Site) -> None:
    team = await site.token("team", "admin:/a")
    with pytest.raises(errors.InvalidRequest, match="cannot have a wildcard"):
        await team.admin.tokens.create("wider", ["get,wildcard:/a"])
