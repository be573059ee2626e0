"""A file of one chunk is written with one transfer and one log entry."""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import Caller
from raftfs.server.state.commands import (
    ChunkRef,
    Command,
    CommitChunk,
    CommitFile,
    Grant,
    SetPlacement,
    SetQuota,
    decode_envelope,
)
from tests.support.three_services import FakeCluster, fake_cluster, until

DATA = os.urandom(100_000)
KEYED = WriteOptions(key="k")


def logged(cluster: FakeCluster) -> list[type[Command]]:
    return [type(decode_envelope(command).command) for _, command in cluster.log.entries]


@pytest.mark.parametrize("size", [limits.INLINE_FILE_BYTES_MAX + 1, limits.CHUNK_BYTES])
@pytest.mark.parametrize("name", [None, "resumable"])
async def test_it_takes_one_log_entry_and_no_read_barrier(three: FakeCluster, size: int, name: str | None) -> None:
    data = os.urandom(size)
    await three.put("/f", data, write=KEYED, name=name)
    assert (logged(three), three.log.barriers) == ([CommitChunk], 0)
    assert [await three.read(member, "/f") for member in three.names] == [data] * 3
    assert three.leader.chunk_sender.memory.used == 0


async def test_a_retry_returns_the_first_result_even_from_a_leader_that_lags(three: FakeCluster) -> None:
    three.log.slow.add("n2")
    three.log.responses_to_drop = 1
    with pytest.raises(errors.UnknownOutcome):
        await three.commit("/f", DATA, write=KEYED, if_absent=True)
    first = await three.commit("/f", DATA, write=KEYED, if_absent=True)
    assert first.replayed
    three.log.slow.clear()
    three.log.set_leader("n2")
    assert await three.commit("/f", DATA, write=KEYED, if_absent=True) == replace(first, replayed=True)
    assert three.machines["n2"].revision == 1


async def test_a_quota_costs_no_log_entry_and_rejects_before_the_chunk_is_stored(three: FakeCluster) -> None:
    await three.leader.proposer.propose(SetQuota("/", bytes=len(DATA) + 1))
    await three.put("/d/fits", DATA, parents=True)
    assert logged(three) == [SetQuota, CommitChunk]
    with pytest.raises(errors.QuotaExceeded):
        await three.put("/d/too much", DATA[::-1])
    assert three.digests("n1") == {hash_chunk(DATA)}


async def test_the_command_requires_the_writer_role_for_its_path(three: FakeCluster) -> None:
    command = CommitChunk(CommitFile("/theirs", 1), ChunkRef(bytes(32), 1))
    with three.leader.access.acting_as(Caller("mine", [Grant("writer", "/mine")])), pytest.raises(errors.Forbidden):
        await three.leader.proposer.propose(command)


async def test_an_interrupted_body_of_a_named_upload_can_be_resumed(three: FakeCluster) -> None:
    async def cut_off() -> AsyncIterator[bytes]:
        yield DATA[:60_000]
        raise errors.IncompleteBody("the connection was lost")

    with pytest.raises(errors.IncompleteBody):
        await three.put("/f", cut_off(), size=len(DATA), name="u")
    await three.put("/f", DATA[60_000:], offset=60_000, name="u")
    assert await three.read("n2", "/f") == DATA


async def test_the_chunk_is_sent_again_if_its_members_start_draining(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 4) as four:
        await four.leader.proposer.propose(SetPlacement(0, 2, [["n1", "n2"]] * 256))
        four.network.block("n2", "chunk.put", done=True)
        put = asyncio.create_task(four.put("/f", DATA, write=KEYED))
        await until(lambda: bool(four.digests("n2")))
        await four.leader.proposer.propose(SetPlacement(1, 2, [["n3", "n4"]] * 256, ["n1", "n2"]))
        four.network.unblock("n2", "chunk.put")
        await put
        assert logged(four).count(CommitChunk) == 2
        assert four.digests("n3") == four.digests("n4") == {hash_chunk(DATA)}


@pytest.mark.parametrize("is_committed", [True, False])
async def test_the_chunk_of_a_proposal_that_timed_out_is_kept_until_it_is_decided(
    three: FakeCluster, is_committed: bool
) -> None:
    three.log.uncommitted = []
    with pytest.raises(errors.UnknownOutcome):
        await three.put("/f", DATA)
    await three.collect_garbage()
    late, three.log.uncommitted = three.log.uncommitted[0], None
    if is_committed:
        three.log.append("n1", late)
    await until(lambda: not three.leader.cluster.undecided_chunks())
    await three.collect_garbage()
    assert [len(three.digests(member)) for member in three.names] == [is_committed] * 3
