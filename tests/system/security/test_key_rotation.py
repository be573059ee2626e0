"""Rotating an S3 key's secret ends all that the old secret could do, and keeps the key's service accounts."""

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.net.tokens import s3_token
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.models import Grant, TokenEntry, TokenRequest
from tests.copying.portable.conftest import Clusters, clusters
from tests.copying.replication.standby_checker import catch_up, left_out

__all__ = ["clusters"]

OLD, NEW, ACCOUNT = "the old secret", "the new secret", "the account's secret"


async def start_with_account(clusters: Clusters, **options: int) -> AsyncClient:
    """Start a cluster with the key "key", which has created the service account "app"."""
    root = await clusters.start("source", **options)
    await root.write("/file", b"data")
    await root.admin.tokens.create("key", ["admin:/"], token=OLD, s3=True)
    key = await clusters.connect(root, s3_token(OLD, "key"))
    await key.admin.service_accounts.create("app", ACCOUNT)
    return root


async def working_secrets(clusters: Clusters, root: AsyncClient) -> set[str]:
    found = set()
    for name, secret in (("key", OLD), ("key", NEW), ("app", ACCOUNT)):
        client = await clusters.connect(root, s3_token(secret, name))
        try:
            await client.exists("/file")
        except errors.Unauthorized:
            continue
        found.add(secret)
    return found


async def test_rotation_ends_the_old_secret_with_its_watches_and_temporary_keys(clusters: Clusters) -> None:
    root = await start_with_account(clusters)
    key = await clusters.connect(root, s3_token(OLD, "key"))
    temporary = await clusters.connect(root, s3_token((await key.auth.create_temporary_key(expires_s=900)).secret))
    await key.shares.create("/file")
    changes = key.watch("/", since=await root.revision())
    await root.write("/before", b"")
    await anext(changes)
    assert await temporary.read("/file") == b"data"

    await root.admin.tokens.rotate("key", NEW)
    await root.write("/after", b"")
    assert await working_secrets(clusters, root) == {NEW, ACCOUNT}
    with pytest.raises(errors.Unauthorized):
        await anext(changes)
    with pytest.raises(errors.Unauthorized):
        await temporary.read("/file")

    await root.admin.tokens.revoke("key", shares=True)
    assert await working_secrets(clusters, root) == set()
    assert await root.shares.list() == []


async def test_rotation_gains_nothing(clusters: Clusters) -> None:
    root = await start_with_account(clusters)
    await root.admin.users.set("user", secret=OLD)
    for name in ("app", "user"):
        with pytest.raises(errors.PreconditionFailed):
            await root.admin.tokens.rotate(name, NEW)
    request = TokenRequest(name="key", grants=[Grant(role="reader", prefix="/team")], s3_secret=NEW, rotate=True)
    with pytest.raises(errors.PreconditionFailed):
        await root.admin.tokens._write("POST", "/v1/tokens", request, TokenEntry, None)
    team = await clusters.connect(root, await root.admin.tokens.create("team", ["admin:/team"]))
    with pytest.raises(errors.Forbidden):
        await team.admin.tokens._write("POST", "/v1/tokens", request, TokenEntry, None)
    assert await working_secrets(clusters, root) == {OLD, ACCOUNT}

    await root.admin.tokens.create("brief", ["reader:/"], s3=True, expires_s=3600, requests_per_s=5)
    before = await root.admin.tokens.list()
    await root.admin.tokens.rotate("brief", NEW)
    assert [one.expires_ms for one in await root.admin.tokens.list()] == [one.expires_ms for one in before]


async def test_standby_keeps_the_accounts_after_a_rotation_but_not_after_a_replacement(clusters: Clusters) -> None:
    source = await start_with_account(clusters)
    standby = await clusters.start("standby")
    await catch_up((source, standby), extras=["tokens"])
    await source.admin.tokens.rotate("key", NEW)
    await catch_up((source, standby), extras=["tokens"])
    assert await working_secrets(clusters, standby) == {NEW, ACCOUNT}
    assert await left_out(standby) == {}

    await source.admin.tokens.create("key", ["admin:/"], token=OLD, s3=True, replace=True)
    await catch_up((source, standby), extras=["tokens"])
    for site in (source, standby):
        assert await working_secrets(clusters, site) == {OLD}


async def test_import_tells_a_rotation_from_a_replacement(clusters: Clusters) -> None:
    """Unlike a replicator, a restore removes nothing, so this shows what importing the key alone does."""
    source = await start_with_account(clusters)
    copy = await clusters.start("copy")

    async def secrets_of_copy() -> set[str]:
        wanted = await read_configuration(source, Omissions())
        await write_configuration(copy, wanted, Omissions(), replace=True)
        return await working_secrets(clusters, copy)

    assert await secrets_of_copy() == {OLD, ACCOUNT}
    await source.admin.tokens.rotate("key", NEW)
    assert await secrets_of_copy() == {NEW, ACCOUNT}
    await source.admin.tokens.create("key", ["admin:/"], token=OLD, s3=True, replace=True)
    assert await secrets_of_copy() == {OLD}
