"""One power cut run: rounds in which the power is cut while clients work, followed by a check of their results."""

import asyncio
import contextlib
import random
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftfs.common.thread_pool import to_thread
from raftfs.errors import CorruptData
from raftfs.server.consensus.log.term_file import TermFile
from tests.fault_injection.nemesis.clients import Workload
from tests.fault_injection.nemesis.machine import CannotRun, RunIdReservation, check_prerequisites, clean_up
from tests.fault_injection.nemesis.membership import MembershipFaults
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.fault_injection.nemesis.operations import ClientResults
from tests.fault_injection.nemesis.servers import FRONTENDS, SMALL_LOG_OPTIONS, ServerProcesses
from tests.fault_injection.nemesis.trial import FaultTrial, Report
from tests.fault_injection.powercut.disk import PowerCutDisk, PowerCutDiskPair, require_root_and_fuse

NODES: Final = ("n1", "n2", "n3")

_FIRST_START_CUTS: Final = 3
_FIRST_START_CHANGES_MAX: Final = 60
_RESTART_CHANGES_MAX: Final = 40
_REPEAT_CUT_CHANCE: Final = 0.35
"""The probability that the power is cut again while the nodes restart."""

_POLL_S: Final = 0.5
_CUT_WAIT_S_MAX: Final = 8.0
_SUCCESSES_PER_ROUND_MIN: Final = 5
_CYCLES_RETAINED: Final = 6
_LOG_LINES_SHOWN_MAX: Final = 3


@dataclass(frozen=True)
class PowerCutOptions:
    """The options of a power cut run. ``folder``, ``keep`` and ``node_script`` work as in the nemesis's options. With
    ``move_chunks``, chunks are stored on two of the nodes and move between nodes during the run. With
    ``chunk_disks``, each node has a second disk for them."""

    seed: int
    rounds: int = 20
    clients: int = 6
    folder: Path | None = None
    keep: bool = False
    node_script: Path | None = None
    move_chunks: bool = False
    chunk_disks: bool = False


def run(options: PowerCutOptions) -> Report:
    """Run the test, which needs root and FUSE. Raise CannotRun if a prerequisite is missing."""
    check_prerequisites()
    require_root_and_fuse()
    claim = RunIdReservation()
    folder = (options.folder or Path(tempfile.mkdtemp(prefix="raftfs-powercut-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    disk_type = PowerCutDiskPair if options.chunk_disks else PowerCutDisk
    disks = {
        name: disk_type(claim.directory / name, folder / "disks" / name, f"{options.seed}/{name}") for name in NODES
    }
    try:
        network = NamespaceNetwork(claim.run_id, [*NODES, *FRONTENDS])
        network.up()
        with network.enter_hub_namespace():
            roots = {name: disk.mountpoint for name, disk in disks.items()}
            servers = ServerProcesses(
                folder, network, roots, options.node_script, options=SMALL_LOG_OPTIONS, has_gateways=True
            )
            try:
                report = asyncio.run(_run_trial(options, servers, disks))
            finally:
                # Also save the files of the last cycle. A disk that has failed is closed below.
                with contextlib.suppress(CannotRun):
                    servers.kill_and_power_off_disks(NODES, lambda: _power_off_mounted_disks(disks.values()))
                servers.close()
        if report.verdict != "clean" or options.keep or options.folder:
            report.folder = str(folder)
        else:
            shutil.rmtree(folder)
        return report
    finally:
        for disk in disks.values():
            disk.close()
        claim.release()
        clean_up(claim.run_id)


def _power_off_mounted_disks(disks: Iterable[PowerCutDisk]) -> None:
    for disk in disks:
        if disk.is_mounted:
            disk.power_off()


def _read_stored_term(tree: Path) -> int:
    """Return the Raft term on a node's disk, or -1 if it is missing or corrupt."""
    with tempfile.TemporaryDirectory() as folder:
        copy = Path(folder, "term")  # TermFile may repair the file, so read a copy
        try:
            shutil.copyfile(tree / "data" / "journal" / "term", copy)
            file = TermFile(copy, may_create=False)
        except FileNotFoundError, CorruptData:
            return -1
        file.close()
        return file.term


async def _run_trial(options: PowerCutOptions, servers: ServerProcesses, disks: dict[str, PowerCutDisk]) -> Report:
    return await _PowerCutTrial(options, servers, disks).run()


class _PowerCutTrial(FaultTrial):
    disks_hang = True

    def __init__(self, options: PowerCutOptions, servers: ServerProcesses, disks: dict[str, PowerCutDisk]) -> None:
        super().__init__(Report(options.seed, 0, len(NODES)), servers, Workload(servers, options.seed, options.clients))
        self._options, self._disks = options, disks
        self._membership = MembershipFaults(servers, self.observer, copies=2)
        self._rng = random.Random(f"powercut/{options.seed}")
        self._started_s = time.monotonic()
        self._cut_counts: Counter[str] = Counter()
        self._totals: Counter[str] = Counter()

    async def start_servers(self) -> None:
        """Start the nodes, and cut the power several times during their first start."""
        for disk in self._disks.values():
            await to_thread(disk.power_on)
        for name in [*FRONTENDS, *self.servers.gateways]:
            self.servers.start(name)
        for _ in range(_FIRST_START_CUTS):
            await self._schedule_power_cuts(NODES, _FIRST_START_CHANGES_MAX)
            await self._start_nodes(NODES)
            await self._wait_for_power_cuts(NODES)
            await self._power_cycle_and_check_terms(NODES, "at the first start")
        await self._start_nodes(NODES)

    async def inject_faults(self) -> None:
        for number in range(self._options.rounds):
            if self._options.move_chunks:
                self.report.schedule.append(f"placed: {await self._membership.change_placement(self._rng)}")
                self.report.complaints += self._membership.complaints
            victims, kind = await self._pick_nodes_to_lose_power()
            await self._wait_before_power_cut(victims)
            await self._power_cycle_and_check_terms(victims, kind)
            if kind == "one for long":
                await asyncio.sleep(self._rng.uniform(2, 6))
            while self._rng.random() < _REPEAT_CUT_CHANCE:
                await self._schedule_power_cuts(victims, _RESTART_CHANGES_MAX)
                await self._start_nodes(victims)
                await self._wait_for_power_cuts(victims)
                await self._power_cycle_and_check_terms(victims, "again, at the start")
            await self._start_nodes(victims)
            self.report.complaints += await self._wait_for_restart(f"after the cut in round {number + 1}", victims)
            anomalies = self.workload.results.anomalies
            if self.report.complaints or self.observer.violations or self.servers.crashes or anomalies:
                self.is_aborted = True  # stop here, so that the disks show the cause
                return

    async def _wait_for_restart(self, when: str, names: Sequence[str]) -> list[str]:
        """Return an error message for each node that does not become ready. A crash ends the wait and the run."""
        ready = asyncio.create_task(self.wait_until_ready(when, names))
        while not ready.done() and not self.servers.crashes:
            await asyncio.wait([ready], timeout=_POLL_S)
        if ready.done():
            return ready.result()
        ready.cancel()
        return []

    async def heal_faults(self) -> None:
        for disk in self._disks.values():
            if disk.is_mounted and disk.was_power_cut:
                await self._power_cycle_and_check_terms(
                    [name for name, one in self._disks.items() if one is disk], "unplanned"
                )

    async def _pick_nodes_to_lose_power(self) -> tuple[list[str], str]:
        roll, node = self._rng.random(), self._rng.choice(NODES)
        others = [name for name in NODES if name != node]
        if roll < 0.65:
            return list(NODES), "all"
        if roll < 0.75:
            return others, "two"
        if roll < 0.88:
            return [node], "one for long"
        return [await self.observer.find_newest_leader() or node], "the leader"

    async def _wait_before_power_cut(self, victims: Sequence[str]) -> None:
        """Let the clients work for a random time, and sometimes until one disk has seen a random number of changes."""
        await asyncio.sleep(self._rng.uniform(0.2, 4.0))
        if self._rng.random() < 0.6:
            first = [self._rng.choice(victims)]
            await self._schedule_power_cuts(first, 150)
            await self._wait_for_power_cuts(first)

    async def _schedule_power_cuts(self, names: Sequence[str], changes_max: int) -> None:
        for name in names:
            await to_thread(self._disks[name].cut_power_after_changes, self._rng.randint(1, changes_max))

    async def _wait_for_power_cuts(self, names: Sequence[str]) -> None:
        """Wait until all named nodes have lost power, for at most ``_CUT_WAIT_S_MAX``. Nodes without power hang."""
        end = time.monotonic() + _CUT_WAIT_S_MAX
        for name in names:
            await to_thread(self._disks[name].wait_for_power_cut, max(0.0, end - time.monotonic()))

    async def _start_nodes(self, names: Sequence[str]) -> None:
        for name in names:
            await to_thread(self.servers.start, name)

    async def _power_cycle_and_check_terms(self, names: Sequence[str], kind: str) -> None:
        """Power-cycle the named nodes' disks, and check that no node's Raft term was lost. The nodes stay stopped."""
        await self.observer.poll_statuses()  # afterwards, no node may have a lower term than it reports now
        await to_thread(self._kill_nodes_and_cycle_disks, names)
        self._cut_counts[kind] += 1
        for name in names:
            if (term := _read_stored_term(self._disks[name].files_dir_at_power_on)) < (
                reported := self.observer.last_reported_term(name)
            ):
                self.observer.violations.append(
                    f"{name} was in term {reported}, and after the cut its disk says {term}"
                )
        summaries = []
        for name in names:
            counts = self._disks[name].last_stats
            self._totals.update(counts)
            summaries.append(f"{name} {counts['unsynced_files']} files {counts['unsynced_names']} names")
        at_s = time.monotonic() - self._started_s
        self.report.schedule.append(f"{at_s:6.1f} s  {kind}; not synced: {', '.join(summaries)}")

    def _kill_nodes_and_cycle_disks(self, names: Sequence[str]) -> None:
        disks = [self._disks[name] for name in names]
        for disk in disks:
            disk.cut_power()
        self.servers.kill_and_power_off_disks(names, lambda: _power_off_mounted_disks(disks))
        for disk in disks:
            if self._options.folder is None and not self._options.keep:
                disk.delete_old_cycle_dirs(_CYCLES_RETAINED)
            disk.power_on()

    def add_results_to_report(self) -> None:
        super().add_results_to_report()
        report = self.report
        report.duration_s = round(time.monotonic() - self._started_s, 1)
        report.faults = {**dict(sorted(self._cut_counts.items())), "snapshots installed": report.snapshots}
        report.schedule.append(f"in all: {dict(sorted(self._totals.items()))}")
        # Nodes can repair corruption from their peers, but a power cut must not cause any.
        lines = self.servers.grep_node_logs(r"damage|corrupt|rejoin")
        report.complaints += [f"a power cut was taken for damage: {line}" for line in lines[:_LOG_LINES_SHOWN_MAX]]

    def find_coverage_gaps(self, results: ClientResults) -> Sequence[str]:
        found = []
        if results.outcomes["ok"] < _SUCCESSES_PER_ROUND_MIN * self._options.rounds:
            found.append(f"only {results.outcomes['ok']} operations were answered: that is too little to judge by")
        if not (self._totals["unsynced_files"] and self._totals["unsynced_names"] and self._cut_counts["all"]):
            found.append(f"too little could be lost: {dict(self._totals)}, {dict(self._cut_counts)}")
        return found
