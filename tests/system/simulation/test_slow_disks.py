"""The simulator runs prefetching, bulk admission and the slow-leader rule, and a seed replays them exactly.

``SlowDiskScenario`` fails a run in which a small write waits behind bulk commands, a slow leader stays, or the
leadership moves among equal disks. The planted bugs "slow disks: ..." show that it can.
"""

import subprocess
import sys
from dataclasses import replace

import pytest

from raftfs import limits
from tests.fault_injection.overrides import overridden
from tests.fault_injection.simulation import Simulation
from tests.fault_injection.simulation.simulation import SHORTAGE_SCENARIO, SLOW_DISK_SCENARIO
from tests.support.stages import quick_first


@pytest.mark.parametrize("seed", quick_first(1, range(4)))
def test_small_writes_stay_fast_and_only_a_slower_leader_yields(seed: int) -> None:
    seen = Simulation(seed, plant=SLOW_DISK_SCENARIO).run().seen
    assert seen["rehearsed: bulk command"]
    assert seen["waited: prefetch"]
    assert seen["waited: bulk_admission"]
    assert seen["slow leader: stays among equals"]
    assert seen["slow leader: hands over"]


@pytest.mark.deep
def test_time_of_a_rehearsal_does_not_run_out_while_it_waits_for_a_thread() -> None:
    """Otherwise the last commands of a burst would be applied from the disk, and block the small writes."""
    with overridden(limits, PREFETCH_S_MAX=3.0):  # enough for one rehearsal, but not for those ahead of it
        Simulation(0, plant=SLOW_DISK_SCENARIO).run()


@pytest.mark.deep
def test_long_reads_survive_pruning_that_waits_for_its_rehearsal() -> None:
    seen = Simulation(0, plant=replace(SHORTAGE_SCENARIO, slow_disks=True)).run().seen
    assert seen["rehearsed: pruning"]
    assert seen["shortage: held read behind pruning"]


@pytest.mark.deep
def test_seed_replays_identically_in_any_process() -> None:
    command = [sys.executable, "-m", "tests.fault_injection.simulate", "--seed", "1", "--slow-disks"]
    reports = set()
    for hash_seed in ("1", "2"):
        environment = {"PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)}
        output = subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
        reports.add(output.splitlines()[0])
    (report,) = reports
    assert "slow leader: hands over" in report
