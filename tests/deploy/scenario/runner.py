"""Runs the deploy test: a cluster's lifecycle on bootable machines, driven by the playbooks of ``deploy/`` while
clients work. Each phase is timed, and the clients' history is checked at the end."""

from __future__ import annotations

import asyncio
import shutil
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from raftfs.fault_injection.checkers import history
from tests.deploy.harness.controller import DEPLOY
from tests.deploy.harness.fleet import Fleet
from tests.deploy.harness.managed_cluster import SETTLE_S_MAX, Site, Wrong
from tests.deploy.harness.wheels import Wheels
from tests.deploy.machines import FRONTENDS, NODES
from tests.deploy.scenario import history_checker
from tests.deploy.scenario.traffic import Traffic

OPERATIONS_PER_S_MIN: Final = 5.0  # the clients reach about 20
_POLL_S: Final = 0.2

State = Literal["passed", "failed", "not run"]


class Step(NamedTuple):
    """The definition of a phase. ``needs`` names its prerequisites besides the first deploy. A phase that
    ``is_concurrent`` uses another cluster, and runs alongside the next phase that is not concurrent."""

    word: str
    title: str
    do: Callable[[Trial], Awaitable[None]]
    needs: Sequence[str] = ()
    apart: bool = False


@dataclass
class Phase:
    """The result of a phase. ``write_s`` and ``read_s`` are its longest periods without an acknowledged write and
    without a successful read; None if no client was running yet."""

    name: str
    state: State = "not run"
    duration_s: float = 0.0
    write_s: float | None = None
    read_s: float | None = None
    said: str = ""


_Lane = list[tuple[Phase, Step]]


@dataclass
class Report:
    """The results of a deploy test."""

    seed: int
    phases: list[Phase] = field(default_factory=list)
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
            (phase.name, phase.state, f"{phase.duration_s:.1f}", _seconds(phase.write_s), _seconds(phase.read_s))
            for phase in self.phases
        ]
        lines = [history_checker.table(rows), f"operations: {self.outcomes}; the whole took {self.duration_s:.0f} s"]
        lines += [f"COMPLAINT: {complaint}" for complaint in self.complaints]
        lines.append(f"logs and history: {self.folder}" if self.folder else "nothing was kept")
        lines.append(f"deploy test: {'passed' if self.passed else 'FAILED'} (seed {self.seed})")
        return "\n".join(lines)


def _seconds(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f}"


def _side_by_side(lane: _Lane) -> list[list[_Lane]]:
    """Group each phase with the concurrent phases that precede it. Trailing concurrent phases form their own group."""
    found: list[list[_Lane]] = []
    apart: _Lane = []
    for phase, step in lane:
        if step.apart:
            apart.append((phase, step))
        else:
            found.append([[(phase, step)], apart])
            apart = []
    return [*found, [apart]]


def _copy_example(deploy: Path, wheels: Wheels) -> Path:
    """Copy the example inventory, with the wheel where it expects it, to a separate directory: the playbooks write
    certificates and tokens next to it."""
    where = deploy / "inventories" / "example-3"
    shutil.copytree(DEPLOY / "inventories" / "example-3", where, ignore=shutil.ignore_patterns("pki"))
    (deploy / "wheels").mkdir()
    shutil.copy(wheels.first, deploy / "wheels")
    return where


def say(text: str) -> None:
    """Print a progress message."""
    print(f"deploy test: {text}", file=sys.stderr, flush=True)


class Trial:
    """The state that all phases share: the machines, the cluster, and the clients."""

    def __init__(self, fleet: Fleet, wheels: Wheels, folder: Path, seed: int) -> None:
        self.fleet, self.wheels, self.folder = fleet, wheels, folder
        self.report = Report(seed)
        self.example = _copy_example(folder / "deploy", wheels)
        self.site = Site(
            fleet, wheels, folder, "files",
            members=NODES, frontends=FRONTENDS, backups=FRONTENDS, pki=self.example / "pki",
        )  # fmt: skip
        self.second: Site | None = None
        self.traffic: Traffic | None = None
        self._traffic_since_s = 0.0

    async def begin_traffic(self) -> None:
        """Start the clients, with a token that has only the writer role."""
        async with self.site.connect() as administrator:
            token = await administrator.token_create("clients", ["writer:/"])
        self.site.cluster.headers["Authorization"] = f"Bearer {token}"
        self.traffic = Traffic(self.site.cluster, self.report.seed, lambda: self.site.connect(token))
        await self.traffic.begin()
        self._traffic_since_s = time.monotonic()

    @property
    def working(self) -> Traffic:
        """The clients, which run from the first deploy on."""
        assert self.traffic is not None
        return self.traffic

    async def leader(self) -> str:
        """Return the leader's ID. Raise ``CheckFailed`` if no leader is elected in time."""
        return str(await self.until("somebody leads", self.working.watch.leader))

    async def until(self, what: str, asked: Callable[[], Awaitable[Any]]) -> Any:
        """Poll ``condition`` until its result is truthy, and return the result. Raise ``CheckFailed`` on timeout."""
        end = time.monotonic() + SETTLE_S_MAX
        while not (answer := await asked()):
            if time.monotonic() > end:
                raise Wrong(f"not in {SETTLE_S_MAX:g} s: {what}")
            await asyncio.sleep(_POLL_S)
        return answer

    async def more(self, count: int = 20) -> None:
        """Wait until ``count`` more writes are acknowledged."""
        goal = self.working.written + count

        async def there() -> bool:
            return self.working.written >= goal

        await self.until(f"{count} more acknowledged writes", there)

    async def run(self, steps: Sequence[Step]) -> Report:
        """Run the phases until one fails, and then check the clients' history."""
        begin = time.monotonic()
        self.report.phases = [Phase(step.title) for step in steps]
        try:
            for lanes in _side_by_side(list(zip(self.report.phases, steps, strict=True))):
                if not all(await asyncio.gather(*map(self._follow, lanes))):
                    break
            if self.traffic is not None:
                await self._judge()
        finally:
            if self.traffic is not None:
                await self.traffic.close()
        self.report.duration_s = time.monotonic() - begin
        return self.report

    async def _follow(self, lane: _Lane) -> bool:
        """Run phases one after another. Stop and return False as soon as one fails."""
        for phase, step in lane:
            if not await self._carry_out(phase, step.do):
                return False
        return True

    async def _carry_out(self, phase: Phase, do: Callable[[Trial], Awaitable[None]]) -> bool:
        begin, had_traffic = time.monotonic(), self.traffic is not None
        say(f"{phase.name} ...")
        try:
            await do(self)
        except Exception as error:  # any error ends the scenario, but the history is still checked
            phase.state, phase.said = "failed", f"{type(error).__name__}: {error}"
            self.report.complaints.append(f"{phase.name}: {phase.said}")
        else:
            phase.state = "passed"
        end = time.monotonic()
        phase.duration_s = end - begin
        if had_traffic:
            seen = self.working.interruption(begin, end)
            phase.write_s, phase.read_s = seen.write_s, seen.read_s
        waits = f"no write for {_seconds(phase.write_s)} s, no read for {_seconds(phase.read_s)} s"
        say(f"{phase.name}: {phase.state} in {phase.duration_s:.1f} s; {waits}")
        return phase.state == "passed"

    async def _judge(self) -> None:
        """Stop the clients, read every file through every member, and check that the history is linearizable."""
        traffic, found = self.working, self.report.complaints
        whole = not found
        least = int(OPERATIONS_PER_S_MIN * (time.monotonic() - self._traffic_since_s))
        await traffic.end()
        if whole:
            found += await traffic.watch.settled(SETTLE_S_MAX)
            failed = traffic.notes.outcomes["fail"]
            await traffic.read_all()
            if late := traffic.notes.outcomes["fail"] - failed:
                found.append(f"{late} reads failed in the end")
            found += await traffic.watch.quiet()
        found += traffic.watch.odd
        found += history_checker.complaints(traffic.notes, least if whole else 0)
        self.report.outcomes = dict(traffic.notes.outcomes)
        history.save(traffic.notes.history, self.folder / "history.jsonl")
        history.save(traffic.notes.refused, self.folder / "refused.jsonl")

    def keep_journals(self) -> None:
        """Save the journal of every machine that ever ran, for diagnosing failures."""
        for machine in self.fleet.machines.values():
            if text := machine.journal():
                (self.folder / f"{machine.name}.journal").write_text(text)
