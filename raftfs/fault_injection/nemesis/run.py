"""One nemesis run: start a cluster, run the workload during faults, heal all faults, and check the results."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftfs.fault_injection.nemesis.clients import Clients
from raftfs.fault_injection.nemesis.faults import Nemesis
from raftfs.fault_injection.nemesis.machine import Claim, Disk, check_machine, clean_up
from raftfs.fault_injection.nemesis.network import Network
from raftfs.fault_injection.nemesis.operations import Notes
from raftfs.fault_injection.nemesis.replica_count import lacking
from raftfs.fault_injection.nemesis.schedule import KINDS, Fault, Kind, draw
from raftfs.fault_injection.nemesis.servers import FRONTENDS, NODE_OPTIONS, Servers
from raftfs.fault_injection.nemesis.trial import Report, Trial

_FAULT_TAIL_S_MAX: Final = 600.0
"""How long the last fault may continue after the end of the run, because replacing a member is slow."""

_OK_PER_S_MIN: Final = 2.0

_OPTIONS: Final = {**NODE_OPTIONS, "reserve_bytes": 12 * 1024 * 1024}
"""The reserve is smaller than the live data of a pack, so that reclaiming space cannot rely on it alone."""


@dataclass(frozen=True)
class Options:
    """The options of a nemesis run. ``folder`` receives the logs and the history; by default it is a temporary
    directory that is removed after a clean run. For ``node_script``, see ``ServerProcesses``."""

    seed: int
    duration_s: float = 180.0
    nodes: int = 3
    clients: int = 6
    kinds: tuple[Kind, ...] = KINDS
    folder: Path | None = None
    keep: bool = False
    node_script: Path | None = None


def run(options: Options) -> Report:
    """Run the test, as root. Raise CannotRun if a prerequisite is missing, and ConfigError for invalid options."""
    check_machine()
    claim = Claim()
    folder = (options.folder or Path(tempfile.mkdtemp(prefix="raftfs-nemesis-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    names = [f"n{number}" for number in range(1, options.nodes + 1)]
    try:
        spare = f"n{options.nodes + 1}"
        network = Network(claim.run, [*names, spare, *FRONTENDS])
        network.up()
        with network.enter_hub():
            disks = {name: Disk(claim.folder / name) for name in [*names, spare]}
            places = {name: disk.folder for name, disk in disks.items()}
            servers = Servers(folder, network, places, options.node_script, spare=spare, disks=disks, options=_OPTIONS)
            try:
                report = asyncio.run(_run(options, network, servers))
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from errors  # a fault that could not be injected
            finally:
                servers.close()
                network.close()
            if report.verdict == "clean" and (found := lacking({name: places[name] / "data" for name in names})):
                report.complaints, report.verdict = found, "violated"
        report.claim = claim.run
        if report.verdict != "clean" or options.keep or options.folder:
            report.folder = str(folder)
            for name, place in places.items():
                shutil.copytree(place, folder / name, ignore=shutil.ignore_patterns("chunks"), dirs_exist_ok=True)
        else:
            shutil.rmtree(folder)
        return report
    finally:
        claim.release()
        clean_up(claim.run)


async def _run(options: Options, network: Network, servers: Servers) -> Report:
    return await _Run(options, network, servers).run()


class _Run(Trial):
    def __init__(self, options: Options, network: Network, servers: Servers) -> None:
        clients = Clients(servers, options.seed, options.clients)
        super().__init__(Report(options.seed, options.duration_s, options.nodes), servers, clients)
        self._options, self._network = options, network
        self._faults = draw(options.seed, servers.nodes, options.duration_s, options.kinds)
        self._nemesis = Nemesis(servers, network, self.watch)

    async def disturb(self) -> None:
        try:
            async with asyncio.timeout(self._options.duration_s + _FAULT_TAIL_S_MAX), asyncio.TaskGroup() as group:
                begin = asyncio.get_running_loop().time()
                for fault in self._faults:
                    group.create_task(_later(begin + fault.at_s, self._nemesis, fault))
                group.create_task(asyncio.sleep(self._options.duration_s))
        except TimeoutError:
            self.report.complaints.append(f"faults were still active {_FAULT_TAIL_S_MAX:g} s after the end of the run")

    async def end_harm(self) -> None:
        await asyncio.to_thread(self._network.heal)

    def note(self) -> None:
        super().note()
        self.report.complaints += self._nemesis.complaints
        self.report.faults, self.report.schedule = dict(sorted(self._nemesis.done.items())), self._nemesis.log

    def too_little(self, notes: Notes) -> Sequence[str]:
        found = []
        if notes.outcomes["ok"] < _OK_PER_S_MIN * self._options.duration_s:
            found.append(f"only {notes.outcomes['ok']} operations succeeded, which is too few for a verdict")
        if missing := {fault.kind for fault in self._faults} - set(self.report.faults):
            found.append(f"these faults were scheduled but not injected: {', '.join(sorted(missing))}")
        return found


async def _later(at: float, nemesis: Nemesis, fault: Fault) -> None:
    await asyncio.sleep(max(0.0, at - asyncio.get_running_loop().time()))
    await nemesis.run(fault)
