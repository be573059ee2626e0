"""Writes of small and large files, and every way in which they can be interrupted."""

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.chunk_replication.peers import PEER_BYTES_TRAILING_MAX
from raftfs.server.service.chunk_replication.push import PEER_CHUNK_BYTES_IN_FLIGHT_MAX
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.upload_window import UPLOADS_INITIAL_BYTES
from raftfs.server.service.proposals import REJECTION_ERRORS
from raftfs.server.state import Reader
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    Stat,
)
from raftfs.server.state.reads.housekeeping import has_expired_uploads
from tests.support.three_services import (
    LINEAR,
    PUTS,
    STALE,
    FakeCluster,
    block_puts,
    fake_cluster,
    pieces,
    unblock_puts,
    until,
)

BIG = os.urandom(2 * limits.CHUNK_BYTES + 12_345)


def test_every_rejection_code_maps_to_an_error() -> None:
    assert set(REJECTION_ERRORS) == {code for code in Code if code >= 100}


@pytest.mark.sample(5)
@pytest.mark.parametrize(
    "size", [0, 1, limits.INLINE_FILE_BYTES_MAX, limits.INLINE_FILE_BYTES_MAX + 1, limits.CHUNK_BYTES]
)
@pytest.mark.parametrize("announced", [True, False])
async def test_files_of_boundary_sizes_are_readable_on_every_node(
    three: FakeCluster, size: int, announced: bool
) -> None:
    data = os.urandom(size)
    stat, created = await three.put("/f", pieces(data), size=size if announced else None)
    assert (stat.size, created) == (size, True)
    for name in three.names:
        assert await three.read(name, "/f") == data
    inline_bytes_max = limits.INLINE_FILE_BYTES_MAX if announced else limits.INLINE_BYTES_MAX
    assert bool(three.digests("n1")) == (size > inline_bytes_max)


async def test_a_large_file_is_on_every_node(three: FakeCluster) -> None:
    stat, _ = await three.put("/a/b", BIG, parents=True, sha256=hashlib.sha256(BIG).digest(), content_type="x/y")
    assert (stat.size, stat.content_type) == (len(BIG), "x/y")
    assert [await three.read(name, "/a/b") for name in three.names] == [BIG] * 3
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))
    assert three.leader.chunk_sender.memory.used == 0


async def test_put_reports_that_it_replaced_a_file(three: FakeCluster) -> None:
    await three.put("/f", b"1")
    stat, created = await three.put("/f", BIG)
    assert (created, stat.size) == (False, len(BIG))


async def test_only_the_leader_writes(three: FakeCluster) -> None:
    for call in (
        three.services["n2"].proposer.write(MakeDirectory("/d"), WriteOptions()),
        three.services["n2"].uploads.put(CommitFile("/f", 0), UploadBody(b"x", 1), WriteOptions()),
    ):
        with pytest.raises(errors.NotLeader) as caught:
            await call
        assert caught.value.outcome == "not_applied"


async def test_write_succeeds_with_one_of_three_members_down(three: FakeCluster) -> None:
    three.network.down.add("n3")
    await three.put("/f", BIG)
    assert await three.read("n2", "/f") == BIG
    assert three.digests("n3") == set()


async def test_write_without_a_quorum_is_rejected_and_leaves_nothing_visible(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, request_deadline_s=1.0) as three:
        three.network.down |= {"n2", "n3"}
        for body in (b"small", BIG):
            with pytest.raises(errors.Unavailable) as caught:
                await three.put("/f", body)
            assert caught.value.outcome == "not_applied"
            assert caught.value.retry_after_s
        three.network.down.clear()
        with pytest.raises(errors.NotFound):
            await three.services["n1"].files.stat("/f", LINEAR)


async def test_chunks_without_a_majority_are_not_proposed(tmp_path: Path) -> None:
    """The log works, but no peer stores chunks."""
    async with fake_cluster(tmp_path, request_deadline_s=1.0) as three:
        block_puts(three, "n2", "n3")
        with pytest.raises(errors.Unavailable, match="durably on 1 member, but 2 are required") as caught:
            await three.put("/f", BIG)
        assert caught.value.outcome == "not_applied"
        unblock_puts(three, "n2", "n3")
        await until(lambda: not three.leader.replicas.counters.sent)
        await assert_all_collected(three)


async def assert_all_collected(three: FakeCluster) -> None:
    """Assert that nothing is visible and that, after the abort and the grace period, nothing is stored."""
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/f", LINEAR)
    machine = three.machines["n1"]
    await _wait_until_aborted(three)
    assert machine.revision == 0
    await collect_all_chunks(three)
    assert three.leader.chunk_sender.memory.used == 0
    assert three.leader.uploads.slots.used == 0


async def collect_all_chunks(three: FakeCluster) -> None:
    """Collect until no chunk is left. A transfer in flight may still deliver one, with its own grace period."""
    while any(three.digests(name) for name in three.names):
        await three.collect_garbage()
        await asyncio.sleep(0)


async def _wait_until_aborted(three: FakeCluster) -> None:
    with closing(Reader(three.folder / "n1" / "state.db")) as reader:
        await until(lambda: not reader.run_query(has_expired_uploads, 10**14))


async def test_a_disconnect_in_mid_body_leaves_nothing(three: FakeCluster) -> None:
    async def broken() -> AsyncIterator[bytes]:
        async for piece in pieces(BIG):
            yield piece
        raise ConnectionResetError("gone")

    with pytest.raises(ConnectionResetError):
        await three.put("/f", broken(), size=len(BIG) + 1)
    await assert_all_collected(three)


async def test_cancellation_in_mid_body_leaves_nothing(three: FakeCluster) -> None:
    stalled = asyncio.Event()

    async def stalling() -> AsyncIterator[bytes]:
        async for piece in pieces(BIG):
            yield piece
        stalled.set()
        await asyncio.Event().wait()

    upload = asyncio.create_task(three.put("/f", stalling(), size=None))
    await stalled.wait()
    upload.cancel()
    with pytest.raises(asyncio.CancelledError):
        await upload
    await assert_all_collected(three)


@pytest.mark.parametrize("data", [b"small", BIG])
async def test_body_that_differs_from_its_declared_length_is_rejected(three: FakeCluster, data: bytes) -> None:
    with pytest.raises(errors.IncompleteBody):
        await three.put("/f", pieces(data), size=len(data) + 1)
    with pytest.raises(errors.InvalidRequest):
        await three.put("/f", pieces(data), size=len(data) - 1)
    await assert_all_collected(three)


@pytest.mark.parametrize("data", [b"small", BIG])
async def test_body_with_a_wrong_digest_is_rejected(three: FakeCluster, data: bytes) -> None:
    with pytest.raises(errors.DigestMismatch) as caught:
        await three.put("/f", data, sha256=b"\0" * 32)
    assert caught.value.outcome == "not_applied"
    await assert_all_collected(three)


async def test_rejected_commit_aborts_the_upload(three: FakeCluster) -> None:
    with pytest.raises(errors.NotFound):
        await three.put("/no/f", BIG)
    await assert_all_collected(three)


@pytest.mark.parametrize("key", [None, "k"])
async def test_write_that_cannot_commit_is_rejected_before_its_body_is_read(
    three: FakeCluster, key: str | None
) -> None:
    stat, _ = await three.put("/f", b"old")
    await three.leader.proposer.propose(MakeDirectory("/d"))
    write = WriteOptions(key=key)
    read = 0

    async def counting_body() -> AsyncIterator[bytes]:
        nonlocal read
        async for piece in pieces(BIG):
            read += len(piece)
            yield piece

    with pytest.raises(errors.PreconditionFailed):
        await three.put("/f", counting_body(), size=len(BIG), if_absent=True, write=write)
    if key is None:
        with pytest.raises(errors.PreconditionFailed):
            await three.put("/f", counting_body(), size=len(BIG), if_match=stat.revision + 5)
        with pytest.raises(errors.PreconditionFailed):
            await three.put("/x", counting_body(), size=len(BIG), if_match=1)
        with pytest.raises(errors.IsADirectory):
            await three.put("/d", counting_body(), size=len(BIG))
    assert read < limits.CHUNK_BYTES
    assert three.digests("n1") == set()
    await three.leader.proposer.propose(Remove("/f"))
    if key is not None:  # a delayed duplicate must not succeed after the client has seen the rejection
        with pytest.raises(errors.PreconditionFailed):
            await three.put("/f", BIG, if_absent=True, write=write)


async def test_stale_state_of_a_new_leader_does_not_reject_a_valid_write(three: FakeCluster) -> None:
    """The new leader has not applied the removal yet, so its early check is wrong; the log decides."""
    await three.put("/f", b"old")
    three.network.down.add("n2")
    await three.leader.proposer.propose(Remove("/f"))
    three.network.down.clear()
    three.log.set_leader("n2")
    await three.put("/f", BIG, if_absent=True)
    assert await three.read("n3", "/f") == BIG


async def test_deduplicated_chunks_survive_the_abort_of_another_upload(three: FakeCluster) -> None:
    await three.put("/kept", BIG)
    with pytest.raises(errors.DigestMismatch):
        await three.put("/f", BIG, sha256=b"\0" * 32)
    await _wait_until_aborted(three)
    await three.collect_garbage()
    assert await three.read("n1", "/kept") == BIG


async def test_a_chunk_is_not_collected_between_its_put_and_its_proposal(three: FakeCluster) -> None:
    """The body stalls, time passes and every node collects garbage, but the upload still yields a complete file."""
    stalled, resume = asyncio.Event(), asyncio.Event()

    async def body() -> AsyncIterator[bytes]:
        yield BIG[: limits.CHUNK_BYTES + 1]
        stalled.set()
        await resume.wait()
        yield BIG[limits.CHUNK_BYTES + 1 :]

    upload = asyncio.create_task(three.put("/f", body(), size=len(BIG)))
    await stalled.wait()
    await until(lambda: len(three.digests("n2")) == 1)
    await three.collect_garbage()
    resume.set()
    await upload
    assert [await three.read(name, "/f") for name in three.names] == [BIG] * 3


async def test_chunks_are_resent_if_their_acknowledgements_are_too_old(three: FakeCluster) -> None:
    """The peers respond after half the grace period. The chunks may soon be collected, so they are sent again."""

    def put_requests(peer: str) -> int:
        return sum(three.network.requests[peer, kind] for kind in PUTS)

    block_puts(three, "n2", "n3")
    upload = asyncio.create_task(three.put("/f", BIG))
    await until(lambda: put_requests("n2") >= 2)
    before = put_requests("n2")
    three.clock.advance(60.0)  # more than half the grace period
    unblock_puts(three, "n2", "n3")
    await upload
    assert put_requests("n2") > before
    assert await three.read("n2", "/f") == BIG


async def test_slow_peer_does_not_delay_the_quorum_and_its_backlog_is_bounded(three: FakeCluster) -> None:
    block_puts(three, "n3")
    waited_s = waits_at("peer_bytes").total_s()
    body = os.urandom(PEER_BYTES_TRAILING_MAX + 2 * limits.CHUNK_BYTES)
    await three.put("/f", body)
    assert await three.read("n2", "/f") == body
    assert three.network.peak_in_flight["n3"] <= PEER_CHUNK_BYTES_IN_FLIGHT_MAX + 1000  # plus the digests
    assert waits_at("peer_bytes").total_s() > waited_s
    assert three.leader.replicas.counters.skipped > 0
    unblock_puts(three, "n3")
    await until(lambda: three.network.in_flight["n3"] == 0)
    await three.backfill("n3")
    assert three.digests("n3") == three.digests("n1")
    assert three.missing_chunks("n3") == 0


async def test_bytes_of_an_upload_in_flight_are_bounded(three: FakeCluster) -> None:
    """While the peers accept nothing, the body is read only up to the memory limit."""
    block_puts(three, "n2", "n3")
    taken = 0

    async def body() -> AsyncIterator[bytes]:
        nonlocal taken
        for _ in range(20 * 16):
            taken += limits.CHUNK_BYTES // 16
            yield b"x" * (limits.CHUNK_BYTES // 16)

    upload = asyncio.create_task(three.put("/f", body(), size=None))
    await until(lambda: three.leader.chunk_sender.memory.used == UPLOADS_INITIAL_BYTES)
    for _ in range(100):
        await asyncio.sleep(0)
    assert taken <= UPLOADS_INITIAL_BYTES + limits.CHUNK_BYTES
    unblock_puts(three, "n2", "n3")
    await upload
    assert taken == 20 * limits.CHUNK_BYTES
    assert three.leader.chunk_sender.memory.used == 0


async def test_uploads_beyond_the_memory_limit_wait_and_are_then_rejected(three: FakeCluster) -> None:
    async with three.leader.chunk_sender.memory.hold(limits.UPLOADS_BYTES_MAX):
        with pytest.raises(errors.Overloaded) as caught:
            await three.put("/late", BIG, write=WriteOptions(timeout_s=0.01))
        assert caught.value.outcome == "not_applied"
        waiting = asyncio.create_task(three.put("/patient", BIG))
        await asyncio.sleep(0.01)
    await waiting
    assert await three.read("n3", "/patient") == BIG


async def test_ack_all_is_rejected_unless_every_member_is_reachable(three: FakeCluster) -> None:
    ack_all = WriteOptions(ack="all")
    for body in (b"small", b"", BIG):
        await three.put("/f", body, write=ack_all)
        assert await three.read("n3", "/f") == body
    assert three.digests("n3") == three.digests("n1") == three.digests("n2")
    three.network.down.add("n3")
    for body in (b"small 2", BIG[1:]):
        with pytest.raises(errors.Unavailable, match="n3") as caught:
            await three.put("/g", body, write=ack_all)
        assert caught.value.outcome == "not_applied"
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/g", LINEAR)


@pytest.mark.parametrize("size", [0, 70_000])
async def test_ack_all_waits_for_the_log_entry_on_every_member(three: FakeCluster, size: int) -> None:
    """A member that has the chunks but not the entry would not have the file."""
    three.log.slow.add("n3")
    write = WriteOptions(key="k", ack="all", timeout_s=1.0)
    with pytest.raises(errors.Unavailable, match="n3 did not confirm") as caught:
        await three.put("/f", bytes(size), write=write)
    assert caught.value.outcome == "applied"
    with pytest.raises(errors.Unavailable):
        await three.leader.proposer.write(Remove("/f"), WriteOptions(key="r", ack="all", timeout_s=1.0))
    three.log.slow.clear()
    three.log.catch_up("n3")
    stat, created = await three.put("/f", bytes(size), write=write)
    assert (stat.size, created) == (size, True)


async def test_retry_with_the_same_key_replays_the_result_without_reading_the_body(three: FakeCluster) -> None:
    write = WriteOptions(key="k")
    first = await three.commit("/f", BIG, write=write)
    assert not first.replayed
    read = 0

    async def counting_body() -> AsyncIterator[bytes]:
        nonlocal read
        async for piece in pieces(BIG):
            read += len(piece)
            yield piece

    assert await three.commit("/f", counting_body(), size=len(BIG), write=write) == replace(first, replayed=True)
    assert read < limits.CHUNK_BYTES
    assert await three.commit("/f", pieces(BIG), size=None, write=write) == replace(first, replayed=True)
    for path, body in (("/other", BIG), ("/f", BIG + b"x"), ("/f", b"small")):
        with pytest.raises(errors.KeyReused):
            await three.put(path, body, write=write)


async def test_lost_result_is_an_unknown_outcome_that_a_retry_resolves(three: FakeCluster) -> None:
    three.log.responses_to_drop = 1
    write = WriteOptions(key="k")
    with pytest.raises(errors.UnknownOutcome) as caught:
        await three.put("/f", b"small", write=write)
    assert caught.value.outcome == "unknown"
    assert (await three.commit("/f", b"small", write=write)).replayed


async def test_unknown_outcome_before_the_commit_is_reported_as_not_applied(three: FakeCluster) -> None:
    three.log.responses_to_drop = 1  # the result of starting the upload
    with pytest.raises(errors.Unavailable) as caught:
        await three.put("/f", BIG)
    assert caught.value.outcome == "not_applied"
    with pytest.raises(errors.NotFound):
        await three.leader.files.stat("/f", STALE)


async def test_concurrent_attempts_with_the_same_key_commit_once(three: FakeCluster) -> None:
    write = WriteOptions(key="k")
    first, second = await asyncio.gather(three.put("/f", BIG, write=write), three.put("/f", BIG, write=write))
    assert first == second
    await _wait_until_aborted(three)
    assert three.machines["n1"].revision == 1


async def test_an_upload_whose_leader_died_expires(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, upload_expiry_s=10.0) as three:
        stalled = asyncio.Event()

        async def stalling() -> AsyncIterator[bytes]:
            async for piece in pieces(BIG):
                yield piece
            stalled.set()
            await asyncio.Event().wait()

        upload = asyncio.create_task(three.put("/f", stalling(), size=None))
        await stalled.wait()
        await until(lambda: len(three.digests("n2")) >= 2)
        three.network.down.add("n1")
        three.log.set_leader("n2")
        upload.cancel()
        await asyncio.gather(upload, return_exceptions=True)
        await three.services["n2"].retention.expire_uploads()
        three.clock.advance(11.0)
        await three.services["n2"].retention.expire_uploads()
        three.network.down.clear()
        await collect_all_chunks(three)


async def test_an_upload_that_keeps_receiving_a_few_bytes_does_not_expire(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, upload_expiry_s=10.0) as three:
        head = BIG[: limits.INLINE_BYTES_MAX + 1]

        async def trickling() -> AsyncIterator[bytes]:
            yield head
            for _ in range(10):
                three.clock.advance(3.0)
                yield b"line\n"
                await asyncio.sleep(0.1)  # for the chunk to enter the log
                await three.leader.retention.expire_uploads()

        await three.put("/f", trickling(), size=None)
        assert await three.read("n1", "/f") == head + b"line\n" * 10


async def test_directory_rename_copy_metadata_and_remove_commands_are_applied(three: FakeCluster) -> None:
    async def do(command: Command) -> tuple[Code, Stat | None]:
        result = await three.leader.proposer.write(command, WriteOptions())
        return result.code, result.stat

    assert (await do(MakeDirectory("/d/e", parents=True)))[0] is Code.CREATED
    assert (await do(MakeDirectory("/d", exist_ok=True)))[0] is Code.OK
    await three.put("/d/e/f", BIG)
    _, moved = await do(Rename("/d", "/m"))
    assert moved is not None
    assert moved.path == "/m"
    _, copied = await do(Copy("/m/e/f", "/copy"))
    assert copied is not None
    assert copied.size == len(BIG)
    _, changed = await do(SetMetadata("/copy", {"a": "b"}))
    assert changed is not None
    assert changed.metadata == {"a": "b"}
    with pytest.raises(errors.DirectoryNotEmpty):
        await do(Remove("/m", "directory"))
    with pytest.raises(errors.InvalidRequest):
        await do(Rename("/m", "/m/e/x"))
    await do(Remove("/m", recursive=True))
    assert await three.read("n2", "/copy") == BIG
    with pytest.raises(errors.PreconditionFailed):
        await do(Remove("/copy", "file", if_match=10**6))


def test_chunks_are_named_by_content_only() -> None:
    assert hash_chunk(b"x") == hash_chunk(memoryview(b"x")) != hash_chunk(b"y")
