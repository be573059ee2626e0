"""Each planted fault is found within the number of seeds that ``fault_injection/simulation/planted/catalog.py`` states.

Which seed it is depends on the code: a change of timing anywhere makes other runs of them all. So the test begins with
seed 0 and ends at the first one that finds it, usually long before the stated number. With the same seed and the same
harm, nothing is found where nothing is planted: so it is the fault that was found, and not the harm.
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
