"""The size of the WAL follows the speed of the disk."""

import itertools
import os

import pytest

from raftfs import limits
from raftfs.common.limit_waits import wait_totals_s
from raftfs.server.consensus import CommittedEntry
from raftfs.server.state.commands import Code, CommitFile, Envelope, encode
from raftfs.server.state.upkeep.checkpoint_pacing import STATE_ENTRY_CALM_BYTES, STATE_WAL_CALM_BYTES
from raftfs.server.state_applier import StateApplier
from tests.server.state.driver import Driver


@pytest.mark.parametrize(("checkpoint_s", "is_growing"), [(0.01, True), (2.0, False)])
def test_wal_grows_only_if_checkpoints_are_fast(driver: Driver, checkpoint_s: float, is_growing: bool) -> None:
    ticks = itertools.count()
    driver.machine.pacer.adapt_to_disk(lambda: next(ticks) * checkpoint_s)
    emptied_at = []
    for number in range(1000):
        assert driver.put(f"/{number}", os.urandom(60_000)).code is Code.CREATED
        if number and driver.machine.wal.is_empty():
            emptied_at.append(number)
        if len(emptied_at) == 2:
            break
    first, second = emptied_at
    assert (second - first > 1.5 * first) == is_growing


@pytest.mark.parametrize(
    ("size", "bytes_max"),
    [(STATE_ENTRY_CALM_BYTES // 2, STATE_WAL_CALM_BYTES), (60_000, limits.STATE_WAL_BYTES)],
    ids=["small entries", "large entries"],
)
def test_wal_is_emptied_at_its_limit(driver: Driver, size: int, bytes_max: int) -> None:
    applier = StateApplier(driver.machine)
    waited_s = wait_totals_s()["wal_checkpoint"]
    while not applier.needs_maintenance:
        assert driver.machine.wal.unsynced_bytes() < bytes_max
        index = applier.applied_index + 1
        write = CommitFile(f"/{index}", size, os.urandom(size))
        applier.apply([CommittedEntry(index, 1, [encode(Envelope(write, driver.now_ms))])])
    assert wait_totals_s()["wal_checkpoint"] == waited_s
    applier.run_maintenance()
    assert driver.machine.wal.is_empty()
    assert wait_totals_s()["wal_checkpoint"] > waited_s
