"""Whether a path is public is decided on the current state, because the S3 gateway enforces private ACLs by it."""

import pytest

from raftfs.errors import Forbidden, Unauthorized, Unavailable
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.public_shares import PublicRead, Scope
from raftfs.server.state.commands import (
    BucketPolicy,
    CommitFile,
    MakeDirectory,
    Remove,
    SetBucketPolicy,
    SetPublic,
    SetSettings,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_entries
from tests.support.three_services import FakeCluster


async def test_isolated_node_does_not_report_a_path_as_private(three: FakeCluster) -> None:
    access, read = three.services["n3"].access, PublicRead("/f", listing_prefix=None, scope=Scope.ACLS)
    with pytest.raises(Forbidden):
        await access.acting_as_anonymous(read, 1.0)
    async with three.member_down("n3"):
        with pytest.raises(Unavailable):
            await access.acting_as_anonymous(read, 1.0)


async def test_private_version_written_after_the_authorization_is_not_read(three: FakeCluster) -> None:
    service = three.leader
    await service.proposer.propose(CommitFile("/f", 6, b"public", public=True))
    visitor = await service.access.acting_as_anonymous(PublicRead("/f", None), 1.0)
    await service.proposer.propose(CommitFile("/f", 6, b"secret"))
    with visitor, pytest.raises(Unauthorized):
        await service.files.open("/f", ReadOptions())


async def test_public_directory_that_replaces_a_public_file_is_not_listed(three: FakeCluster) -> None:
    service = three.leader
    await service.proposer.propose(CommitFile("/f", 6, b"public", public=True))
    visitor = await service.access.acting_as_anonymous(PublicRead("/f", ""), 1.0)
    for command in (Remove("/f"), MakeDirectory("/f"), SetPublic("/f", True)):
        await service.proposer.propose(command)
    with visitor, pytest.raises(Unauthorized):
        await service.files.query("/f", ReadOptions(), lambda reader: reader.run_query(list_entries, "/f"))


async def test_anonymous_write_in_progress_ends_with_the_setting(three: FakeCluster) -> None:
    service = three.leader
    policy = SetBucketPolicy("policy", "/b", BucketPolicy("{}", [], [], [("put", "*")]))
    for command in (MakeDirectory("/b"), SetSettings({"allow_anonymous_writes": 1}), policy):
        await service.proposer.propose(command)
    writer = await service.access.anonymous_writer("/b", 1.0)
    with service.access.acting_as(writer):
        await service.proposer.propose(CommitFile("/b/first", 1, b"x"))
    await service.proposer.propose(SetSettings({"allow_anonymous_writes": 0}))
    with service.access.acting_as(writer), pytest.raises(Unauthorized):
        await service.proposer.write(CommitFile("/b/second", 1, b"x"), WriteOptions())
    assert service.reader.run_query(stat_path, "/b/second") is None
