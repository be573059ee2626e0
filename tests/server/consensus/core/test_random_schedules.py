"""Random schedules for unmodified PySyncObj, for raftfs, and for raftfs with one rule disabled.

A failure names its seed. For more seeds, run:

    RAFTFS_SCHEDULES=1000-3000 pytest -m "" tests/server/consensus/core/test_random_schedules.py
"""

from typing import Any

import pytest

from raftfs.errors import CorruptData
from raftfs.server.consensus.core.raft import SafetyViolation
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.planted.catalog import AcksBeforeDurable, TruncatesMatchingEntries
from tests.server.consensus.core.schedule_runs import STEPS, ours, quiet, run_raftfs_schedule
from tests.server.consensus.harness.plain_cluster import PySyncObjCluster, virtual_engine
from tests.server.consensus.harness.schedules import RandomSchedule
from tests.support.stages import seed_batches

__all__ = ["quiet"]  # a fixture

PYSYNCOBJ_SEEDS = range(24)


def run_pysyncobj_schedule(seed: int, **configuration: Any) -> None:
    with virtual_engine(seed) as clock:
        cluster = PySyncObjCluster(
            "abc", clock, appendEntriesUseBatch=False, appendEntriesBatchSizeBytes=200, **configuration
        )
        try:
            RandomSchedule(cluster, seed, power=True).run(STEPS)
        finally:
            cluster.close()


@pytest.mark.deep
def test_pysyncobj_violates_guarantees_in_many_schedules() -> None:
    """This shows that the schedules are harsh enough and that the checker detects violations."""
    broken = {}
    for seed in PYSYNCOBJ_SEEDS:
        try:
            run_pysyncobj_schedule(seed)
        except Violation as violation:
            if violation.rule != "liveness":  # it also leaves proposals unresolved, which another test covers
                broken[seed] = violation.rule
    assert len(broken) >= len(PYSYNCOBJ_SEEDS) / 8, broken


@pytest.mark.parametrize("seeds", ours(300))
def test_guarantees_hold_in_every_schedule(seeds: range) -> None:
    acknowledged = 0
    for seed in seeds:
        try:
            acknowledged += run_raftfs_schedule(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    assert acknowledged > 10 * len(seeds)  # the schedules still allow progress


@pytest.mark.parametrize("seeds", seed_batches(range(10_000, 10_040), 4))
def test_guarantees_hold_in_every_schedule_with_five_nodes(seeds: range) -> None:
    for seed in seeds:
        try:
            run_raftfs_schedule(seed, "abcde")
        except Exception as error:
            raise AssertionError(f"seed {seed}: {error}") from error


def test_read_index_response_from_before_a_restart_is_ignored() -> None:
    run_raftfs_schedule(1268)


@pytest.mark.deep
@pytest.mark.parametrize(
    "options",
    [{"raft": AcksBeforeDurable}, {"raft": TruncatesMatchingEntries}, {"apply_what_is_not_durable": True}],
    ids=["acknowledgements before durability", "removal of what matches", "application before durability"],
)
def test_schedules_detect_a_missing_rule(options: dict[str, Any]) -> None:
    for seed in range(400):
        try:
            run_raftfs_schedule(seed, converge=False, **options)  # faulty nodes may exchange messages forever
        except Violation, SafetyViolation, CorruptData:
            return
    pytest.fail("no schedule needed the rule")
