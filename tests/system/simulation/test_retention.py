"""Whatever commands follow, a retained version and every file of a locked snapshot reads as it was written."""

import sqlite3
from collections import Counter
from pathlib import Path
from typing import get_args

import pytest

from raftfs.errors import Pruned
from raftfs.server.state.commands import Command, Operation
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation import Simulation
from tests.fault_injection.simulation.checks.retention import never_accepted
from tests.fault_injection.simulation.planted.retention_faults import RETENTION_BUGS
from tests.fault_injection.simulation.simulation import RETENTION_SCENARIO
from tests.fault_injection.simulation.workloads.command_generators import GENERATORS, OPERATION_GENERATORS
from tests.system.simulation.state_search import StateSearch

SCRIPTS = 600
SEEDS_MAX = 20
QUICK_SEED = 4
READS = ("retained version read", "locked snapshot read", "kept version read", "read beside a hold pruned")


def test_every_command_has_a_generator() -> None:
    assert set(GENERATORS) == set(get_args(Command))
    assert set(OPERATION_GENERATORS) == set(get_args(Operation))


def test_every_command_and_optional_field_is_accepted_while_versions_are_retained(tmp_path: Path) -> None:
    counts = Counter[str]()
    for seed in range(SEEDS_MAX):
        counts += StateSearch(seed, tmp_path / f"{seed}.db").run(SCRIPTS)
        missing = [name for kind in get_args(Command) for name in never_accepted(kind, counts)]
        missing += [read for read in READS if not counts[read]]
        if not missing:
            return
    pytest.fail(f"extend the generators: {missing} never occurred")


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(100, 160))
def test_state_machine_retains_what_is_locked(tmp_path: Path, seed: int) -> None:
    StateSearch(seed, tmp_path / "state.db").run(SCRIPTS)


def test_cluster_retains_what_is_locked_under_faults() -> None:
    reports = (Simulation(seed, plant=RETENTION_SCENARIO).run() for seed in range(QUICK_SEED, SEEDS_MAX))
    assert any(report.seen.get("retained version read") for report in reports)  # stops at the first that locks a file


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(SEEDS_MAX))
def test_cluster_retains_what_is_locked_with_more_seeds(seed: int) -> None:
    Simulation(seed, plant=RETENTION_SCENARIO).run()


@pytest.mark.parametrize("name", RETENTION_BUGS)
def test_planted_bug_is_found(tmp_path: Path, name: str) -> None:
    runs = (StateSearch(seed, tmp_path / f"{seed}.db", RETENTION_BUGS[name]).run(SCRIPTS) for seed in range(SEEDS_MAX))
    # A checker's own read can meet the missing version first, and a content that is freed twice violates a constraint.
    with pytest.raises((Violation, Pruned, sqlite3.IntegrityError)):
        list(runs)
