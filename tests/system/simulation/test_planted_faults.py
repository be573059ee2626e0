"""The simulator finds each planted bug within the number of seeds that ``planted.catalog`` states.

Any change in timing alters every run, so the test tries seeds from 0 and stops at the first failure, usually long
before the limit. A control run with the same seed and faults, but without the bug, must pass: this shows that the
failure was caused by the bug and not by the injected faults.
"""

import inspect

import pytest

from tests.fault_injection import simulate
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation import Simulation, SimulationFailed
from tests.fault_injection.simulation.environment import plain_pysyncobj
from tests.fault_injection.simulation.planted import catalog, chunk_faults, eviction_faults
from tests.fault_injection.simulation.planted.catalog import PLANTED_BUGS
from tests.fault_injection.simulation.planted.earlier_labels import EARLIER_LABELS
from tests.support.stages import quick_first


@pytest.mark.parametrize("name", quick_first(1, sorted(PLANTED_BUGS, key=lambda name: PLANTED_BUGS[name].max_seeds)))
def test_planted_bug_is_found_within_its_seed_limit(name: str) -> None:
    planted = PLANTED_BUGS[name]
    for seed in range(planted.max_seeds):
        try:
            Simulation(seed, plant=planted.spec).run()
        except SimulationFailed as failure:
            print(f"found by seed {seed}: {failure.rule}")
            if "AttributeError" in failure.detail:
                raise  # planting the bug failed
            Simulation(seed, plant=planted.without_bug).run()
            return
    pytest.fail(f"{planted.max_seeds} seeds did not find it")


def test_command_accepts_the_labels_of_earlier_releases() -> None:
    parser = simulate._build_parser()
    for label in EARLIER_LABELS:
        assert parser.parse_args(["--plant", label]).plant in PLANTED_BUGS


def test_methods_of_planted_classes_override_existing_methods() -> None:
    new_methods = [
        name
        for module in (catalog, chunk_faults, eviction_faults, plain_pysyncobj)
        for _, kind in inspect.getmembers(module, inspect.isclass)
        if kind.__module__ == module.__name__ and kind.__base__ is not object
        for name, value in vars(kind).items()
        if (inspect.isfunction(value) or isinstance(value, property)) and not hasattr(kind.__base__, name)
    ]
    assert new_methods == ["_tick_as_if_all_responded"]


@pytest.mark.parametrize("replace", [override, OverridingProxy])
def test_overriding_an_unknown_attribute_raises(replace) -> None:
    with pytest.raises(AttributeError, match="renamed"):
        replace(Simulation, renamed=None)
