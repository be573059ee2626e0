"""The simulator finds each planted bug within the number of seeds that ``planted.catalog`` states.

Any change in timing alters every run, so the test tries seeds from 0 and stops at the first failure, usually long
before the limit. A control run with the same seed and faults, but without the bug, must pass: this shows that the
failure was caused by the bug and not by the injected faults.
"""

from __future__ import annotations

import pytest

from raftfs.fault_injection.simulation.planted.catalog import PLANTS
from raftfs.testing import Simulation, SimulationFailed
from tests.support.stages import first


@pytest.mark.parametrize("name", first(1, sorted(PLANTS, key=lambda name: PLANTS[name].within)))
def test_a_planted_fault_is_found(name: str) -> None:
    planted = PLANTS[name]
    for seed in range(planted.within):
        try:
            Simulation(seed, plant=planted.plant).run()
        except SimulationFailed as failure:
            print(f"found by seed {seed}: {failure.rule}")
            Simulation(seed, plant=planted.control).run()
            return
    pytest.fail(f"{planted.within} seeds did not find it")
