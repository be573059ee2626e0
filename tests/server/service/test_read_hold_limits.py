"""The bounds on a node's read holds, which clients could otherwise make grow without end."""

import tracemalloc

import pytest

from raftfs import errors, limits
from raftfs.server.service.garbage_collection.hold_report import HOLD_REPORT_READERS_MAX, update_hold_report
from raftfs.server.service.read_holds import READ_HOLDS_MAX, Claim, ReadHolds
from raftfs.server.state.commands import ReadHold
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.support.three_services import LINEAR, FakeCluster

MIB = 1024 * 1024


async def test_open_files_beyond_the_limit_are_rejected_while_downloads_keep_their_holds(three: FakeCluster) -> None:
    stat, _ = await three.put("/f", bytes(2 * limits.CHUNK_BYTES))
    files = three.leader.files
    for revision in range(READ_HOLDS_MAX):
        files.holds.renew(Claim(ReadHold("/other", revision), False, f"token {revision % 4}", "open"), 1000)
    with pytest.raises(errors.Conflict, match="too many open files"):
        files.hold_open_entry(stat, stat.revision)
    opened = await files.open("/f", LINEAR)
    async for _ in opened.read(0, stat.size):
        assert "/f" in {claim.hold.path for claim in files.holds.ages_s()}


async def test_long_paths_take_no_more_memory_than_short_ones() -> None:
    holds = ReadHolds()
    tracemalloc.start()
    try:
        for number in range(READ_HOLDS_MAX):
            holds.renew(Claim(ReadHold(f"/{number:04000}", 1), False, "", "open"), 1000)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes < 8 * MIB


async def test_held_directories_are_few_because_each_step_of_pruning_reads_them_all() -> None:
    holds = ReadHolds()
    claims = [Claim(ReadHold("/d", revision), True, "", "listing") for revision in range(READ_HOLDS_MAX)]
    assert sum(holds.renew(claim, 1000) for claim in claims) <= 2048


async def test_status_names_a_bounded_number_of_readers(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    for number in range(HOLD_REPORT_READERS_MAX + 1):
        three.leader.files.holds.renew(Claim(ReadHold("/f", old.revision), False, f"token {number}", "open"), 1000)
    await three.leader.retention.holds.publish(will_prune=True)
    await three.put("/f", b"new")
    await update_hold_report(three.leader.context)
    assert len(three.leader.files.holds.delaying) == HOLD_REPORT_READERS_MAX


async def test_hold_that_is_not_renewed_stops_keeping_data(three: FakeCluster) -> None:
    old, _ = await three.put("/f", b"old")
    claim = Claim(ReadHold("/f", old.revision), False, "", "open")
    three.leader.files.holds.renew(claim, 1000)
    await three.leader.retention.holds.publish(will_prune=True)
    assert three.leader.reader.run_query(load_read_holds)
    three.leader.files.holds.renew(claim, 0)
    await three.leader.retention.holds.publish(will_prune=True)
    assert not three.leader.reader.run_query(load_read_holds)
