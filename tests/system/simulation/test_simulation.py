"""Simulation runs violate no guarantee, cover every kind of fault, and are determined by their seed.

To run more seeds: ``python -m raftfs.fault_injection.simulate --seeds 1000``.
"""

from __future__ import annotations

import random
import subprocess
import sys

import pytest

from raftfs.fault_injection.simulate import main
from raftfs.fault_injection.simulation.coverage import KINDS, total
from raftfs.fault_injection.simulation.planted.catalog import PLANTS
from raftfs.fault_injection.simulation.simulation import Plant
from raftfs.testing import Simulation, SimulationFailed

FIXED = (*range(80), 157, 205, 360, 300885, 401322, 167509855)
"""157, 205, 360: membership changes with a placement table; some of these request the removal of a drained member.
300885: a machine is wiped and added again just after its old process was last heard. 401322: a node lags by hundreds of
large entries when the faults end. 167509855: power is lost while page checksums are written."""
HANDS_OVER = 10
"""A leader with a failing disk picks one of several equal successors, a choice that once depended on set order."""
FRESH = 20
"""These seeds differ in every test run. A failure is a real finding, and its message says how to reproduce it."""
QUICK = range(8)
WITH_LARGE_FILES = (24, 46)


def test_a_few_seeds_keep_every_promise() -> None:
    acknowledged = sum(Simulation(seed).run().acknowledged for seed in QUICK)
    assert acknowledged > 10 * len(QUICK)


def test_large_files_keep_their_bytes() -> None:
    seen = total(Simulation(seed).run() for seed in WITH_LARGE_FILES)
    assert min(seen["large file: changed"], seen["large file: read"]) > 0


@pytest.mark.parametrize("seed", [10, 11])
def test_a_read_that_is_open_ends_when_all_other_members_are_removed(seed: int) -> None:
    Simulation(seed, plant=Plant(uploads=True, nodes=5, changes=("remove",), harm=("fill_disk", "pause"))).run()


@pytest.mark.deep
def test_fixed_seeds_keep_every_promise_and_meet_every_kind_of_fault() -> None:
    reports = [Simulation(seed).run() for seed in FIXED]
    assert sum(report.acknowledged for report in reports) > 10 * len(FIXED)  # progress despite faults
    seen = total(reports)
    assert set(seen) == set(KINDS), "each kind has its line in KINDS"
    assert not [kind for kind in KINDS if not seen[kind]]


@pytest.mark.deep
def test_fresh_seeds_keep_every_promise() -> None:
    first = random.SystemRandom().randrange(2**32)
    print(f"seeds {first} to {first + FRESH - 1}")
    for seed in range(first, first + FRESH):
        Simulation(seed).run()


def test_the_same_seed_is_the_same_run_in_any_process() -> None:
    code = f"from raftfs.testing import Simulation; print(Simulation({HANDS_OVER}).run())"
    runs = [
        subprocess.run(
            [sys.executable, "-c", code], env={"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True, text=True, check=True,
        ).stdout
        for hash_seed in ("1", "2")
    ]  # fmt: skip
    assert runs == [f"{Simulation(HANDS_OVER).run()}\n"] * 2


def test_another_seed_is_another_run() -> None:
    assert Simulation(1).run().trace_hash != Simulation(2).run().trace_hash


def _first_failure(name: str) -> SimulationFailed:
    for seed in range(PLANTS[name].within):
        try:
            Simulation(seed, plant=PLANTS[name].plant).run()
        except SimulationFailed as failure:
            return failure
    raise AssertionError(f"{name} was not found")


@pytest.mark.deep
def test_a_failure_says_how_to_see_it_again_and_is_the_same_again(capsys: pytest.CaptureFixture[str]) -> None:
    name = "rule 5: no pre-vote"
    failure = _first_failure(name)
    assert main(["--seed", str(failure.seed), "--plant", name]) == 1
    told = capsys.readouterr().out
    assert failure.detail in told
    assert f'again: python -m raftfs.fault_injection.simulate --seed {failure.seed} --trace --plant "{name}"' in told


@pytest.mark.deep
def test_several_processes_give_what_one_gives(capsys: pytest.CaptureFixture[str]) -> None:
    told = []
    for jobs in ("1", "2"):
        assert main(["--seeds", "6", "--from", "3", "--coverage", "--jobs", jobs]) == 0
        told.append(capsys.readouterr().out.rpartition(";")[0])
    assert told[0] == told[1]
    assert "6 seeds kept every promise" in told[0]
