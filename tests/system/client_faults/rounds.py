"""Runs one seed of a scenario: a round of changes, faults and repeated commands for each kind of fault."""

import random
import secrets
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from raftfs.testing import LocalCluster
from tests.system.client_faults.disk import ClientDisk
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.machine import Launchers, Machine
from tests.system.client_faults.scenario import Scenario, Violation

_SECOND_FAULT_CHANCE: Final = 0.3
_UNDISTURBED_RUNS_MAX: Final = 2  # a request of a killed command can still arrive during the first


def check_seed(
    kind: type[Scenario],
    seed: int,
    cluster: LocalCluster,
    launchers: Launchers,
    planted_bug: Callable[[], None] | None = None,
) -> list[str]:
    """Return the log of the seed. Raises Violation, or CannotRun if no disk can be mounted."""
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="client-faults-"))).resolve()
        disk = stack.enter_context(ClientDisk(scratch, kind.disk_bytes))
        store = stack.enter_context(cluster.client())
        top = f"/{kind.name}-{secrets.token_hex(4)}"
        store.mkdir(top)
        stack.callback(store.remove, top, recursive=True)
        machine = Machine(launchers, disk, scratch, cluster.environment, planted_bug)
        scenario = kind(random.Random(f"users {seed}"), machine, store, top)
        stack.enter_context(scenario.cleanup)
        stack.callback(machine.kill_commands)
        rng = random.Random(f"faults {kind.name} {seed}")
        try:
            for fault_kind in rng.sample(kind.faults, len(kind.faults)):
                _run_round(scenario, fault_kind, rng)
        except Exception as error:
            error.add_note("\n  ".join([f"--scenario {kind.name} --seed {seed}", *scenario.log]))
            raise
        return scenario.log


def _run_round(scenario: Scenario, kind: FaultKind, rng: random.Random) -> None:
    scenario.change()
    scenario.machine.disk.flush()
    scenario.change_without_flush()
    _run_and_check(scenario, Fault.choose(kind, rng, scenario.operations))
    if rng.random() < _SECOND_FAULT_CHANCE:  # strikes the recovery from the first
        _run_and_check(scenario, Fault.choose(rng.choice(scenario.faults), rng, scenario.operations))
    for _ in range(_UNDISTURBED_RUNS_MAX):
        if _run_and_check(scenario, None):
            return
    raise Violation("repeated runs do not finish")


def _run_and_check(scenario: Scenario, fault: Fault | None) -> bool:
    """Return True if the command has reported success."""
    quotas = scenario.store.admin.quotas
    has_quota = fault is not None and fault.kind is FaultKind.QUOTA
    if has_quota:
        quotas.set(scenario.top, bytes_max=quotas.show(scenario.top).bytes + fault.free_bytes)
    result = scenario.run(fault)
    scenario.log.append(f"run with {fault or 'no fault'}")
    scenario.log.append(f"  status {result.status} after {len(result.operations)} operations {result.operations[-1:]}")
    scenario.log += [f"  | {line}" for line in result.output.splitlines()]
    if has_quota:
        quotas.set(scenario.top, bytes_max=None)
    if fault is not None:
        scenario.machine.recover_from(fault)
    scenario.check_nothing_lost()
    if fault is None or fault.kind is not FaultKind.INTERRUPT:  # Python prints a traceback if it is already exiting
        # Not a Violation, so that a planted bug that merely crashes does not count as detected.
        assert "Traceback" not in result.output, "the command has crashed"
    if result.status == 0:
        scenario.check_finished()
    return result.status == 0
