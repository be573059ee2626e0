"""One nemesis run: start a cluster, run the workload during faults, heal all faults, and check the results."""

import asyncio
import math
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from raftfs.common.thread_pool import to_thread
from tests.fault_injection.nemesis.clients import Workload
from tests.fault_injection.nemesis.disk_checks import find_missing_replicas, wait_until_no_leaks
from tests.fault_injection.nemesis.faults import Nemesis
from tests.fault_injection.nemesis.lease_availability import LeaseAvailabilityCheck
from tests.fault_injection.nemesis.machine import (
    DISK_BYTES,
    CannotRun,
    RunIdReservation,
    TmpfsDisk,
    check_prerequisites,
    clean_up,
)
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.fault_injection.nemesis.open_files import STORED, small_parts
from tests.fault_injection.nemesis.operations import FRAMED, ClientResults
from tests.fault_injection.nemesis.relayed_chunks import find_unstored_chunks
from tests.fault_injection.nemesis.schedule import (
    DEFAULT_KINDS,
    FULL_DISK_KINDS,
    SLOW_DISK_KINDS,
    Fault,
    FaultKind,
    generate_schedule,
)
from tests.fault_injection.nemesis.servers import FRONTENDS, NODE_OPTIONS, SMALL_LOG_OPTIONS, ServerProcesses
from tests.fault_injection.nemesis.trial import RECOVERY_S_MAX, FaultTrial, Report
from tests.fault_injection.slow_disk import SlowDisk

_FAULT_TAIL_S_MAX: Final = 600.0
"""How long the last fault may continue after the end of the run, because replacing a member is slow."""

_CLEANUP_S_MAX: Final = 90.0
"""Three times as long as it takes to abort an abandoned upload of the workload, and to delete its chunks."""

_SUCCESSES_PER_S_MIN: Final = 2.0

_OPEN_FILE_RUN_S_MIN: Final = 120.0
"""An open file takes seconds, so the faults of a shorter run may prevent every one."""

_RUN_S_PER_LEASE_FAULT: Final = 45.0
"""Each fault of the lease check lasts longer than a TTL, so only long runs inject all of them."""

_QUICK_COLLECTION: Final = {"chunk_grace_s": 12.0, "collect_period_s": 2.0}
"""Every run ends by waiting for a grace period."""

_SMALL_RESERVE_BYTES: Final = 12 * 1024 * 1024
"""The reserve is smaller than the live data of a pack, so that reclaiming space cannot rely on it alone."""


@dataclass(frozen=True)
class Options:
    """The options of a nemesis run. ``folder`` receives the logs and the history; by default it is a temporary
    directory that is removed after a clean run. For the scripts and ``is_secure``, see ``ServerProcesses``."""

    seed: int
    duration_s: float = 180.0
    nodes: int = 3
    clients: int = 6
    kinds: tuple[FaultKind, ...] = DEFAULT_KINDS
    folder: Path | None = None
    keep: bool = False
    node_script: Path | None = None
    gateway_script: Path | None = None
    is_secure: bool = False


def run(options: Options) -> Report:
    """Run the test, as root. Raise CannotRun if a prerequisite is missing, and ConfigError for invalid options."""
    has_slow_disks = not SLOW_DISK_KINDS.isdisjoint(options.kinds)
    if has_slow_disks and not FULL_DISK_KINDS.isdisjoint(options.kinds):
        raise CannotRun(f"slow disks cannot be combined with these faults: {', '.join(sorted(FULL_DISK_KINDS))}")
    check_prerequisites()
    claim = RunIdReservation()
    folder = (options.folder or Path(tempfile.mkdtemp(prefix="raftfs-nemesis-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    names = [f"n{number}" for number in range(1, options.nodes + 1)]
    open_disks = ExitStack()
    try:
        spare = f"n{options.nodes + 1}"
        network = NamespaceNetwork(claim.run_id, [*names, spare, *FRONTENDS])
        network.up()
        roots = {name: claim.directory / name for name in [*names, spare]}
        disks: dict[str, TmpfsDisk] = {}
        slow_disks: dict[str, SlowDisk] = {}
        for name, root in roots.items():
            if has_slow_disks:
                slow_disks[name] = open_disks.enter_context(SlowDisk(root, size_bytes=2 * DISK_BYTES))
            else:
                disks[name] = TmpfsDisk(root)
        with network.enter_hub_namespace():
            servers = ServerProcesses(
                folder,
                network,
                roots,
                options.node_script,
                spare=spare,
                disks=disks,
                options=_node_options(options.seed),
                has_gateways=True,
                gateway_script=options.gateway_script,
                is_secure=options.is_secure,
            )
            try:
                report = asyncio.run(_run_trial(options, network, servers, slow_disks))
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from errors  # a fault that could not be injected
            finally:
                servers.close()
                network.close()
            if report.verdict == "clean" and (
                found := find_missing_replicas({name: roots[name] / "data" for name in names})
            ):
                report.complaints, report.verdict = found, "violated"
        report.claim = claim.run_id
        if report.verdict != "clean" or options.keep or options.folder:
            report.folder = str(folder)
            for name, root in roots.items():
                shutil.copytree(root, folder / name, ignore=shutil.ignore_patterns("chunks"), dirs_exist_ok=True)
        else:
            shutil.rmtree(folder)
        return report
    finally:
        try:
            open_disks.close()
        finally:
            claim.release()
            clean_up(claim.run_id)


def _node_options(seed: int) -> dict[str, Any]:
    """With an even seed, the log is so short that a partitioned or frozen node has to install a state snapshot."""
    options = NODE_OPTIONS if seed % 2 else SMALL_LOG_OPTIONS
    return {**options, **_QUICK_COLLECTION, "reserve_bytes": _SMALL_RESERVE_BYTES}


async def _run_trial(
    options: Options, network: NamespaceNetwork, servers: ServerProcesses, slow_disks: Mapping[str, SlowDisk]
) -> Report:
    with small_parts():
        return await _NemesisTrial(options, network, servers, slow_disks).run()


class _NemesisTrial(FaultTrial):
    def __init__(
        self, options: Options, network: NamespaceNetwork, servers: ServerProcesses, slow_disks: Mapping[str, SlowDisk]
    ) -> None:
        workload = Workload(servers, options.seed, options.clients)
        super().__init__(Report(options.seed, options.duration_s, options.nodes), servers, workload)
        self._options, self._network = options, network
        self._faults = generate_schedule(options.seed, servers.nodes, options.duration_s, options.kinds)
        self._nemesis = Nemesis(servers, network, self.observer, slow_disks)
        self.disks_hang = bool(slow_disks)
        self._lease_check = LeaseAvailabilityCheck(servers, network, self.observer, options.seed)

    async def inject_faults(self) -> None:
        self.workload.start_open_file_writer(self.servers.client_options)
        try:
            async with asyncio.timeout(self._options.duration_s + _FAULT_TAIL_S_MAX), asyncio.TaskGroup() as group:
                start = asyncio.get_running_loop().time()
                for fault in self._faults:
                    group.create_task(_inject_fault_at_time(start + fault.at_s, self._nemesis, fault))
                group.create_task(asyncio.sleep(self._options.duration_s))
        except TimeoutError:
            self.report.complaints.append(f"faults were still active {_FAULT_TAIL_S_MAX:g} s after the end of the run")

    async def heal_faults(self) -> None:
        await to_thread(self._network.heal)

    async def find_durability_problems(self) -> list[str]:
        return await find_unstored_chunks(self.servers, RECOVERY_S_MAX)

    async def find_leaks(self) -> list[str]:
        data_dirs = {node: self.servers.data_dir(node) for node in self.servers.nodes}
        return await wait_until_no_leaks(data_dirs, _CLEANUP_S_MAX)

    async def find_availability_problems(self) -> list[str]:
        return await self._lease_check.run(math.ceil(self._options.duration_s / _RUN_S_PER_LEASE_FAULT))

    def add_results_to_report(self) -> None:
        super().add_results_to_report()
        self.report.complaints += self._nemesis.complaints
        self.report.faults = dict(sorted(self._nemesis.injected.items()))
        self.report.schedule = [*self._nemesis.log, *self._lease_check.log]

    def find_coverage_gaps(self, results: ClientResults) -> Sequence[str]:
        found = []
        if results.outcomes["ok"] < _SUCCESSES_PER_S_MIN * self._options.duration_s:
            found.append(f"only {results.outcomes['ok']} operations succeeded, which is too few for a verdict")
        if self._options.duration_s >= _OPEN_FILE_RUN_S_MIN and not results.responses[STORED]:
            found.append("no open file was stored")
        if self._options.duration_s >= _OPEN_FILE_RUN_S_MIN and not results.responses[FRAMED]:
            found.append("no write was sent as a frame")
        if (
            self._options.duration_s >= _OPEN_FILE_RUN_S_MIN
            and self._options.nodes > 2
            and not self.report.relayed_chunks
        ):
            found.append("no chunk was relayed")
        if missing := {fault.kind for fault in self._faults} - set(self.report.faults):
            found.append(f"these faults were scheduled but not injected: {', '.join(sorted(missing))}")
        return found


async def _inject_fault_at_time(at: float, nemesis: Nemesis, fault: Fault) -> None:
    await asyncio.sleep(max(0.0, at - asyncio.get_running_loop().time()))
    await nemesis.inject(fault)
