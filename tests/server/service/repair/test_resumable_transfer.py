"""A state transfer resumes where it was interrupted, and the members retain their logs until it is complete."""

import asyncio
import itertools
import os
import random
import re
import shutil
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import msgspec
import pytest

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.errors import NotFound, Unavailable
from raftfs.server.service.repair.log_retention import SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_LOG_S_MAX
from raftfs.server.service.repair.state_snapshot_installation import install_state_snapshot
from raftfs.server.service.repair.state_snapshot_protocol import PieceRequest, StateSnapshotInfo
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.reads.entries import stat_path
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.server.service.repair.journals import build_journal
from tests.support.three_services import FakeCluster, fake_cluster, until

PIECE = limits.SNAPSHOT_PIECE_BYTES


class Link:
    """The network between n2 and its source n1. ``pieces`` records the requested pieces, and ``faults`` changes the
    next responses for a piece."""

    def __init__(self, three: FakeCluster) -> None:
        self.pieces: list[int] = []
        self.faults: dict[int, list[Callable[[bytes], bytes]]] = {}
        self._read = three.network.handlers["n1", "snapshot.read"]
        three.network.handlers["n1", "snapshot.read"] = self._on_read

    async def _on_read(self, peer: str, payload: memoryview) -> bytes:
        piece = msgspec.msgpack.decode(payload, type=PieceRequest).offset // PIECE
        self.pieces.append(piece)
        response = await self._read(peer, payload)
        return self.faults[piece].pop(0)(response) if self.faults.get(piece) else response


def lose_connection(_response: bytes) -> bytes:
    raise Unavailable("the connection was lost")


def flip_last_bit(response: bytes) -> bytes:
    return response[:-1] + bytes([response[-1] ^ 1])


async def leave_behind(three: FakeCluster) -> Link:
    """Make n2 lag behind a state of three pieces."""
    three.log.slow.add("n2")
    await three.put("/f", b"1")
    with three.machines["n1"].node_local_transaction() as (db, _):
        db.execute("CREATE TABLE filler AS SELECT ? AS data", (random.Random(1).randbytes(2 * PIECE),))
    return Link(three)


async def interrupt_at_last_piece(three: FakeCluster) -> Link:
    """Let n2 fetch two pieces, and restart it."""
    link = await leave_behind(three)
    link.faults[2] = [lose_connection]
    three.services["n2"].snapshot_fetcher.start_catch_up("n1")
    await until(lambda: link.pieces == [0, 1, 2] and not link.faults[2])
    await three.restart("n2")
    assert not install_state_snapshot(three.folder / "n2")
    link.pieces.clear()
    return link


async def catch_up(three: FakeCluster) -> None:
    """Keep telling n2 that it needs a snapshot, as the leader does, until it has one."""
    fetcher = three.services["n2"].snapshot_fetcher
    while not fetcher.restart_needed.is_set():
        assert three.log.leader is not None
        fetcher.start_catch_up(three.log.leader)
        await asyncio.sleep(0.01)


def snapshots_requested(three: FakeCluster) -> dict[str, int]:
    return {peer: count for (peer, kind), count in three.network.requests.items() if kind == "snapshot.open"}


def retained_indexes(three: FakeCluster) -> list[int | None]:
    return [three.services[name].context.consensus.retention.retained_index for name in ("n1", "n3")]


async def run_source_rounds(three: FakeCluster) -> None:
    for name in ("n1", "n3"):
        await three.services[name].state_snapshot_source.run_round()


def assert_is_installed(data_dir: Path) -> None:
    assert (data_dir / "state.db-sums").exists()
    assert not (data_dir / "snapshot").exists()
    for _ in range(2):  # the first start must not change a page without its checksum
        StateMachine(data_dir / "state.db", verify_reads=False).close()
    with closing(Reader(data_dir / "state.db")) as reader:
        assert reader.run_query(stat_path, "/f") is not None


async def test_transfer_resumes_after_a_lost_connection_and_reports_its_progress(three: FakeCluster) -> None:
    link = await leave_behind(three)
    link.faults = {0: [flip_last_bit], 1: [lose_connection]}
    three.services["n2"].snapshot_fetcher.start_catch_up("n1")
    await until(lambda: not link.faults[1])
    progress = {member.id: member.state_transfer for member in (await three.leader.cluster.status()).members}
    assert re.fullmatch(r"4 of \d MiB \(4\d %\) received from n1", progress.pop("n2"))
    assert progress == {"n1": None, "n3": None}
    await catch_up(three)
    assert link.pieces == [0, 0, 1, 1, 2]
    assert snapshots_requested(three) == {"n1": 1}


@pytest.mark.parametrize(("kept_bytes", "fetched"), [(2 * PIECE, [2]), (PIECE + 5000, [1, 2])])
async def test_transfer_resumes_after_a_restart_with_the_pieces_that_reached_the_disk(
    three: FakeCluster, kept_bytes: int, fetched: list[int]
) -> None:
    link = await interrupt_at_last_piece(three)
    os.truncate(three.folder / "n2" / "snapshot" / "incoming.db", kept_bytes)
    await catch_up(three)
    assert link.pieces == fetched
    assert snapshots_requested(three) == {"n1": 1}


async def test_transfer_continues_from_the_former_leader(three: FakeCluster) -> None:
    link = await interrupt_at_last_piece(three)
    three.log.set_leader("n3")
    await catch_up(three)
    assert link.pieces == [2]
    assert snapshots_requested(three) == {"n1": 1}


@pytest.mark.deep
@pytest.mark.parametrize("obstacle", ["source is down", "source has restarted", "log is compacted"])
async def test_transfer_starts_over_if_it_cannot_resume(three: FakeCluster, obstacle: str) -> None:
    await interrupt_at_last_piece(three)
    three.log.set_leader("n3")
    await three.put("/later", b"2")
    if obstacle == "source is down":
        three.network.down.add("n1")
    elif obstacle == "source has restarted":
        await three.restart("n1")
    else:
        three.log.compacted_index = len(three.log.entries)
    fetching = asyncio.create_task(catch_up(three))
    while not fetching.done():
        three.clock.advance(1)
        await asyncio.wait([fetching], timeout=0.2)
    assert snapshots_requested(three) == {"n1": 1, "n3": 1}


async def test_download_is_deleted_once_the_log_has_reached_it(three: FakeCluster) -> None:
    await interrupt_at_last_piece(three)
    fetcher = three.services["n2"].snapshot_fetcher
    await fetcher.run_round()
    assert (three.folder / "n2" / "snapshot").exists()
    three.log.catch_up("n2")
    await fetcher.run_round()
    assert not (three.folder / "n2" / "snapshot").exists()
    assert fetcher.describe_progress() is None


async def test_piece_of_another_snapshot_with_the_same_number_is_not_served(three: FakeCluster) -> None:
    response = await three.network.deliver("n2", "n1", "snapshot.open", b"")
    info = msgspec.msgpack.decode(response, type=StateSnapshotInfo)
    request = msgspec.msgpack.encode(PieceRequest(info.number, 0, bytes(32)))
    with pytest.raises(NotFound):
        await three.network.deliver("n2", "n1", "snapshot.read", request)


class Crash(BaseException):
    pass


async def test_installation_brings_the_page_checksums_whenever_it_crashes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with fake_cluster(tmp_path) as three:
        three.log.slow.add("n2")
        await three.put("/f", b"1")
        await catch_up(three)
    build_journal(tmp_path / "n2", 0)
    for crash_at in itertools.count():
        data_dir = Path(shutil.copytree(tmp_path / "n2", tmp_path / "copy", ignore=shutil.ignore_patterns("chunks")))
        calls = itertools.count(-crash_at)
        caplog.clear()

        def crash(_kind: str, _path: Path, calls: itertools.count[int] = calls) -> None:
            if next(calls) == 0:
                raise Crash

        with fsync.simulated(WatchedKernel(crash)), suppress(Crash):
            install_state_snapshot(data_dir)
        install_state_snapshot(data_dir)
        assert_is_installed(data_dir)
        shutil.rmtree(data_dir)
        if next(calls) <= 0:
            break
    assert crash_at > 5
    assert "page checksums" not in caplog.text, "the last run was not interrupted"


async def test_voters_retain_their_logs_until_the_recipient_has_caught_up(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, journal_segment_bytes=65536) as three:
        three.log.slow.add("n2")
        await three.put("/f", b"1")
        index = len(three.log.entries)
        await catch_up(three)
        three.clock.advance(SNAPSHOT_LOG_S_MAX - 1)
        await run_source_rounds(three)
        assert retained_indexes(three) == [index, index]
        assert not (tmp_path / "n1" / "snapshot-out").exists()

        await three.put("/g", b"2")
        three.log.catch_up("n2")
        for number in range(3):
            await three.put(f"/meanwhile-{number}", bytes(30_000))
        await run_source_rounds(three)
        assert retained_indexes(three) == [index + 1, index + 1], "it has the snapshot, but is still far behind"

        three.log.catch_up("n2")
        await run_source_rounds(three)
        assert retained_indexes(three) == [None, None]


async def test_log_is_not_retained_for_ever(three: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    three.log.slow.add("n2")
    await three.put("/f", b"1")
    await catch_up(three)
    three.clock.advance(SNAPSHOT_LOG_S_MAX + 1)
    await run_source_rounds(three)
    assert retained_indexes(three) == [None, None]
    assert "no longer retaining the Raft log for n2" in caplog.text


async def test_log_and_snapshot_are_released_before_they_fill_the_disk(three: FakeCluster) -> None:
    three.log.slow.add("n2")
    await three.put("/f", b"1")
    index = len(three.log.entries)
    await catch_up(three)
    for number in range(2 * SNAPSHOT_LOG_BYTES_MIN // 30_000):
        await three.put(f"/meanwhile-{number}", bytes(30_000))
    space = three.spaces["n1"]
    three.volumes["n1"].free_bytes = space.reserve_bytes + SNAPSHOT_LOG_BYTES_MIN
    space.refresh()
    await run_source_rounds(three)
    assert retained_indexes(three) == [None, index]
    assert not (three.folder / "n1" / "snapshot-out").exists()
