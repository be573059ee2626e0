"""No client command changes the replicated paths of a standby, whatever its kind."""

from pathlib import Path

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.overrides import override
from tests.support.stages import quick_first
from tests.system.simulation.state_search import StateSearch

SCRIPTS = 150


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(2, range(40)))
def test_replicated_paths_stay_unchanged(tmp_path: Path, seed: int) -> None:
    StateSearch(seed, tmp_path / "state.db").run_on_standby(SCRIPTS, ("/", "/b")[seed % 2])


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("unchecked", "violation"),
    [(c.SetMetadata, "replicated paths"), (c.Forget, "old versions"), (c.TagVersion, "old versions")],
)
def test_command_that_the_standby_does_not_check_is_found(tmp_path: Path, unchecked: type, violation: str) -> None:
    def plant(machine: StateMachine) -> None:
        check = machine._parts.standby.check
        override(machine._parts.standby, check=lambda command: isinstance(command, unchecked) or check(command))

    runs = (StateSearch(seed, tmp_path / f"{seed}.db", plant).run_on_standby(SCRIPTS, "/") for seed in range(20))
    with pytest.raises(Violation, match=violation):
        list(runs)
