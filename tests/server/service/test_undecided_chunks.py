"""A proposal that has timed out may still be committed, so its chunk must outlast any number of grace periods."""

import os

import pytest

from raftfs import errors, limits
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import Append
from tests.support.three_services import FakeCluster, until


async def collect_and_commit_late(three: FakeCluster) -> None:
    await until(lambda: bool(three.log.uncommitted))
    await three.collect_garbage()
    assert three.log.uncommitted is not None
    late, three.log.uncommitted = three.log.uncommitted[0], None
    three.log.append("n1", late)


async def test_appended_bytes_survive_a_compaction_that_commits_late(three: FakeCluster) -> None:
    line = os.urandom(limits.INLINE_BYTES_MAX)
    count = limits.SEALED_BYTES_MIN // len(line)
    for _ in range(count):
        await three.leader.uploads.put(Append("/log", 0), UploadBody(line, len(line)), WriteOptions())
    three.log.uncommitted = []
    await collect_and_commit_late(three)
    assert await three.read("n2", "/log") == line * count


async def test_an_upload_can_be_resumed_after_a_chunk_that_commits_late(three: FakeCluster) -> None:
    data = os.urandom(limits.CHUNK_BYTES + 1)
    await three.leader.uploads.start("/f", WriteOptions(), "u")
    three.log.uncommitted = []
    with pytest.raises(errors.Unavailable):
        await three.leader.uploads.stage("u", "/f", UploadBody(data[:-1], limits.CHUNK_BYTES), WriteOptions())
    await collect_and_commit_late(three)
    await three.put("/f", data[-1:], offset=limits.CHUNK_BYTES, name="u")
    assert await three.read("n2", "/f") == data
