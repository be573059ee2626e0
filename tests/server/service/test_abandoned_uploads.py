"""The leader aborts the uploads that nobody can resume, and no others."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import suppress

import pytest

from raftfs import errors, limits
from raftfs.common.net.tokens import make_upload_name
from raftfs.common.protocol.upload_names import Owner, PartNames, multipart_name
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.chunks.uploads import summarize_uploads
from raftfs.server.state.commands import UploadPlan
from tests.support.three_services import FakeCluster, until

IDLE_S = limits.PRIVATE_UPLOAD_IDLE_S
MULTIPART_ID = make_upload_name()


def upload_names(three: FakeCluster) -> set[str | None]:
    return {one.name for one in three.leader.reader.run_query(summarize_uploads)}


async def wait_seconds(three: FakeCluster, seconds: int, each_round: Callable[[], None] = lambda: None) -> None:
    for _ in range(0, seconds + 1, 5):
        await three.leader.uploads.reaper.run_round()
        each_round()
        three.clock.advance(5)


async def stage(three: FakeCluster, name: str) -> str:
    await three.leader.uploads.stage(name, "/f", UploadBody(os.urandom(100), 100), WriteOptions())
    return name


async def create(three: FakeCluster, name: str, **metadata: str) -> str:
    await three.leader.uploads.create("/f", UploadPlan(1, "text/plain", metadata), name, WriteOptions())
    return name


async def record_part(three: FakeCluster, names: PartNames) -> None:
    await create(three, names.record, part=f'{{"upload":"{names.data}"}}')


async def upload_part(three: FakeCluster, number: int) -> PartNames:
    names = PartNames.make(MULTIPART_ID, number)
    await stage(three, names.data)
    await record_part(three, names)
    return names


async def paused_body(resume: asyncio.Event) -> AsyncIterator[bytes]:
    yield bytes(limits.CHUNK_BYTES + 1)
    await resume.wait()
    yield b"end"


async def test_only_private_uploads_without_renewals_are_aborted(three: FakeCluster) -> None:
    alive, dead = Owner.make(), Owner.make()
    resumable = {await stage(three, make_upload_name()), await create(three, make_upload_name())}
    renewed = {await stage(three, alive.make_upload_name()) for _ in range(2)}
    abandoned = await stage(three, dead.make_upload_name())

    def renew() -> None:
        with suppress(errors.UploadNotFound):
            three.leader.uploads.peek_progress(alive.name)

    await wait_seconds(three, IDLE_S - 10, renew)
    assert abandoned in upload_names(three)
    await wait_seconds(three, IDLE_S, renew)
    assert upload_names(three) == resumable | renewed
    await three.collect_garbage()
    assert [len(three.digests(name)) for name in three.names] == [3, 3, 3]


@pytest.mark.parametrize("is_named", [False, True])
async def test_an_upload_outlasts_any_pause_within_its_request(three: FakeCluster, is_named: bool) -> None:
    resume = asyncio.Event()
    name = Owner.make().make_upload_name() if is_named else None
    writing = asyncio.create_task(three.put("/f", paused_body(resume), name=name))
    await until(lambda: bool(upload_names(three)))
    await wait_seconds(three, 2 * IDLE_S)
    resume.set()
    await writing
    assert await three.read("n2", "/f") == bytes(limits.CHUNK_BYTES + 1) + b"end"


async def test_a_new_leader_aborts_the_unnamed_uploads_of_the_old_one(three: FakeCluster) -> None:
    await three.leader.uploads.start("/f", WriteOptions())
    await wait_seconds(three, 10)
    assert upload_names(three) == {None}
    three.log.set_leader("n2")
    await wait_seconds(three, 10)
    assert not upload_names(three)


async def test_time_in_which_no_leader_could_be_reached_does_not_count(three: FakeCluster) -> None:
    name = await stage(three, Owner.make().make_upload_name())
    for leader in ("n2", "n1", "n2"):
        await wait_seconds(three, IDLE_S - 30)
        three.clock.advance(3600)  # the leader is frozen
        await three.leader.uploads.reaper.run_round()
        assert upload_names(three) == {name}
        three.log.set_leader(leader)


async def test_a_deletion_that_overtakes_the_start_of_a_private_upload_is_not_lost(three: FakeCluster) -> None:
    private, resumable = Owner.make().make_upload_name(), make_upload_name()
    for name in (private, resumable):
        with pytest.raises(errors.UploadNotFound):
            await three.leader.uploads.abort_by_name(name, WriteOptions())
        await stage(three, name)
    await wait_seconds(three, 10)
    assert upload_names(three) == {resumable}


async def test_a_multipart_upload_keeps_exactly_its_acknowledged_parts(three: FakeCluster) -> None:
    multipart = await create(three, multipart_name(MULTIPART_ID))
    await upload_part(three, 1)
    three.clock.advance(1)
    parts = [await upload_part(three, 1), await upload_part(three, 2)]
    await stage(three, PartNames.make(MULTIPART_ID, 2).data)
    older_data = await stage(three, f"s3b-{MULTIPART_ID}-{16 * 'a'}")
    older_record = await create(three, f"s3p-{MULTIPART_ID}-00003-{16 * 'b'}", part=f'{{"upload":"{older_data}"}}')
    await wait_seconds(three, 2 * IDLE_S)
    acknowledged = {name for part in parts for name in (part.data, part.record)}
    assert upload_names(three) == {multipart, older_data, older_record, *acknowledged}

    await three.leader.uploads.abort_by_name(multipart, WriteOptions())
    await wait_seconds(three, 10)
    assert not upload_names(three)


async def test_a_part_is_not_acknowledged_while_its_data_may_be_aborted(three: FakeCluster) -> None:
    await create(three, multipart_name(MULTIPART_ID))
    names = PartNames.make(MULTIPART_ID, 1)
    await stage(three, names.data)
    three.log.uncommitted = []
    with pytest.raises(errors.UnknownOutcome):
        await wait_seconds(three, 2 * IDLE_S)
    three.log.uncommitted = None
    for _ in ("before the abort", "after the abort"):
        with pytest.raises(errors.Conflict, match="send the part again"):
            await record_part(three, names)
        await wait_seconds(three, 10)
    assert upload_names(three) == {multipart_name(MULTIPART_ID)}
