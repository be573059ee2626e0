"""Credentials that expire, change or are revoked while a request is in progress."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs.common.buckets import BucketConfiguration, PublicAccessBlock
from raftfs.errors import Forbidden, Unauthorized, Unavailable
from raftfs.server.service import ReadOptions, authorization
from raftfs.server.service.caller import Caller, CallerScope
from raftfs.server.service.public_shares import PublicRead
from raftfs.server.state import commands as c
from tests.support.three_services import FakeCluster, fake_cluster

PARENT = c.TokenCreate("parent", [c.Grant("writer", "/")], b"p" * 32, expires_ms=60_000, s3_secret="p" * 40)
ACCOUNT = c.CreateDependentKey("account", b"a" * 32, "a" * 40, parent="parent")
READER = [c.Grant("reader", "/")]
PUT = c.CommitFile("/f", 0, b"")


@pytest.fixture
async def single(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path, 1) as cluster:
        yield cluster


async def propose(cluster: FakeCluster, *commands: c.Command) -> None:
    for command in commands:
        await cluster.leader.proposer.propose(command)


async def authenticate_account(cluster: FakeCluster) -> Caller:
    await propose(cluster, PARENT, ACCOUNT)
    caller = await cluster.leader.access.authenticate(digest=ACCOUNT.digest, timeout_s=30)
    with CallerScope(caller):
        await cluster.leader.access.require_valid_caller(30)
        cluster.leader.access.authorize(PUT)
    return caller


async def test_key_expires_with_its_parent(single: FakeCluster) -> None:
    caller = await authenticate_account(single)
    access = single.leader.access
    assert access.find_caller(PARENT.digest) is not None
    single.clock.advance(61)
    assert access.find_caller(PARENT.digest) is None
    assert access.find_caller(ACCOUNT.digest) is None
    with CallerScope(caller), pytest.raises(Unauthorized):
        await access.require_valid_caller(30)


async def test_disabled_key_is_not_authenticated(single: FakeCluster) -> None:
    await authenticate_account(single)
    await propose(single, c.UpdateServiceAccount("account", is_enabled=False))
    assert single.leader.access.find_caller(ACCOUNT.digest) is None


async def test_request_does_not_keep_a_permission_that_was_withdrawn(single: FakeCluster) -> None:
    caller = await authenticate_account(single)
    await propose(single, c.UpdateServiceAccount("account", policy="{}", restriction=READER))
    with CallerScope(caller):
        with pytest.raises(Unavailable, match="permissions changed"):
            await single.leader.access.require_valid_caller(30)
        with pytest.raises(Forbidden):
            single.leader.access.authorize(PUT)


@pytest.mark.parametrize(
    "commands",
    [[c.UpdateServiceAccount("account", c.ChosenSecret("b" * 40, b"b" * 32))], [c.TokenRevoke("account"), ACCOUNT]],
    ids=["new secret", "new key with the same secret"],
)
async def test_request_of_a_replaced_key_is_rejected(single: FakeCluster, commands: list[c.Command]) -> None:
    caller = await authenticate_account(single)
    await propose(single, *commands)
    with CallerScope(caller):
        with pytest.raises(Unauthorized):
            await single.leader.access.require_valid_caller(30)
        with pytest.raises(Unauthorized):
            single.leader.access.authorize(PUT)


async def test_link_shows_only_the_current_version_until_it_expires(single: FakeCluster) -> None:
    access = single.leader.access
    old, _ = await single.put("/f", b"old")
    new, _ = await single.put("/f", b"new")
    await propose(single, c.ShareCreate("link", "/f", bytes(32), expires_ms=60_000))
    with CallerScope(Caller("visitor", READER, share=await access.find_share_link(bytes(32), 30))):
        assert await single.read("n1", "/f", ReadOptions(revision=new.revision)) == b"new"
        with pytest.raises(Forbidden):
            await single.read("n1", "/f", ReadOptions(revision=old.revision))
        single.clock.advance(61)
        with pytest.raises(Unauthorized):
            await single.read("n1", "/f")
    assert await access.find_share_link(bytes(32), 30) is None


async def test_share_without_listing_hides_names_and_deleted_files(single: FakeCluster) -> None:
    old, _ = await single.put("/d/f", b"old", parents=True)
    await propose(single, c.ShareCreate("public", "/d", lists=False), c.Remove("/d/f"))
    authorization.require_listing_access("/d", "")
    with await single.leader.access.acting_as_anonymous(PublicRead("/d/f", None), 30):
        with pytest.raises(Forbidden):
            authorization.require_listing_access("/d", "")
        with pytest.raises(Forbidden):
            authorization.require_revision_access(single.leader.reader, "/d/f", old.revision)


async def test_public_listing_of_the_root_ends_when_a_bucket_blocks_public_access(single: FakeCluster) -> None:
    access = single.leader.access
    await propose(single, c.MakeDirectory("/b"), c.ShareCreate("public", "/"))
    visitor = await access.acting_as_anonymous(PublicRead("/", ""), 30)
    blocked = BucketConfiguration(public_access_block=PublicAccessBlock(True, True, True, True))
    await propose(single, c.ConfigureBucket("/b", ["public_access_block"], blocked))
    with visitor, pytest.raises(Unauthorized):
        await access.require_valid_caller(30)
