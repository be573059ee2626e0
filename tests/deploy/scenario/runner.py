"""Runs the deploy test: a cluster's lifecycle on bootable machines, driven by the playbooks of ``deploy/`` while
clients work. Each phase is timed, and the clients' history is checked at the end."""

import asyncio
import shutil
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from raftfs import AsyncClient
from tests.deploy.harness.controller import DEPLOY
from tests.deploy.harness.fleet import Fleet
from tests.deploy.harness.managed_cluster import APPLY_VARIABLES, SETTLE_S_MAX, CheckFailed, ManagedCluster
from tests.deploy.harness.wheels import Wheels, copy_release
from tests.deploy.machines import FRONTENDS, NODES
from tests.deploy.scenario import history_checker
from tests.deploy.scenario.traffic import ClusterEndpoints, Interruption, Traffic
from tests.fault_injection.checkers import history

OPERATIONS_PER_S_MIN: Final = 5.0  # the clients reach about 20
_INTERRUPTION_S_MAX: Final = 60.0  # of writes or reads, in a phase without a deliberate outage
_POLL_S: Final = 0.2
_TEST: Final = "deploy test"

State = Literal["passed", "failed", "not run"]


class PhaseSpec(NamedTuple):
    """The definition of a phase. ``needs`` names its prerequisites besides the first deploy. A phase that
    ``is_concurrent`` uses another cluster, and runs alongside the next phase that is not concurrent. One that
    ``is_standalone`` does not need the first deploy. One that ``has_outage`` takes the cluster down on purpose."""

    name: str
    title: str
    run: Callable[[Any], Awaitable[None]]
    needs: Sequence[str] = ()
    is_concurrent: bool = False
    is_standalone: bool = False
    has_outage: bool = False


@dataclass
class PhaseResult:
    """The result of a phase. ``write_s`` and ``read_s`` are its longest periods without an acknowledged write and
    without a successful read; None if no client was running yet."""

    name: str
    state: State = "not run"
    duration_s: float = 0.0
    write_s: float | None = None
    read_s: float | None = None
    said: str = ""


_Sequence = list[tuple[PhaseResult, PhaseSpec]]


@dataclass
class DeployReport:
    """The results of a deploy test."""

    seed: int
    test: str = _TEST
    phases: list[PhaseResult] = field(default_factory=list)
    complaints: list[str] = field(default_factory=list)
    outcomes: dict[str, int] = field(default_factory=dict)
    duration_s: float = 0.0
    folder: str = ""

    @property
    def passed(self) -> bool:
        return not self.complaints and all(phase.state == "passed" for phase in self.phases)

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "passed": self.passed}

    def text(self) -> str:
        rows = [("phase", "", "duration, s", "no write for, s", "no read for, s")]
        rows += [
            (
                phase.name,
                phase.state,
                f"{phase.duration_s:.1f}",
                _format_seconds(phase.write_s),
                _format_seconds(phase.read_s),
            )
            for phase in self.phases
        ]
        lines = [
            history_checker.format_table(rows),
            f"operations: {self.outcomes}; the whole took {self.duration_s:.0f} s",
        ]
        lines += [f"COMPLAINT: {complaint}" for complaint in self.complaints]
        lines.append(f"logs and history: {self.folder}" if self.folder else "nothing was kept")
        lines.append(f"{self.test}: {'passed' if self.passed else 'FAILED'} (seed {self.seed})")
        return "\n".join(lines)


def _format_seconds(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f}"


def _group_concurrent(sequence: _Sequence) -> list[list[_Sequence]]:
    """Group each phase with the concurrent phases that precede it. Trailing concurrent phases form their own group."""
    found: list[list[_Sequence]] = []
    concurrent: _Sequence = []
    for phase, step in sequence:
        if step.is_concurrent:
            concurrent.append((phase, step))
        else:
            found.append([[(phase, step)], concurrent])
            concurrent = []
    return [*found, [concurrent]]


def _copy_example(name: str, deploy: Path, wheels: Wheels) -> Path:
    """Copy an example inventory, with the wheel where it expects it, to a separate directory: the playbooks write
    certificates and tokens next to it."""
    where = deploy / "inventories" / name
    shutil.copytree(DEPLOY / "inventories" / name, where, ignore=shutil.ignore_patterns("pki", ".pki"))
    copy_release(wheels.first, deploy / "wheels")
    return where


def expect_available(seen: Interruption) -> None:
    """Raise ``CheckFailed`` if writes or reads were interrupted for too long."""
    longest_s = max(seen.write_s, seen.read_s)
    if longest_s > _INTERRUPTION_S_MAX:
        raise CheckFailed(f"the cluster was unavailable for {longest_s:.0f} s")


def log_progress(text: str, test: str = _TEST) -> None:
    """Print a progress message."""
    print(f"{test}: {text}", file=sys.stderr, flush=True)


class PhaseRunner:
    """Runs phases while clients work, and checks the clients' history. Each phase gets this object as its argument."""

    def __init__(self, folder: Path, report: DeployReport) -> None:
        self.folder, self.report = folder, report
        self.traffic: Traffic | None = None
        self._traffic_since_s = 0.0

    async def start_clients(self, cluster: ClusterEndpoints, connect: Callable[..., AsyncClient]) -> None:
        """Start the clients, with a token that has only the writer role. ``connect`` takes a token, and defaults to the
        administrator's."""
        async with connect() as administrator:
            token = await administrator.admin.tokens.create("clients", ["writer:/"])
        cluster.headers["Authorization"] = f"Bearer {token}"
        self.traffic = Traffic(cluster, self.report.seed, lambda: connect(token))
        await self.traffic.start()
        self._traffic_since_s = time.monotonic()

    @property
    def workload(self) -> Traffic:
        """The clients, which run from the first deploy on."""
        assert self.traffic is not None
        return self.traffic

    async def leader(self) -> str:
        """Return the leader's ID. Raise ``CheckFailed`` if no leader is elected in time."""
        return str(await self.wait_until("somebody leads", self.workload.watch.find_newest_leader))

    async def wait_until(self, what: str, condition: Callable[[], Awaitable[Any]]) -> Any:
        """Poll ``condition`` until its result is truthy, and return the result. Raise ``CheckFailed`` on timeout."""
        end = time.monotonic() + SETTLE_S_MAX
        while not (result := await condition()):
            if time.monotonic() > end:
                raise CheckFailed(f"not in {SETTLE_S_MAX:g} s: {what}")
            await asyncio.sleep(_POLL_S)
        return result

    async def wait_for_writes(self, count: int = 20) -> None:
        """Wait until ``count`` more writes are acknowledged."""
        goal = self.workload.write_count + count

        async def is_reached() -> bool:
            return self.workload.write_count >= goal

        await self.wait_until(f"{count} more acknowledged writes", is_reached)

    async def run(self, steps: Sequence[PhaseSpec]) -> DeployReport:
        """Run the phases until one fails, and then check the clients' history."""
        begin = time.monotonic()
        self.report.phases = [PhaseResult(step.title) for step in steps]
        try:
            for sequences in _group_concurrent(list(zip(self.report.phases, steps, strict=True))):
                if not all(await asyncio.gather(*map(self._run_sequence, sequences))):
                    break
            if self.traffic is not None:
                await self._check_history()
        finally:
            if self.traffic is not None:
                await self.traffic.close()
        self.report.duration_s = time.monotonic() - begin
        return self.report

    async def _run_sequence(self, sequence: _Sequence) -> bool:
        """Run phases one after another. Stop and return False as soon as one fails."""
        for phase, step in sequence:
            if not await self._run_phase(phase, step):
                return False
        return True

    async def _run_phase(self, phase: PhaseResult, step: PhaseSpec) -> bool:
        begin, had_traffic = time.monotonic(), self.traffic is not None
        log_progress(f"{phase.name} ...", self.report.test)
        try:
            await step.run(self)
            if had_traffic and not step.has_outage:
                expect_available(self.workload.interruption(begin, time.monotonic()))
        except Exception as error:  # any error ends the scenario, but the history is still checked
            phase.state, phase.said = "failed", f"{type(error).__name__}: {error}"
            self.report.complaints.append(f"{phase.name}: {phase.said}")
        else:
            phase.state = "passed"
        end = time.monotonic()
        phase.duration_s = end - begin
        if had_traffic:
            seen = self.workload.interruption(begin, end)
            phase.write_s, phase.read_s = seen.write_s, seen.read_s
        waits = f"no write for {_format_seconds(phase.write_s)} s, no read for {_format_seconds(phase.read_s)} s"
        log_progress(f"{phase.name}: {phase.state} in {phase.duration_s:.1f} s; {waits}", self.report.test)
        return phase.state == "passed"

    async def _check_history(self) -> None:
        """Stop the clients, read every file through every member, and check that the history is linearizable."""
        traffic, found = self.workload, self.report.complaints
        all_passed = not found
        least = int(OPERATIONS_PER_S_MIN * (time.monotonic() - self._traffic_since_s))
        await traffic.stop()
        if all_passed:
            found += await traffic.watch.wait_until_converged(SETTLE_S_MAX)
            failed = traffic.notes.outcomes["fail"]
            await traffic.read_all()
            if late := traffic.notes.outcomes["fail"] - failed:
                found.append(f"{late} reads failed in the end")
            found += await traffic.watch.find_term_stability_problems()
        found += traffic.watch.violations
        found += history_checker.find_violations(traffic.notes, least if all_passed else 0)
        self.report.outcomes = dict(traffic.notes.outcomes)
        history.save(traffic.notes.history, self.folder / "history.jsonl")
        history.save(traffic.notes.rejected, self.folder / "refused.jsonl")


class Scenario(PhaseRunner):
    """The state that all phases share: the machines, the cluster of an example inventory, and the clients."""

    def __init__(self, fleet: Fleet, wheels: Wheels, folder: Path, seed: int, example: str = "example-3") -> None:
        super().__init__(folder, DeployReport(seed))
        self.fleet, self.wheels = fleet, wheels
        self.example = _copy_example(example, folder / "deploy", wheels)
        self.site = ManagedCluster(
            fleet,
            wheels,
            folder,
            "files",
            members=NODES,
            frontends=FRONTENDS,
            backups=FRONTENDS,
            pki=self.example / ".pki",
        )
        self.site.variables |= APPLY_VARIABLES
        self.second: ManagedCluster | None = None

    async def start_traffic(self) -> None:
        await self.start_clients(self.site.cluster, self.site.connect)

    def save_journals(self) -> None:
        """Save the journal of every machine that ever ran, for diagnosing failures."""
        for machine in self.fleet.machines.values():
            if text := machine.journal():
                (self.folder / f"{machine.name}.journal").write_text(text)
