"""The life of a cluster on machines that boot, by the playbooks of ``deploy/``, while clients work: one phase after the
other, each timed, and what the clients saw judged in the end."""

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

OPERATIONS_PER_S_MIN: Final = 5.0  # they get some 20
_POLL_S: Final = 0.2

State = Literal["passed", "failed", "not run"]


class Step(NamedTuple):
    """What a phase does. ``needs``: the words of those that have to come before it, besides the first deploy.
    ``apart``: it is about another cluster, and goes on beside the next phase that is not."""

    word: str
    title: str
    do: Callable[[Trial], Awaitable[None]]
    needs: Sequence[str] = ()
    apart: bool = False


@dataclass
class Phase:
    """``write_s`` and ``read_s``: the longest time in which no write was acknowledged, and no read answered, while it
    lasted; None where no client worked yet."""

    name: str
    state: State = "not run"
    duration_s: float = 0.0
    write_s: float | None = None
    read_s: float | None = None
    said: str = ""


_Lane = list[tuple[Phase, Step]]


@dataclass
class Report:
    """What a trial was and came to."""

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
    """Each phase with those apart that stand before it; the last ones may have none to go beside."""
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
    """The example inventory as it lies in the repository, with the wheel where it expects it, in a folder of its own:
    certificates and tokens come beside it."""
    where = deploy / "inventories" / "example-3"
    shutil.copytree(DEPLOY / "inventories" / "example-3", where, ignore=shutil.ignore_patterns("pki"))
    (deploy / "wheels").mkdir()
    shutil.copy(wheels.first, deploy / "wheels")
    return where


def say(text: str) -> None:
    """What is going on, for whoever waits."""
    print(f"deploy test: {text}", file=sys.stderr, flush=True)


class Trial:
    """What all phases share: the machines, the cluster, and the clients."""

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
        """Clients that may write, and no more than that."""
        async with self.site.connect() as administrator:
            token = await administrator.token_create("clients", ["writer:/"])
        self.site.cluster.headers["Authorization"] = f"Bearer {token}"
        self.traffic = Traffic(self.site.cluster, self.report.seed, lambda: self.site.connect(token))
        await self.traffic.begin()
        self._traffic_since_s = time.monotonic()

    @property
    def working(self) -> Traffic:
        """The clients, from the first deploy on."""
        assert self.traffic is not None
        return self.traffic

    async def leader(self) -> str:
        """Raises Wrong if there is none for long."""
        return str(await self.until("somebody leads", self.working.watch.leader))

    async def until(self, what: str, asked: Callable[[], Awaitable[Any]]) -> Any:
        """Wait until an answer is true, and return it. Raises Wrong."""
        end = time.monotonic() + SETTLE_S_MAX
        while not (answer := await asked()):
            if time.monotonic() > end:
                raise Wrong(f"not in {SETTLE_S_MAX:g} s: {what}")
            await asyncio.sleep(_POLL_S)
        return answer

    async def more(self, count: int = 20) -> None:
        """Wait until so many more writes are acknowledged."""
        goal = self.working.written + count

        async def there() -> bool:
            return self.working.written >= goal

        await self.until(f"{count} more acknowledged writes", there)

    async def run(self, steps: Sequence[Step]) -> Report:
        """All phases, up to the first that fails, and the judgement."""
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
        """One phase after the other. False if one fails, which is the last then."""
        for phase, step in lane:
            if not await self._carry_out(phase, step.do):
                return False
        return True

    async def _carry_out(self, phase: Phase, do: Callable[[Trial], Awaitable[None]]) -> bool:
        begin, had_traffic = time.monotonic(), self.traffic is not None
        say(f"{phase.name} ...")
        try:
            await do(self)
        except Exception as error:  # whatever went wrong: the rest cannot be done, and what was seen is judged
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
        """Let the clients end, read everything everywhere, and see whether what they saw can have been."""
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
        """The logs of all machines that ever ran, in which the reason for a failure can be found."""
        for machine in self.fleet.machines.values():
            if text := machine.journal():
                (self.folder / f"{machine.name}.journal").write_text(text)
