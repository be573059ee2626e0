"""The result of a diagnosis: its findings, and the members' responses on which they are based."""

from dataclasses import asdict, dataclass
from typing import Any, Literal, NamedTuple

from raftfs.models import ClusterStatus, NodeReport, WitnessReport
from raftfs.models.monitoring import MemberUsage

Severity = Literal["critical", "warning"]


@dataclass(frozen=True, slots=True)
class HealthProblem:
    """A problem found in a cluster. It is "critical" if availability or data is at risk, otherwise a "warning"."""

    severity: Severity
    about: str  # the kind of problem, a stable identifier for programs
    where: str  # a member ID, a URL, or ``cluster``
    what: str  # a description of the problem
    do: str  # the recommended action


class ProblemTemplate(NamedTuple):
    """The fixed fields of one kind of ``HealthProblem``: all except its location and description."""

    severity: Severity
    topic: str
    advice: str

    def make_problem(self, where: str, what: str) -> HealthProblem:
        return HealthProblem(self.severity, self.topic, where, what, self.advice)


@dataclass(frozen=True, slots=True)
class MemberProbe:
    id: str
    url: str
    status: ClusterStatus | None  # None if the member did not respond
    error: str  # the reason why it did not respond
    requested_ms: float  # by the local clock
    responded_ms: float  # by the local clock
    peer_error: str = ""  # why connecting to the peer port from this machine failed; empty on success

    @property
    def report(self) -> NodeReport | None:
        return None if self.status is None else self.status.node

    @property
    def serves_requests(self) -> bool:
        """False for a member that does not respond, or that only reports its status until the format is switched."""
        return self.status is not None and self.status.format_wait is None

    @property
    def clock_offset_bounds_ms(self) -> tuple[float, float] | None:
        """The minimum and maximum by which the member's clock can be ahead of the local clock, given the latency."""
        if self.report is None:
            return None
        return self.report.time_ms - self.responded_ms, self.report.time_ms + 1 - self.requested_ms


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The findings, most severe first, and the member probes on which they are based."""

    cluster_id: str
    findings: tuple[HealthProblem, ...]
    probes: tuple[MemberProbe, ...]
    usage: tuple[MemberUsage, ...] = ()
    usage_unknown: str | None = None  # why no member's disk usage is known
    unchecked_certificates: tuple[tuple[str, str], ...] = ()  # the URL of a frontend or gateway, and the reason

    @property
    def witness(self) -> WitnessReport | None:
        """The witness, as the first member that can reach it reports it."""
        reports = (view.status.witness for view in self.probes if view.status is not None)
        return next((one for one in reports if one is not None and one.free_bytes is not None), None)

    @property
    def notes(self) -> list[str]:
        """What only an operator can verify or weigh. A correct installation can have notes, so they are no findings."""
        notes = [
            f"{probe.id} cannot confirm the setting encrypted_storage=1: {probe.report.encryption_problem}. If a cloud "
            "provider, the drive or ZFS encrypts the disk, verify that there; otherwise the data is not encrypted"
            for probe in self.probes
            if probe.report is not None and probe.report.encryption_problem
        ]
        for probe in self.probes:
            if probe.report is not None:
                notes += [f"{probe.id} cannot use {missing}" for missing in probe.report.missing_capabilities or ()]
        for url, reason in self.unchecked_certificates:
            notes.append(f"the certificates of {url} were not checked, because its metrics cannot be read: {reason}")
        return notes

    def as_json(self) -> dict[str, Any]:
        members = [
            {
                "id": view.id,
                "url": view.url,
                "answers": view.status is not None,
                "error": view.error or None,
                "peer_error": view.peer_error or None,
                "node": None if view.report is None else view.report.model_dump(),
            }
            for view in self.probes
        ]
        findings = [asdict(finding) for finding in self.findings]
        return {
            "cluster_id": self.cluster_id,
            "ok": not findings,
            "findings": findings,
            "notes": self.notes,
            "members": members,
            "usage": [one.model_dump() for one in self.usage],
            "usage_unknown": self.usage_unknown,
        }
