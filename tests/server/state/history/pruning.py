"""Prunes all history that is due."""

from raftfs.server.state.commands import Code, Prune
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.server.state.driver import Driver

DAY_MS = 24 * 3600 * 1000


def prune_all(driver: Driver, after_ms: int = 0) -> int:
    """Advance the clock, prune until nothing is due, and return the number of steps."""
    driver.now_ms += after_ms
    steps = 0
    while driver.reader.run_query(needs_pruning, driver.now_ms + 1):
        result = driver.do(Prune())
        assert result.code is Code.OK
        assert result.pruned > 0
        steps += 1
    return steps
