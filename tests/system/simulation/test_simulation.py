"""Simulation runs violate no guarantee, cover every kind of fault, and are determined by their seed.

To run more seeds: ``python -m tests.fault_injection.simulate --seeds 1000``.
"""

import random
import subprocess
import sys

import pytest

from tests.fault_injection.simulate import main
from tests.fault_injection.simulation import Simulation, SimulationFailed
from tests.fault_injection.simulation.coverage import EVENT_KINDS, sum_event_counts
from tests.fault_injection.simulation.planted.catalog import PLANTED_BUGS
from tests.fault_injection.simulation.simulation import BugSpec

FIXED_SEEDS = (*range(80), 144, 157, 205, 360, 300885, 401322, 167509855)
"""144: a lifecycle rule deletes files. 157, 205, 360: membership changes with a placement table; some of these request
the removal of a drained member. 300885: a machine is wiped and added again just after its old process was last heard.
401322: a node lags by hundreds of large entries when the faults end. 167509855: power is lost while page checksums are
written."""
LEADERSHIP_TRANSFER_SEED = 10
"""A leader with a failing disk picks one of several equal successors, a choice that once depended on set order."""
RANDOM_SEED_COUNT = 20
"""These seeds differ in every test run. A failure is a real finding, and its message says how to reproduce it."""
QUICK_SEEDS = FIXED_SEEDS[:4]
LARGE_FILE_SEEDS = (24, 46)


def test_quick_seeds_violate_no_guarantee() -> None:
    acknowledged = sum(Simulation(seed).run().acknowledged for seed in QUICK_SEEDS)
    assert acknowledged > 10 * len(QUICK_SEEDS)


def test_large_files_are_read_back_correctly() -> None:
    seen = sum_event_counts(Simulation(seed).run() for seed in LARGE_FILE_SEEDS)
    assert min(seen["large file: changed"], seen["large file: read"], seen["chunk: relayed"]) > 0


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", [10, 11])
def test_pending_read_completes_when_all_other_members_are_removed(seed: int) -> None:
    Simulation(seed, plant=BugSpec(uploads=True, nodes=5, changes=("remove",), harm=("fill_disk", "pause"))).run()


@pytest.mark.deep
def test_fixed_seeds_violate_no_guarantee_and_cover_every_kind_of_fault() -> None:
    reports = [Simulation(seed).run() for seed in FIXED_SEEDS]
    assert sum(report.acknowledged for report in reports) > 10 * len(FIXED_SEEDS)  # progress despite faults
    seen = sum_event_counts(reports)
    assert set(seen) == set(EVENT_KINDS), "each kind has its line in KINDS"
    assert not [kind for kind in EVENT_KINDS if not seen[kind]]


@pytest.mark.deep
def test_random_seeds_violate_no_guarantee() -> None:
    first = random.SystemRandom().randrange(2**32)
    print(f"seeds {first} to {first + RANDOM_SEED_COUNT - 1}")
    for seed in range(first, first + RANDOM_SEED_COUNT):
        Simulation(seed).run()


@pytest.mark.deep
def test_same_seed_produces_the_same_run_in_any_process() -> None:
    code = (
        f"from tests.fault_injection.simulation import Simulation; print(Simulation({LEADERSHIP_TRANSFER_SEED}).run())"
    )
    runs = [
        subprocess.run(
            [sys.executable, "-c", code],
            env={"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed in ("1", "2")
    ]
    assert runs[0] == runs[1] != ""


@pytest.mark.deep
def test_different_seeds_produce_different_traces() -> None:
    assert Simulation(1).run().trace_hash != Simulation(2).run().trace_hash


def _first_failure(name: str) -> SimulationFailed:
    for seed in range(PLANTED_BUGS[name].max_seeds):
        try:
            Simulation(seed, plant=PLANTED_BUGS[name].spec).run()
        except SimulationFailed as failure:
            return failure
    raise AssertionError(f"{name} was not found")


@pytest.mark.deep
def test_failure_is_reproducible_with_the_printed_command(capsys: pytest.CaptureFixture[str]) -> None:
    name = "rule 5: no pre-vote"
    failure = _first_failure(name)
    assert main(["--seed", str(failure.seed), "--plant", name]) == 1
    output = capsys.readouterr().out
    assert failure.detail in output
    assert f'again: python -m tests.fault_injection.simulate --seed {failure.seed} --trace --plant "{name}"' in output


@pytest.mark.deep
def test_parallel_jobs_produce_the_same_output_as_one_job(capsys: pytest.CaptureFixture[str]) -> None:
    outputs = []
    for jobs in ("1", "2"):
        assert main(["--seeds", "6", "--from", "3", "--coverage", "--jobs", jobs]) == 0
        outputs.append(capsys.readouterr().out.rpartition(";")[0])
    assert outputs[0] == outputs[1]
    assert "6 seeds kept every promise" in outputs[0]
