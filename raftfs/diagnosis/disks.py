"""Checks of the members' disks: free space, what uses it, and storage faults."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftfs import limits
from raftfs.diagnosis.queries import ClusterQueries
from raftfs.diagnosis.results import Diagnosis, HealthProblem, MemberProbe, ProblemTemplate
from raftfs.errors import Forbidden, RaftfsError
from raftfs.models import DiskReport, NodeReport
from raftfs.models.monitoring import MemberUsage

_STORAGE_FAULT: Final = ProblemTemplate(
    "critical",
    "storage",
    "check that directory: its file system must be mounted, writable and not frozen, and it must belong to the node's "
    "user; for too many open files, raise the node's limit. The node recovers by itself when the cause is gone",
)
_DISK_FULL: Final = ProblemTemplate(
    "critical",
    "disk",
    'enlarge the disk, or find out what uses it with `raftfs cluster capacity`; see "Full disk" in the manual',
)
_DISK_NEARLY_FULL: Final = _DISK_FULL._replace(severity="warning")
_HISTORY_AT_RISK: Final = ProblemTemplate(
    "warning",
    "history",
    "enlarge the disks or free space (see `raftfs cluster capacity`). To keep a history even if writes then fail, run "
    "`raftfs bucket set NAME --no-expendable-history`",
)
_WRITES_FAIL: Final = ProblemTemplate(
    "critical", "disk", "give its file system more inodes or a larger quota, or see `raftfs cluster capacity`"
)


async def add_disk_usage(queries: ClusterQueries, found: Diagnosis) -> Diagnosis:
    """Add what uses the disks, and replace the general advice for a full disk with that for its largest uses."""
    responding = [probe for probe in found.probes if probe.status is not None]
    if responding and not any(probe.serves_requests for probe in responding):
        return replace(found, usage_unknown="the usage of the disks is unknown until the cluster serves requests")
    try:
        usage = await queries.disk_usage()
    except RaftfsError as error:
        return replace(found, usage_unknown=explain_unknown_usage(error))
    advice = {member.id: member.advice for member in usage if member.advice}
    findings = []
    for finding in found.findings:
        if finding.do == _DISK_FULL.advice and finding.where in advice:
            findings.append(replace(finding, do="; ".join(advice[finding.where])))
        else:
            findings.append(finding)
    findings += _find_growing_histories(usage)
    findings += _find_pruned_histories(usage)
    return replace(found, findings=tuple(findings), usage=tuple(usage))


def _find_pruned_histories(usage: Sequence[MemberUsage]) -> list[HealthProblem]:
    """Report each bucket once, with the latest that any member knows."""
    texts = {
        bucket: f"space is running out, so the oldest history of the bucket {bucket} is being pruned, or soon will be"
        for member in usage
        for bucket in member.histories_at_risk
    }
    pruned = [one for member in usage for one in member.pruned_histories]
    for history in sorted(pruned, key=lambda one: one.until_ms):
        texts[history.bucket] = history.notice
    return [_HISTORY_AT_RISK.make_problem("cluster", texts[bucket]) for bucket in sorted(texts)]


def _find_growing_histories(usage: Sequence[MemberUsage]) -> list[HealthProblem]:
    """Report each bucket once, for the member with the least free space."""
    findings: dict[str, HealthProblem] = {}
    for member in sorted(usage, key=lambda member: member.free_bytes or 0):
        for history in member.histories:
            if history.will_fill_disk and history.bucket not in findings:
                what = f"{history.describe()}, and will fill the disk if it keeps growing"
                findings[history.bucket] = HealthProblem("warning", "history", member.id, what, history.advise())
    return list(findings.values())


def explain_unknown_usage(error: RaftfsError) -> str:
    """Return a sentence about a failed request for the disk usage."""
    reason = error.detail
    if isinstance(error, Forbidden):
        reason = "it is shown only to administrators of the whole tree"
    return f"the usage of the disks is unknown: {reason}"


def find_storage_faults(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Trust a member's own report most. The others remember the last report of one that has stopped responding."""
    responding = {view.id for view in probes if view.status is not None}
    faults = {
        member.id: member.storage_fault
        for view in probes
        for member in (() if view.status is None else view.status.members)
        if member.storage_fault and (member.id == view.id or member.id not in responding)
    }
    for name, fault in sorted(faults.items()):
        state = "cannot store data" if name in responding else "could not store data before it stopped responding"
        yield _STORAGE_FAULT.make_problem(name, f"{state}: {fault}")


def find_disk_problems(probe: MemberProbe, report: NodeReport) -> Iterator[HealthProblem]:
    witness = None if probe.status is None else probe.status.witness
    # ``find_witness_problems`` reports a witness that is full, or short of space for chunks.
    is_witness = witness is not None and witness.id == probe.id and witness.free_bytes is not None
    if not report.disks and not is_witness:
        yield from _check_disk(probe, report, report, f"the disk of {report.data_dir}")
    for disk in report.disks:
        if not is_witness or (disk.kind == "metadata" and not disk.full):
            yield from _check_disk(probe, report, disk, f"the {disk.kind} disk at {disk.path}")


def _check_disk(
    probe: MemberProbe, report: NodeReport, disk: NodeReport | DiskReport, name: str
) -> Iterator[HealthProblem]:
    where = f"{disk.free_bytes} of {disk.total_bytes} bytes are free on {name}"
    if disk.full and disk.free_bytes > disk.reserve_bytes + limits.ROOM_BYTES_MIN:  # inodes, or a quota
        cause = next((check.text for check in report.checks if check.name == "disk"), where)
        without_advice = cause.rpartition(". ")[0] or cause
        yield _WRITES_FAIL.make_problem(probe.id, without_advice)
    elif disk.full:
        yield _DISK_FULL.make_problem(
            probe.id, f"{where}, of which {disk.reserve_bytes} are reserved: the node accepts no new data"
        )
    elif disk.free_bytes * 100 < disk.total_bytes * limits.DOCTOR_DISK_FREE_PERCENTS_MIN:
        yield _DISK_NEARLY_FULL.make_problem(probe.id, where)
