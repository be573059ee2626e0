"""Runs all checks in order, and repeats them while a finding may be transient."""

import asyncio
import math
import time
from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from raftfs import limits
from raftfs.diagnosis.agreement import (
    find_clock_skew,
    find_data_format_problems,
    find_mixed_releases,
    find_state_divergence,
)
from raftfs.diagnosis.availability import (
    find_changed_urls,
    find_leader_problems,
    find_listen_problems,
    find_reachability_problems,
    find_redundancy_problems,
)
from raftfs.diagnosis.directories import (
    find_bucket_problems,
    find_orphaned_policies,
    find_overdue_lifecycle_rules,
    find_paused_lifecycle_rules,
    find_stopped_replication,
)
from raftfs.diagnosis.disks import add_disk_usage, find_storage_faults
from raftfs.diagnosis.members import (
    find_cloned_members,
    find_delaying_readers,
    find_member_problems,
    find_witness_problems,
)
from raftfs.diagnosis.nodes import check_member_list, find_node_problems
from raftfs.diagnosis.queries import ClusterQueries, find_unresponsive_endpoints, probe_members, record_failure
from raftfs.diagnosis.results import Diagnosis, HealthProblem, MemberProbe, ProblemTemplate
from raftfs.diagnosis.sign_in import find_sign_in_problems
from raftfs.models import ClusterStatus

DOCTOR_LOOK_PAUSE_S: Final = 1.0
DOCTOR_CHUNKS_S_MAX: Final = 20.0  # a member scans for missing chunks every few seconds, and then fetches them

_TRANSIENT_KINDS: Final = frozenset(
    {"member", "endpoint", "peer", "leader", "quorum", "lag", "chunks", "slots", "ready", "states", "unchecked"}
)
_OUTAGE_KINDS: Final = frozenset({"member", "endpoint", "peer", "leader", "quorum", "rejoining"})
"""Problems that explain why a check has failed, so that the failure is not reported as well."""
_UNDER_REPLICATED: Final = ProblemTemplate(
    "warning",
    "slots",
    "start any members that are down, and wait until all have fetched their missing chunks; if a member is "
    "permanently lost, replace it with `raftfs cluster replace`, or drain it with `raftfs cluster place --without`",
)
_CLUSTER_TIME_AHEAD: Final = ProblemTemplate(
    "warning",
    "clock",
    "check the time synchronization of all members; if their clocks are correct, wait for the leader to set the "
    "cluster time back",
)
_SNAPSHOT_OVERDUE: Final = ProblemTemplate(
    "warning", "snapshots", "make sure that the cluster accepts writes; the leader's log says why the snapshot failed"
)


async def diagnose_cluster(
    queries: ClusterQueries, extra: Sequence[HealthProblem] = (), *, repeat_s: float = math.inf
) -> Diagnosis:
    """Diagnose a cluster. ``extra`` are findings from other sources to include in the result.

    Repeat the diagnosis a few times if a finding may be transient. If the only transient finding is missing chunks, or
    some are unchecked, wait longer, until the members have the chunks that were referenced during the first attempt. Do
    not repeat it after ``repeat_s``. Raises the errors of ``queries.status``.
    """
    start, goal, attempts = time.monotonic(), None, 0
    while True:
        found, applied = await _diagnose_once(queries, extra)
        goal, attempts = applied if goal is None else goal, attempts + 1
        transient, elapsed_s = {one.about for one in found.findings} & _TRANSIENT_KINDS, time.monotonic() - start
        if _has_unchecked_chunks(found, goal):  # no finding, but they may turn out to be missing
            transient.add("chunks")
        fetching = transient == {"chunks"} and elapsed_s < DOCTOR_CHUNKS_S_MAX
        if not transient or elapsed_s >= repeat_s or not (attempts < limits.DOCTOR_LOOKS_MAX or fetching):
            return await add_disk_usage(queries, found)
        await asyncio.sleep(DOCTOR_LOOK_PAUSE_S)


def _has_unchecked_chunks(found: Diagnosis, goal: int) -> bool:
    members = [member for probe in found.probes if probe.status is not None for member in probe.status.members]
    return any(member.unchecked_chunks and (member.complete_index or 0) < goal for member in members)


async def _diagnose_once(queries: ClusterQueries, extra: Sequence[HealthProblem]) -> tuple[Diagnosis, int]:
    """Return a diagnosis and the highest applied log index."""
    first = await queries.status()
    probes = await probe_members(queries, first.members)
    endpoints = await find_unresponsive_endpoints(queries)
    findings = [*extra, *endpoints]
    failed_checks = list[HealthProblem]()
    can_read = first.quorum and first.format_wait is None
    if can_read:
        with record_failure(failed_checks, "cluster", "replication to standby clusters"):
            findings += await find_stopped_replication(queries)
        with record_failure(failed_checks, "cluster", "the lifecycle rules"):
            lifecycles = await queries.lifecycles()
            findings += find_overdue_lifecycle_rules(lifecycles)
            findings += await find_paused_lifecycle_rules(queries, lifecycles)
        with record_failure(failed_checks, "cluster", "the buckets and history policies"):
            findings += await find_bucket_problems(queries)
            findings += await find_orphaned_policies(queries)
    findings += find_problems(first, probes)
    findings += await find_sign_in_problems(queries, probes, failed_checks, can_read=can_read)
    if not any(finding.about in _OUTAGE_KINDS for finding in findings):
        findings += failed_checks
    findings.sort(key=lambda finding: finding.severity)  # "critical" comes before "warning"
    applied = max((member.applied_index or 0 for member in first.members), default=0)
    return Diagnosis(first.cluster_id, tuple(findings), tuple(probes)), applied


def find_problems(first: ClusterStatus, probes: list[MemberProbe]) -> list[HealthProblem]:
    """Return the problems that the probes reveal. ``first`` is the status from the first server queried."""
    if outdated := list(check_member_list(first.node)):  # the listed members are gone, so other checks are invalid
        return outdated
    findings = [
        *find_listen_problems(first, probes),  # first, because it causes the next ones
        *find_changed_urls(first),
        *find_reachability_problems(first, probes),
        *find_leader_problems(probes),
        *find_redundancy_problems(first),
    ]
    best = _most_authoritative_status(first, probes)
    findings += [
        *find_member_problems(best, probes),
        *find_storage_faults(probes),
        *find_cloned_members(probes),
        *find_state_divergence(probes),
        *find_data_format_problems(best),
        *find_witness_problems(best),
        *find_delaying_readers(best),
        *find_mixed_releases(probes),
        *find_clock_skew(probes),
    ]
    if best.slots_short:
        what = f"{best.slots_short} of 256 placement slots are under-replicated (too few complete replicas)"
        findings.append(_UNDER_REPLICATED.make_problem("cluster", what))
    if best.snapshot_overdue_ms:
        what = f"the next scheduled snapshot is {timedelta(seconds=best.snapshot_overdue_ms // 1000)} overdue"
        findings.append(_SNAPSHOT_OVERDUE.make_problem("cluster", what))
    if best.time_ahead_ms:
        ahead = timedelta(seconds=best.time_ahead_ms // 1000)
        what = f"the cluster time is {ahead} ahead of the members' clocks, so age-based expiry is suspended"
        findings.append(_CLUSTER_TIME_AHEAD.make_problem("cluster", what))
    for view in probes:
        findings += find_node_problems(view)
    return findings


def _most_authoritative_status(first: ClusterStatus, probes: list[MemberProbe]) -> ClusterStatus:
    """Return the leader's status, which is the most complete, or else the status with the highest term."""
    statuses = [first, *(view.status for view in probes if view.status is not None)]
    leading = [a for a in statuses if a.leader is not None and a.node is not None and a.leader.id == a.node.id]
    return max(leading or statuses, key=lambda status: (status.quorum, status.term))
