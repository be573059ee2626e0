"""Lineage and dependent keys through the API: shared rate limits, changing grants, and copies of the configuration."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.net.tokens import s3_token
from raftfs.copying.portable.configuration import compare
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT, new_token, send, sha256

SECRET = "s" * 40
ACCOUNT = s3_token(SECRET)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    """Three nodes, of which the first is the leader."""
    async with InProcessCluster(tmp_path / "source", auth=AUTH) as cluster:
        for path in ("/a/f", "/b/f"):
            assert (await send(cluster.urls[0], "PUT", f"/v1/files{path}?parents", ROOT, b"x")).status == 201
        yield cluster


async def restrict_account(url: str, prefix: str) -> None:
    """Create or change the dependent key ``ACCOUNT`` of the token "parent"."""
    record = {"name": "account", "grants": [], "sha256": sha256(ACCOUNT), "s3_secret": SECRET, "parent": "parent"}
    record["restriction"] = [{"role": "writer", "prefix": prefix}]
    assert (await send(url, "POST", "/v1/configuration", ROOT, {"tokens": record})).status == 204


async def test_temporary_key_acts_as_its_parent_within_its_restriction(cluster: InProcessCluster) -> None:
    url = cluster.urls[1]
    async with AsyncClient(url, token=await new_token(url, "app", "writer:/a", "reader:/b")) as app:
        key = await app.auth.create_temporary_key(60, ["writer:/a/table", "writer:/b"])
    async with AsyncClient(url, token=s3_token(key.secret)) as session, AsyncClient(url, token=ROOT) as root:
        await session.write("/a/table/f", b"x", parents=True)
        assert [str(one.author) for one in (await root.history.list("/a/table/f")).versions] == ["app"]
        for path in ("/a/f", "/b/f"):
            with pytest.raises(errors.Forbidden):
                await session.write(path, b"y")
        assert [one.name for one in await root.admin.tokens.list()] == ["app"]
        assert await root.admin.tokens.s3_secret(key.name) == key.secret
        await root.admin.tokens.revoke("app")
        with pytest.raises(errors.Unauthorized):
            await session.read("/b/f")
        with pytest.raises(errors.NotFound):
            await root.admin.tokens.s3_secret(key.name)


async def test_descendants_share_the_rate_limit_of_their_ancestor(cluster: InProcessCluster) -> None:
    url = cluster.urls[0]
    async with AsyncClient(url, token=await new_token(url, "lead", "admin:/a", requests_per_s=2)) as lead:
        tokens = [await lead.admin.tokens.create(name, ["reader:/a"]) for name in ("first", "second")]
    access = cluster.nodes["n2"].service.access
    callers = [await access.authenticate(digest=bytes.fromhex(sha256(one)), timeout_s=60) for one in tokens]

    def count_requests() -> None:
        for caller in callers * 2:  # within the limit of each
            with access.acting_as(caller):
                pass

    with pytest.raises(errors.TooManyRequests, match="lead is limited"):
        count_requests()


async def test_changed_grants_apply_to_lagging_nodes_and_running_watches(cluster: InProcessCluster) -> None:
    leader, follower, _ = cluster.urls
    await new_token(leader, "parent", "writer:/")
    await restrict_account(leader, "/a")
    async with AsyncClient(follower, token=ACCOUNT) as account, AsyncClient(leader, token=ROOT) as root:
        assert await account.read("/a/f") == b"x"
        cluster.log.slow.add("n2")
        await restrict_account(leader, "/b")
        assert await account.read("/b/f") == b"x"
        await restrict_account(leader, "/a")
        with pytest.raises(errors.Forbidden):
            await account.read("/b/f")

        cluster.log.slow.clear()
        async with aclosing(account.watch("/", since=await root.revision())) as events, asyncio.timeout(60):
            await root.write("/a/before", b"")
            assert [change.path for change in (await anext(events)).changes] == ["/a/before"]
            await restrict_account(leader, "/b")
            await root.write("/a/after", b"")
            await root.write("/b/after", b"")
            assert [change.path for change in (await anext(events)).changes] == ["/b/after"]


async def test_copy_keeps_the_lineage_and_needs_an_unrestricted_importer(
    cluster: InProcessCluster, tmp_path: Path
) -> None:
    url = cluster.urls[0]
    async with (
        AsyncClient(url, token=await new_token(url, "stolen", "admin:/")) as stolen,
        AsyncClient(url, token=await stolen.admin.tokens.create("middle", ["admin:/"])) as middle,
    ):
        await middle.admin.tokens.create("parent", ["writer:/"])
        await middle.shares.create("/")
        await restrict_account(url, "/a")
        await stolen.admin.tokens.revoke("middle")
        wanted = await read_configuration(stolen, Omissions())

    async with InProcessCluster(tmp_path / "copy", nodes=1, auth=AUTH) as copy:
        url = copy.urls[0]
        async with AsyncClient(url, token=await new_token(url, "expiring", "admin:/", expires_s=600)) as expiring:
            omissions = Omissions()
            await write_configuration(expiring, wanted, omissions, replace=True)
            assert omissions
            assert [one.name for one in await expiring.admin.tokens.list()] == ["expiring"]
            await expiring.admin.tokens.revoke("expiring")
        async with AsyncClient(url, token=await new_token(url, "restore", "admin:/")) as restore:
            await write_configuration(restore, wanted, Omissions(), replace=True)
            differences = compare(wanted, await read_configuration(restore, Omissions()))
            assert [change.key for change in differences] == ["restore"]
            (parent,) = [one for one in await restore.admin.tokens.list() if one.name == "parent"]
            assert (parent.creator, parent.imported_by) == ("middle", "restore")
            assert (await send(url, "GET", "/v1/whoami", ACCOUNT)).json["grants"] == [
                {"role": "writer", "prefix": "/a"}
            ]
            await restore.admin.tokens.revoke("stolen", descendants=True)
            assert [one.name for one in await restore.admin.tokens.list()] == ["restore"]
            assert await restore.shares.list() == []
