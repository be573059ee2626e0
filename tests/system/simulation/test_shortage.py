"""On nearly full disks, expendable history is pruned, but never under a reader."""

import pytest

from tests.fault_injection.simulation import Simulation
from tests.fault_injection.simulation.simulation import SHORTAGE_SCENARIO


@pytest.mark.parametrize("seed", range(6))
def test_long_reads_survive_the_pruning_of_expendable_history(seed: int) -> None:
    seen = Simulation(seed, plant=SHORTAGE_SCENARIO).run().seen  # which fails unless history is pruned for space
    assert seen["shortage: read in the window"]
    assert seen["shortage: held read behind pruning"]
