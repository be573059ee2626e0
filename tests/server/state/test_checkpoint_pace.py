"""The size of the WAL follows the speed of the disk."""

from __future__ import annotations

import itertools
import os

import pytest

from raftfs.server.state.commands import Code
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
