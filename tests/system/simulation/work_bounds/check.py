"""Measures all probes on a state of a given size, and compares the costs at two sizes."""

from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final, get_args

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Command
from tests.fault_injection.checkers.invariants import Violation
from tests.system.simulation.work_bounds.command_probes import probe_commands
from tests.system.simulation.work_bounds.large_state import build_large_state
from tests.system.simulation.work_bounds.metered_store import Cost, MeteredStore
from tests.system.simulation.work_bounds.query_probes import probe_queries

SMALL_SIZE: Final = 70
"""The smallest state in which every probe reaches its limits, and fills its buffers for reading ahead."""

_INSTRUCTIONS_MAX: Final = 20_000
_INSTRUCTIONS_PER_ENTRY_BYTE: Final = 10
_CHANGED_ROWS_MAX: Final = 500
_GROWTH_MAX: Final = 1.2
_PRUNE_GROWTH_MAX: Final = 1.7  # the steps of background work consist of other rows at each size
_GROWTH_SLACK: Final = Cost(instructions=100, changed_rows=10)


def measure_costs(
    path: Path, size: int, plant: Callable[[StateMachine], None] = lambda _machine: None
) -> dict[str, Cost]:
    """Return the cost of each probe, on a new database at ``path``. Raises Violation if a command has no probe."""
    with closing(MeteredStore(path, size)) as store:
        plant(store.machine)
        build_large_state(store)
        probe_queries(store)
        probe_commands(store)
    if missing := sorted(kind.__name__ for kind in {*get_args(Command)} - store.probed_commands):
        raise Violation("bounded work", f"add probes for these commands: {', '.join(missing)}")
    return store.costs


def find_unbounded(small: Mapping[str, Cost], large: Mapping[str, Cost]) -> dict[str, tuple[Cost, Cost]]:
    """Return the probes that exceed the fixed bound or that cost more in the larger state, with both costs."""
    return {
        name: (small[name], cost)
        for name, cost in large.items()
        if _exceeds_bound(cost) or _grows(name, small[name], cost)
    }


def _exceeds_bound(cost: Cost) -> bool:
    instructions_max = _INSTRUCTIONS_MAX + _INSTRUCTIONS_PER_ENTRY_BYTE * cost.entry_bytes
    return cost.instructions > instructions_max or cost.changed_rows > _CHANGED_ROWS_MAX + cost.entry_bytes


def _grows(name: str, small: Cost, large: Cost) -> bool:
    factor = _PRUNE_GROWTH_MAX if name.startswith("Prune") else _GROWTH_MAX
    if large.instructions > factor * small.instructions + _GROWTH_SLACK.instructions:
        return True
    return large.changed_rows > factor * small.changed_rows + _GROWTH_SLACK.changed_rows
