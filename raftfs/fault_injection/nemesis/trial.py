"""The flow shared by nemesis and power cut runs: start servers, run the workload during faults, heal, and check."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal

from raftfs.fault_injection.checkers import history
from raftfs.fault_injection.checkers.linearizability import check, revision_faults
from raftfs.fault_injection.nemesis.clients import Clients
from raftfs.fault_injection.nemesis.observer import Watch
from raftfs.fault_injection.nemesis.operations import Notes
from raftfs.fault_injection.nemesis.servers import Servers

LIVE_S_MAX: Final = 60.0
"""All servers must work again, and have the same state, within this time after the last fault."""

_REVIVE_S: Final = 1.0

Verdict = Literal["clean", "violated", "undecided"]


@dataclass
class Report:
    """The result of a run. ``faults`` counts the injected faults, and ``claim`` is the run id in resource names."""

    seed: int
    duration_s: float
    nodes: int
    verdict: Verdict = "undecided"
    complaints: list[str] = field(default_factory=list)
    outcomes: dict[str, int] = field(default_factory=dict)
    answers: dict[str, int] = field(default_factory=dict)
    faults: dict[str, int] = field(default_factory=dict)
    schedule: list[str] = field(default_factory=list)
    parts: int = 0
    terms: int = 0
    states_compared: int = 0
    claim: str = ""
    folder: str | None = None

    def as_json(self) -> dict[str, Any]:
        return asdict(self)


class Trial(ABC):
    """One fault injection run. Subclasses define the faults, and may override how the servers start."""

    def __init__(self, report: Report, servers: Servers, clients: Clients) -> None:
        self.report, self.servers, self.clients = report, servers, clients
        self.watch = Watch(servers)
        self.is_lost = False
        """True if the run stopped early on a violation. The cluster may never recover, so nothing waits for it."""

    async def run(self) -> Report:
        complaints = self.report.complaints
        try:
            await self.begin()
            complaints += await self.all_ready("at the start")
            if not complaints:
                await self._disturb()
                if not self.is_lost:
                    complaints += await self._recover()
        finally:
            self.note()
            await self.watch.close()
        self._judge(self.clients.notes)
        return self.report

    async def begin(self) -> None:
        for name in self.servers.names:
            self.servers.start(name)

    @abstractmethod
    async def disturb(self) -> None:
        """Inject faults while the workload runs, and return when the run is over."""

    @abstractmethod
    async def end_harm(self) -> None:
        """End all faults that keep a server from working."""

    @abstractmethod
    def too_little(self, notes: Notes) -> Sequence[str]:
        """Return the reasons, if any, why too little happened for this run to prove anything."""

    async def _disturb(self) -> None:
        around = [asyncio.create_task(self.watch.run()), asyncio.create_task(self._revive())]
        self.clients.begin()
        try:
            await self.disturb()
        finally:
            await self.end_harm()
            for task in around:
                task.cancel()
            await asyncio.gather(*around, return_exceptions=True)
            await asyncio.to_thread(self.servers.heal)
            with suppress(*((TimeoutError,) if self.is_lost else ())):
                await self.clients.end()

    async def _revive(self) -> None:
        while True:
            await asyncio.to_thread(self.servers.revive)
            await asyncio.sleep(_REVIVE_S)

    async def _recover(self) -> list[str]:
        """Return complaints unless all servers work again after the faults and have the same state."""
        complaints = await self.all_ready("after the faults")
        complaints += await self.watch.settled(LIVE_S_MAX)
        before = self.clients.notes.outcomes["fail"]
        await self.clients.read_all()
        if failed := self.clients.notes.outcomes["fail"] - before:
            complaints.append(f"{failed} reads failed after the faults")
        return complaints + await self.watch.quiet()

    async def all_ready(self, when: str, names: Sequence[str] | None = None) -> list[str]:
        """Wait for the named servers (default: all), and return complaints about any that do not become ready."""
        names = self.servers.names if names is None else names
        ready = await asyncio.gather(*(self.watch.ready(name, LIVE_S_MAX) for name in names))
        late = [name for name, is_ready in zip(names, ready, strict=True) if not is_ready]
        return [f"{name} not ready {LIVE_S_MAX:g} s {when}; its log:\n{self.servers.log_tail(name)}" for name in late]

    def note(self) -> None:
        report, notes = self.report, self.clients.notes
        report.complaints += [*self.watch.odd, *self.servers.ended, *notes.wrong]
        report.outcomes, report.answers = dict(notes.outcomes), dict(sorted(notes.answers.items()))
        report.terms, report.states_compared = len(self.watch.terms), self.watch.compared
        history.save(notes.history, self.servers.folder / "history.jsonl")
        history.save(notes.refused, self.servers.folder / "refused.jsonl")

    def _judge(self, notes: Notes) -> None:
        report = self.report
        verdict = check(notes.history)
        report.parts = verdict.parts
        report.complaints += [*map(str, verdict.violations), *revision_faults(notes.history)[:5]]
        report.complaints += [] if self.is_lost else self.too_little(notes)
        report.verdict = "violated" if report.complaints else "undecided" if verdict.undecided else "clean"
