"""The flow shared by nemesis and power cut runs: start servers, run the workload during faults, heal, and check."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal

from raftfs.client import AsyncClient
from raftfs.common.thread_pool import to_thread
from tests.fault_injection.checkers import history
from tests.fault_injection.checkers.linearizability import check, find_revision_violations
from tests.fault_injection.nemesis.clients import Workload
from tests.fault_injection.nemesis.metric_totals import MetricTotals
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.operations import ClientResults
from tests.fault_injection.nemesis.s3_reads import ACCESS_KEY, S3Gateways
from tests.fault_injection.nemesis.servers import ServerProcesses

RECOVERY_S_MAX: Final = 60.0
"""All servers must work again, and have the same state, within this time after the last fault."""

NO_LOCAL_READS: Final = "no S3 read was local, which is too few for a verdict"

_CRASH_POLL_S: Final = 1.0

Verdict = Literal["clean", "violated", "undecided"]


@dataclass
class Report:
    """The result of a run. ``faults`` counts the injected faults, and ``claim`` is the run id in resource names.
    ``local_reads`` counts the S3 reads that were "local", and the others by the reason for their fallback."""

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
    snapshots: int = 0
    local_reads: dict[str, int] = field(default_factory=dict)
    relayed_chunks: int = 0

    def as_json(self) -> dict[str, Any]:
        return asdict(self)


class FaultTrial(ABC):
    """One fault injection run. Subclasses define the faults, and may override how the servers start."""

    disks_hang = False
    """True if the faults make file operations on a node's disk block."""

    def __init__(self, report: Report, servers: ServerProcesses, workload: Workload) -> None:
        self.report, self.servers, self.workload = report, servers, workload
        self.observer = ClusterObserver(servers)
        self._metrics = MetricTotals({node: servers.urls[node] for node in servers.peers}, servers.tls, servers.headers)
        self.is_aborted = False
        """True if the run stopped early on a violation. The cluster may never recover, so nothing waits for it."""

    async def run(self) -> Report:
        complaints = self.report.complaints
        try:
            await self.start_servers()
            complaints += await self.wait_until_ready("at the start")
            if not complaints:
                gateways = await self._create_credentials()
                await self._run_workload_under_faults(gateways)
                if not self.is_aborted:
                    complaints += await self._find_recovery_problems(gateways)
                if not self.is_aborted and not complaints:
                    complaints += await self.find_durability_problems()
                if not self.is_aborted and not complaints:
                    complaints += await self.find_leaks()
                if not self.is_aborted and not complaints:
                    complaints += await self.find_availability_problems()
        finally:
            self.add_results_to_report()
            await self.observer.close()
        self._check_history_and_set_verdict(self.workload.results)
        return self.report

    async def start_servers(self) -> None:
        for name in self.servers.all_names:
            self.servers.start(name)

    async def _create_credentials(self) -> S3Gateways:
        urls = self.servers.urls
        nodes = [urls[node] for node in self.servers.nodes]
        async with AsyncClient(nodes, deadline_s=RECOVERY_S_MAX, **self.servers.client_options) as fs:
            secret = await fs.admin.tokens.create(ACCESS_KEY, ["reader:/"], s3=True)
            if self.servers.is_secure:  # unlike the root token, a stored one is checked against the replicated state
                self.servers.use_token(await fs.admin.tokens.create("workload", ["admin:/"]))
        return S3Gateways({name: urls[name] for name in self.servers.gateways}, secret)

    @abstractmethod
    async def inject_faults(self) -> None:
        """Inject faults while the workload runs, and return when the run is over."""

    @abstractmethod
    async def heal_faults(self) -> None:
        """End all faults that keep a server from working."""

    @abstractmethod
    def find_coverage_gaps(self, results: ClientResults) -> Sequence[str]:
        """Return a message for each way in which the run exercised too little to support a verdict."""

    async def find_durability_problems(self) -> list[str]:
        """Return a message for each write that the recovered cluster acknowledges with too few replicas."""
        return []

    async def find_leaks(self) -> list[str]:
        """Return a message for everything but files and their history that the recovered cluster keeps storing."""
        return []

    async def find_availability_problems(self) -> list[str]:
        """Return a message for everything that the recovered cluster's clients lose to a fault of one server."""
        return []

    async def _run_workload_under_faults(self, gateways: S3Gateways) -> None:
        monitors = [
            asyncio.create_task(self.observer.run()),
            asyncio.create_task(self._metrics.run()),
            asyncio.create_task(self._keep_restarting_crashed_servers()),
        ]
        self.workload.start()
        self.workload.start_s3_readers(gateways)
        try:
            await self.inject_faults()
        finally:
            await self.heal_faults()
            for task in monitors:
                task.cancel()
            await asyncio.gather(*monitors, return_exceptions=True)
            await to_thread(self.servers.heal)
            with suppress(*((TimeoutError,) if self.is_aborted else ())):
                await self.workload.stop()

    async def _keep_restarting_crashed_servers(self) -> None:
        while True:
            await to_thread(self.servers.restart_crashed_servers)
            await asyncio.sleep(_CRASH_POLL_S)

    async def _find_recovery_problems(self, gateways: S3Gateways) -> list[str]:
        """Return error messages unless all servers work again after the faults and have the same state."""
        complaints = await self.wait_until_ready("after the faults")
        complaints += await self.observer.wait_until_converged(RECOVERY_S_MAX)
        before = self.workload.results.outcomes["fail"]
        await self.workload.read_all_files()
        if failed := self.workload.results.outcomes["fail"] - before:
            complaints.append(f"{failed} reads failed after the faults")
        for name in await self.workload.find_unavailable_gateways(gateways):
            complaints.append(f"reads through {name} failed after the faults; its log:\n{self.servers.log_tail(name)}")
        return complaints + await self.observer.find_term_stability_problems()

    async def wait_until_ready(self, when: str, names: Sequence[str] | None = None) -> list[str]:
        """Wait for the named servers (default: all), and return an error message for each that is not ready in time."""
        names = self.servers.all_names if names is None else names
        ready = await asyncio.gather(*(self.observer.wait_until_ready(name, RECOVERY_S_MAX) for name in names))
        late = [name for name, is_ready in zip(names, ready, strict=True) if not is_ready]
        return [
            f"{name} not ready {RECOVERY_S_MAX:g} s {when}; its log:\n{self.servers.log_tail(name)}" for name in late
        ]

    def add_results_to_report(self) -> None:
        report, results = self.report, self.workload.results
        report.complaints += [*self.observer.violations, *self.servers.crashes, *results.anomalies]
        report.complaints += self.servers.find_worker_problems(disks_hang=self.disks_hang)
        report.snapshots = len(self.servers.grep_node_logs("installing the snapshot"))
        report.local_reads = dict(sorted((+self._metrics.local_reads).items()))
        report.relayed_chunks = self._metrics.relayed_chunks
        report.outcomes, report.answers = dict(results.outcomes), dict(sorted(results.responses.items()))
        report.terms, report.states_compared = len(self.observer.terms), self.observer.states_compared
        history.save(results.history, self.servers.directory / "history.jsonl")
        history.save(results.rejected, self.servers.directory / "refused.jsonl")

    def _check_history_and_set_verdict(self, results: ClientResults) -> None:
        report = self.report
        verdict = check(results.history)
        report.parts = verdict.parts
        report.complaints += [*map(str, verdict.violations), *find_revision_violations(results.history)[:5]]
        report.complaints += [] if self.is_aborted else self.find_coverage_gaps(results)
        if not report.complaints and not report.local_reads.get("local"):
            report.complaints.append(NO_LOCAL_READS)
        report.verdict = "violated" if report.complaints else "undecided" if verdict.undecided else "clean"
