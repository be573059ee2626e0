"""Diagnoses a cluster and suggests fixes, by querying every member at its own URL. ``raftfs doctor`` runs these checks
in the client, and ``GET /v1/cluster/doctor`` in a node.

``find_problems`` only evaluates the members' responses, so tests can pass it responses that no healthy cluster returns.
Each problem is a ``HealthProblem``; a healthy cluster has none.
"""

from __future__ import annotations

import asyncio
import math
import shlex
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from datetime import timedelta
from statistics import median
from typing import Any, Final, Literal, NamedTuple, Protocol
from urllib.parse import urlsplit

from raftfs import limits
from raftfs.common import paths
from raftfs.common.net.addresses import is_ip_address, split_address
from raftfs.common.net.resolver import RESOLVER
from raftfs.common.wording import human_bytes, plural
from raftfs.compatibility.formats import Since
from raftfs.errors import Forbidden, NoSuchRoute, ProviderUnavailable, RaftfsError, UpgradeUnfinished
from raftfs.models import CertificateReport, ClusterStatus, Member, NodeReport, WitnessReport
from raftfs.models.buckets import Bucket, HistoryPolicyStatus
from raftfs.models.lifecycle import Lifecycle
from raftfs.models.monitoring import MemberUsage
from raftfs.models.sign_in import Binding, ProviderDetails, ProviderList
from raftfs.models.validation import Model

Severity = Literal["critical", "warning"]

_REDUNDANT_CHECKS: Final = ("leader", "lag", "format", "disk", "whole", "members")
"""Readiness checks that are not reported, because ``find_problems`` covers them using all members' responses."""

_TRANSIENT_KINDS: Final = frozenset(
    {"member", "endpoint", "peer", "leader", "quorum", "lag", "chunks", "slots", "ready", "states", "unchecked"}
)
_OUTAGE_KINDS: Final = frozenset({"member", "endpoint", "peer", "leader", "quorum", "rejoining"})
"""Problems that explain why a check has failed, so that the failure is not reported as well."""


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


_ENDPOINT_DOWN: Final = ProblemTemplate(
    "warning", "endpoint", "start the node or frontend at this URL, or remove the URL from the client's endpoints"
)
_MEMBER_DOWN: Final = ProblemTemplate(
    "warning",
    "member",
    "check its host, its service and its log; if its disk is lost, replace the member with `raftfs cluster replace`",
)
_NAMED_MEMBER_DOWN: Final = _MEMBER_DOWN._replace(
    advice=f"{_MEMBER_DOWN.advice}. If it runs, its host name may resolve to a loopback address such as 127.0.1.1 "
    "there: set client_listen and peer_listen"
)
_LISTENS_ON_LOOPBACK: Final = ProblemTemplate(
    "warning",
    "listen",
    "set client_listen and peer_listen in its configuration, for example to 0.0.0.0 with the same ports, and restart "
    "it; site.yml does that",
)
_URL_NOT_STORED: Final = ProblemTemplate(
    "warning", "member", "correct the configuration, or store the new addresses with `raftfs cluster move`"
)
_WRONG_NODE: Final = ProblemTemplate(
    "critical", "member", "correct the addresses: each member's url must point to that member's own node"
)
_NO_QUORUM: Final = ProblemTemplate(
    "critical",
    "quorum",
    "start members until a majority is running; only if their disks are permanently lost, run `raftfs cluster recover "
    "--dry-run`",
)
_NO_LEADER: Final = ProblemTemplate(
    "critical",
    "leader",
    "make sure that a majority of the members is running and that they can reach each other's peer ports",
)
_TWO_LEADERS: Final = ProblemTemplate(
    "critical",
    "leader",
    "stop all but one of these leaders and preserve all data directories: this should never happen",
)
_NO_LEADER_CONTACT: Final = ProblemTemplate(
    "warning",
    "leader",
    "check that it can reach the peer ports of the other members, and that they can reach its peer port",
)
_LIFECYCLE_OVERDUE: Final = ProblemTemplate(
    "warning",
    "lifecycle",
    "resolve any findings about clocks and full disks, which pause lifecycle rules, and check the leader's log",
)
_LIFECYCLE_PAUSED: Final = ProblemTemplate(
    "warning",
    "lifecycle",
    "see what they would delete with `raftfs lifecycle resume --dry-run`, then run `raftfs lifecycle resume`",
)
_CHECK_FAILED: Final = ProblemTemplate(
    "warning", "unchecked", "run the diagnosis again; if the check keeps failing, read the logs of the nodes"
)
_SINGLE_MEMBER: Final = ProblemTemplate("warning", "redundancy", "add two members with `raftfs cluster add`")
_EVEN_VOTERS: Final = ProblemTemplate("warning", "redundancy", "add or remove a member to get an odd number of voters")
_LEARNER: Final = ProblemTemplate(
    "warning", "learner", "wait for it to catch up; `raftfs cluster status` shows its progress"
)
_REJECTED_NODE: Final = ProblemTemplate("warning", "refused", "follow the advice in the message above")
_REJOINING: Final = ProblemTemplate(
    "warning", "rejoining", "wait, and keep all other members running; if the cause was corruption, check its disk"
)
_CLONE: Final = ProblemTemplate(
    "critical",
    "clone",
    "stop the raftfs node on that host and delete its data directory; a new member needs an empty data directory "
    "and its own id",
)
_STALE_MEMBER_LIST: Final = ProblemTemplate(
    "warning",
    "members",
    "follow the advice in the message above; do not run a recovery from this node, and connect to another node instead",
)
_LAGGING: Final = ProblemTemplate(
    "warning", "lag", "wait until it has caught up; if the lag grows, its disk or network is too slow"
)
_CORRUPT_FILES: Final = ProblemTemplate(
    "critical",
    "damaged",
    "run `raftfs cluster fsck` to list the affected files. Start any members that are down; if no member has an intact "
    "replica, restore or delete the files, and delete their old versions with "
    "`raftfs history delete PATH --revision N`",
)
_LOST_CHUNKS: Final = ProblemTemplate(
    "critical", "lost", "its log lists the affected files; restore them from a backup, or upload them again"
)
_MISSING_CHUNKS: Final = ProblemTemplate(
    "warning",
    "chunks",
    "wait until it has fetched them; if the number does not fall, start or replace members that are down, and check "
    "its log",
)
_UNDER_REPLICATED: Final = ProblemTemplate(
    "warning",
    "slots",
    "start any members that are down, and wait until all have fetched their missing chunks; if a member is "
    "permanently lost, replace it with `raftfs cluster replace`, or drain it with `raftfs cluster place --without`",
)
_WITNESS_STANDING_IN: Final = ProblemTemplate(
    "warning",
    "witness",
    "start the data node, free space on it if it is full, or replace it with `raftfs cluster replace` if it is lost; "
    "enlarging the witness's disk gains time",
)
_WITNESS_UNPREPARED: Final = ProblemTemplate(
    "warning",
    "witness",
    "after an outage, wait until the data nodes have fetched their missing chunks; otherwise enlarge its disk",
)
_DATA_NODES_UNAVAILABLE: Final = ProblemTemplate(
    "critical",
    "witness",
    "start a data node that is down, or replace it if it is lost (`raftfs cluster replace`); free space on a full one",
)
_WITNESS_DISK_FULL: Final = ProblemTemplate(
    "critical",
    "witness",
    "enlarge its disk, or free space as `raftfs cluster capacity` advises; until then, keep all data nodes running",
)
_STORAGE_FAULT: Final = ProblemTemplate(
    "critical",
    "storage",
    "check that directory: its file system must be mounted, writable and not frozen, and it must belong to the node's "
    "user; for too many open files, raise the node's limit. The node recovers by itself when the cause is gone",
)
_UNREADABLE_CHUNK: Final = ProblemTemplate("warning", "permissions", "follow the advice in the message above")
_UNREADABLE_CHUNKS: Final = ProblemTemplate(
    "warning", "storage", "correct the permissions as described, and start the node again; the chunks are intact"
)
_STATE_MISMATCH: Final = ProblemTemplate(
    "critical",
    "states",
    "start any members that are down; if the problem persists, stop writing, preserve all data directories and "
    "report a bug",
)
_BOOTSTRAPPING: Final = ProblemTemplate(
    "critical", "format", "start every member: all members must be running at least once to bootstrap a new cluster"
)
_OLD_DATA_FORMAT: Final = ProblemTemplate(
    "warning", "format", "finish the upgrade: install the same release on every member"
)
_MIXED_RELEASES: Final = ProblemTemplate("warning", "version", _OLD_DATA_FORMAT.advice)
_CLOCK_SKEW: Final = ProblemTemplate("warning", "clock", "check its time synchronization (chrony, systemd-timesyncd)")
_CLUSTER_TIME_AHEAD: Final = ProblemTemplate(
    "warning",
    "clock",
    "check the time synchronization of all members; if their clocks are correct, wait for the leader to set the "
    "cluster time back",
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
_UNVERIFIED_PAGES: Final = ProblemTemplate(
    "warning",
    "page_verification",
    "run it on another build of Python, such as that of your distribution; its log names the cause",
)
_UNCONFIRMED_ENCRYPTION: Final = ProblemTemplate(
    "warning",
    "encryption",
    "replace the member with one on an encrypted disk, or run `raftfs cluster settings encrypted_storage=0`. If a "
    "cloud provider, the drive or ZFS encrypts the disk, verify that there: the node cannot see it",
)
_SLOW_FSYNC: Final = ProblemTemplate(
    "warning",
    "fsync",
    "check what else is using the disk and whether it is failing (the node's log, smartctl); otherwise use a "
    "faster disk",
)
_STANDBY_DIVERGED: Final = ProblemTemplate(
    "critical",
    "replication",
    "`raftfs replicate status` with --from and --to shows how to keep or discard the changes that only the standby has",
)
_READER_DELAYS_ERASURE: Final = ProblemTemplate(
    "warning", "erasure", "wait for that reader, stop it, or end its open files with `raftfs token revoke`"
)
_ERASURE_BLOCKED: Final = ProblemTemplate(
    "warning", "erasure", "fix the cause; `raftfs cluster wait --erased` shows the progress"
)
_SNAPSHOT_OVERDUE: Final = ProblemTemplate(
    "warning", "snapshots", "make sure that the cluster accepts writes; the leader's log says why the snapshot failed"
)
_PROVIDER_DOWN: Final = ProblemTemplate(
    "warning", "provider", "check the provider and the node's [[auth.providers]]; existing sessions keep working"
)
_PROVIDER_MISMATCH: Final = ProblemTemplate(
    "warning", "provider", "use the same [[auth.providers]] on all nodes, and restart them one at a time"
)
_UNUSED_BINDING: Final = ProblemTemplate(
    "warning", "binding", "add the provider to [[auth.providers]] on all nodes, or correct or delete the binding"
)
_NOT_READY: Final = ProblemTemplate("warning", "ready", "check its log")
_CERT_REJECTED: Final = ProblemTemplate(
    "warning", "certificate", "correct or restore the files before the node restarts, because it would then use them"
)
_CERT_EXPIRY: Final = ProblemTemplate(
    "warning",
    "certificate",
    "run site.yml, or replace the certificate file, which the node reloads automatically; if systemd passes it as a "
    "credential, restart the nodes one at a time",
)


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

    @property
    def witness(self) -> WitnessReport | None:
        """The witness, as the first member that can reach it reports it."""
        reports = (view.status.witness for view in self.probes if view.status is not None)
        return next((one for one in reports if one is not None and one.free_bytes is not None), None)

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
            "members": members,
            "usage": [one.model_dump() for one in self.usage],
            "usage_unknown": self.usage_unknown,
        }


class ClusterQueries(Protocol):
    """The queries on which a diagnosis is based. Each raises RaftfsError if it fails."""

    @property
    def endpoints(self) -> Sequence[str]:
        """URLs that should respond in addition to those of the members."""

    async def status(self) -> ClusterStatus:
        """Return the cluster status from any server."""

    async def status_at(self, url: str) -> ClusterStatus:
        """Return the cluster status from exactly this server, within DOCTOR_ASK_S_MAX."""

    async def get_at(self, url: str, target: str, model: type[Model]) -> Model:
        """Return exactly this server's response to a GET request, within DOCTOR_ASK_S_MAX."""

    async def disk_usage(self) -> Sequence[MemberUsage]: ...

    async def bindings(self) -> Sequence[Binding]: ...

    async def diverged_standbys(self) -> list[tuple[str, str]]:
        """Return the source and target of each replication that has stopped because the source has lost changes."""

    async def lifecycles(self) -> Sequence[Lifecycle]: ...

    async def buckets(self) -> Sequence[Bucket]: ...

    async def history_policies(self) -> Sequence[HistoryPolicyStatus]: ...

    async def standby_paths(self) -> Sequence[str]:
        """Return the paths that are read-only because the cluster is a standby for them."""


async def diagnose_cluster(
    queries: ClusterQueries, extra: Sequence[HealthProblem] = (), *, repeat_s: float = math.inf
) -> Diagnosis:
    """Diagnose a cluster. ``extra`` are findings from other sources to include in the result.

    Repeat the diagnosis a few times if a finding may be transient. If the only transient finding is missing chunks,
    wait longer, until the members have the chunks that were referenced during the first attempt. Do not repeat it after
    ``repeat_s``. Raises the errors of ``queries.status``.
    """
    start, goal, attempts = time.monotonic(), None, 0
    while True:
        found, applied = await _diagnose_once(queries, goal, extra)
        goal, attempts = applied if goal is None else goal, attempts + 1
        transient, elapsed_s = {one.about for one in found.findings} & _TRANSIENT_KINDS, time.monotonic() - start
        fetching = transient == {"chunks"} and elapsed_s < limits.DOCTOR_CHUNKS_S_MAX
        if not transient or elapsed_s >= repeat_s or not (attempts < limits.DOCTOR_LOOKS_MAX or fetching):
            return await _add_disk_usage(queries, found)
        await asyncio.sleep(limits.DOCTOR_LOOK_PAUSE_S)


async def _add_disk_usage(queries: ClusterQueries, found: Diagnosis) -> Diagnosis:
    """Add what uses the disks, and replace the general advice for a full disk with that for its largest uses."""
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
    elif isinstance(error, NoSuchRoute):
        reason = "the responding node or frontend runs a release before 0.4.0"
    return f"the usage of the disks is unknown: {reason}"


async def _diagnose_once(
    queries: ClusterQueries, goal: int | None, extra: Sequence[HealthProblem]
) -> tuple[Diagnosis, int]:
    """Return a diagnosis and the highest applied log index. Only chunks up to the log index ``goal`` are required."""
    first = await queries.status()
    probes = await _probe_members(queries, first.members)
    endpoints = await _find_unresponsive_endpoints(queries)
    findings = [*extra, *endpoints]
    failed_checks = list[HealthProblem]()
    if first.quorum:
        with _record_failure(failed_checks, "cluster", "replication to standby clusters"):
            findings += await _find_stopped_replication(queries)
        with _record_failure(failed_checks, "cluster", "the lifecycle rules"):
            lifecycles = await queries.lifecycles()
            findings += _find_overdue_lifecycle_rules(lifecycles)
            findings += await _find_paused_lifecycle_rules(queries, lifecycles)
        if (first.format or 0) >= Since.KEPT_VERSIONS:
            with _record_failure(failed_checks, "cluster", "the buckets and history policies"):
                findings += await _find_bucket_problems(queries)
                findings += await _find_orphaned_policies(queries)
    findings += find_problems(first, probes, goal)
    findings += await _find_sign_in_problems(queries, probes, failed_checks, has_quorum=first.quorum)
    if not any(finding.about in _OUTAGE_KINDS for finding in findings):
        findings += failed_checks
    findings.sort(key=lambda finding: finding.severity)  # "critical" comes before "warning"
    applied = max((member.applied_index or 0 for member in first.members), default=0)
    return Diagnosis(first.cluster_id, tuple(findings), tuple(probes)), applied


@contextmanager
def _record_failure(failed_checks: list[HealthProblem], where: str, subject: str) -> Iterator[None]:
    """Add a problem if the check of ``subject`` in the ``with`` block fails: it must not pass for a healthy result."""
    try:
        yield
    except (Forbidden, NoSuchRoute, UpgradeUnfinished):
        pass  # the check does not apply to this token, or to an older release
    except RaftfsError as error:
        failed_checks.append(_CHECK_FAILED.make_problem(where, f"cannot check {subject}: {error.detail}"))


async def _find_stopped_replication(queries: ClusterQueries) -> list[HealthProblem]:
    stopped = await queries.diverged_standbys()
    return [
        _STANDBY_DIVERGED.make_problem(
            "cluster", f"replication to {target} has stopped, because {source} has lost changes"
        )
        for source, target in stopped
    ]


def _find_overdue_lifecycle_rules(lifecycles: Sequence[Lifecycle]) -> list[HealthProblem]:
    late = [one for one in lifecycles if one.overdue_s and not one.paused]
    if not late:
        return []
    worst = max(late, key=lambda one: one.overdue_s)
    what = f"the lifecycle rules of {worst.path} are overdue by {timedelta(seconds=worst.overdue_s)}"
    others = f"; `raftfs lifecycle list` shows {len(late) - 1} more" if len(late) > 1 else ""
    return [_LIFECYCLE_OVERDUE.make_problem("cluster", what + others)]


async def _find_paused_lifecycle_rules(queries: ClusterQueries, lifecycles: Sequence[Lifecycle]) -> list[HealthProblem]:
    """A standby's rules are resumed on its source."""
    paused = [one.path for one in lifecycles if one.paused]
    replicated = await queries.standby_paths() if paused else ()
    paused = [path for path in paused if not any(paths.is_inside(path, top) for top in replicated)]
    if not paused:
        return []
    what = f"the lifecycle rules of {paused[0]} are paused, and delete nothing"
    others = f"; `raftfs lifecycle list` shows {len(paused) - 1} more" if len(paused) > 1 else ""
    return [_LIFECYCLE_PAUSED.make_problem("cluster", what + others)]


async def _find_bucket_problems(queries: ClusterQueries) -> list[HealthProblem]:
    """A standby's buckets are configured on its source, and have no history policies."""
    replicated = await queries.standby_paths()
    findings = []
    for bucket in await queries.buckets():
        path = f"/{bucket.name}"
        if any(paths.is_inside(path, top) or paths.is_inside(top, path) for top in replicated):
            continue
        for name in bucket.errors:
            what = f"the setting {name} of the bucket {bucket.name} is malformed"
            advice = f"set it again with `raftfs bucket set {bucket.name}`"
            findings.append(HealthProblem("warning", "bucket", "cluster", what, advice))
        if bucket.versioning is not None and bucket.history_policy is None:
            what = (
                f"the bucket {bucket.name} has versioning but no history policy, so its versions expire with the "
                "cluster's history"
            )
            advice = (
                f"to keep them, run `raftfs history-policy set {path} --unlimited`; to let them expire, pass "
                "`--versions 0` instead"
            )
            findings.append(HealthProblem("warning", "versioning", "cluster", what, advice))
    return findings


async def _find_orphaned_policies(queries: ClusterQueries) -> list[HealthProblem]:
    """The policies of a deleted bucket are not reported, because they expire by themselves."""
    findings = []
    for one in await queries.history_policies():
        if one.exists or one.ended_ms is not None or not one.kept_files:
            continue
        kept = f"{plural(one.kept_files, 'version')} ({human_bytes(one.kept_bytes)})"
        what = f"{one.path} no longer exists, but its history policy still keeps {kept}"
        advice = f"if you no longer need them, run `raftfs history-policy delete {shlex.quote(one.path)}`"
        findings.append(HealthProblem("warning", "history_policy", "cluster", what, advice))
    return findings


async def _find_sign_in_problems(
    queries: ClusterQueries, probes: list[MemberProbe], failed_checks: list[HealthProblem], *, has_quorum: bool
) -> list[HealthProblem]:
    findings, configured = list[HealthProblem](), dict[str, ProviderList]()

    async def check_provider(probe: MemberProbe, name: str) -> None:
        with _record_failure(failed_checks, probe.id, f"the identity provider {name}"):
            try:
                await queries.get_at(probe.url, f"/v1/providers/{name}", ProviderDetails)
            except ProviderUnavailable as error:
                findings.append(_PROVIDER_DOWN.make_problem(probe.id, error.detail))

    async def check_member(probe: MemberProbe) -> None:
        with _record_failure(failed_checks, probe.id, "the identity providers"):
            found = configured[probe.id] = await queries.get_at(probe.url, "/v1/providers", ProviderList)
            await asyncio.gather(*(check_provider(probe, one.name) for one in found.providers))

    await asyncio.gather(*(check_member(probe) for probe in probes if probe.status is not None))
    if not configured:
        return []
    if different := sorted(name for name, found in configured.items() if found != configured[min(configured)]):
        what = f"the identity providers of {', '.join(different)} differ from those of {min(configured)}"
        findings.append(_PROVIDER_MISMATCH.make_problem("cluster", what))
    known = {one.name for found in configured.values() for one in found.providers}
    with _record_failure(failed_checks, "cluster", "the bindings"):
        for one in await queries.bindings() if has_quorum else ():
            if one.provider not in known:
                what = f"the binding {one.name} has no effect, because no node has the provider {one.provider}"
                findings.append(_UNUSED_BINDING.make_problem("cluster", what))
    return sorted(findings, key=lambda finding: (finding.where, finding.what))


async def _probe_members(queries: ClusterQueries, members: Iterable[Member]) -> list[MemberProbe]:
    """Query every member at its own URL and test its peer port, all concurrently."""
    members = list(members)
    probes = asyncio.gather(
        *(_probe_server(queries, member.id, member.configured_url or member.url) for member in members)
    )
    peer_errors = await asyncio.gather(*(_probe_for_connect_error(member.peer) for member in members))
    return [replace(view, peer_error=error) for view, error in zip(await probes, peer_errors, strict=True)]


async def _probe_for_connect_error(address: str) -> str:
    """Try to connect to an address. Return the error message, or an empty string on success."""
    try:
        host, port = split_address(address)
        _, writer = await RESOLVER.connect(host, lambda ip: asyncio.open_connection(ip, port), limits.DOCTOR_ASK_S_MAX)
    except TimeoutError:
        return f"no response within {limits.DOCTOR_ASK_S_MAX:g} s"
    except (OSError, ValueError) as error:
        return getattr(error, "strerror", None) or str(error)
    writer.close()
    return ""


async def _probe_server(queries: ClusterQueries, name: str, url: str) -> MemberProbe:
    with suppress(OSError, ValueError):  # the request fails with the same error
        await RESOLVER.resolve(urlsplit(url).hostname or "")  # slow DNS must not look like an unresponsive member
    requested_ms = time.time() * 1000
    try:
        status, error = await queries.status_at(url), ""
    except RaftfsError as problem:
        status, error = None, problem.detail
    return MemberProbe(name, url, status, error, requested_ms, time.time() * 1000)


async def _find_unresponsive_endpoints(queries: ClusterQueries) -> list[HealthProblem]:
    """Return a finding for each unresponsive endpoint of the client, including frontends."""
    probes = await asyncio.gather(*(_probe_server(queries, url, url) for url in queries.endpoints))
    return [
        _ENDPOINT_DOWN.make_problem(one.url, f"this endpoint does not respond: {one.error}")
        for one in probes
        if one.status is None
    ]


def find_problems(first: ClusterStatus, probes: list[MemberProbe], goal: int | None = None) -> list[HealthProblem]:
    """Return the problems that the probes reveal. ``first`` is the status from the first server queried. ``goal`` is
    the log index up to which members must have every chunk; None means all currently referenced chunks."""
    if outdated := list(_check_member_list(first.node)):  # the listed members are gone, so other checks are invalid
        return outdated
    findings = [
        *_find_listen_problems(first, probes),  # first, because it causes the next ones
        *_find_changed_urls(first),
        *_find_reachability_problems(first, probes),
        *_find_leader_problems(probes),
        *_find_redundancy_problems(first),
    ]
    best = _most_authoritative_status(first, probes)
    findings += [
        *_find_member_problems(best, probes, goal),
        *_find_storage_faults(probes),
        *_find_cloned_members(probes),
        *_find_state_divergence(probes),
        *_find_data_format_problems(best),
        *_find_witness_problems(best),
        *_find_delaying_readers(best),
        *_find_mixed_releases(probes),
        *_find_clock_skew(probes),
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
        findings += _find_node_problems(view)
    return findings


def _most_authoritative_status(first: ClusterStatus, probes: list[MemberProbe]) -> ClusterStatus:
    """Return the leader's status, which is the most complete, or else the status with the highest term."""
    statuses = [first, *(view.status for view in probes if view.status is not None)]
    leading = [a for a in statuses if a.leader is not None and a.node is not None and a.leader.id == a.node.id]
    return max(leading or statuses, key=lambda status: (status.quorum, status.term))


def _voters(status: ClusterStatus) -> list[Member]:
    return [member for member in status.members if member.role != "learner"]


def _find_reachability_problems(first: ClusterStatus, probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    voters = {member.id for member in _voters(first)}
    up = {view.id for view in probes if view.status is not None} & voters
    majority = len(voters) // 2 + 1
    for view in probes:
        if view.status is None:
            spare = len(up) - majority
            rest = (
                ""
                if spare < 0
                else f"; the cluster can tolerate {plural(spare, 'more failure')}"
                if spare
                else "; the cluster cannot tolerate another failure"
            )
            is_named = not is_ip_address(urlsplit(view.url).hostname or "")
            template = _NAMED_MEMBER_DOWN if is_named else _MEMBER_DOWN
            yield template.make_problem(
                view.id, f"does not respond at {view.url}: {view.error}; {_describe_peer_port(view)}{rest}"
            )
        elif view.report is not None and (view.report.id, view.status.cluster_id) != (view.id, first.cluster_id):
            who = f"{view.report.id} of cluster {view.status.cluster_id}"
            yield _WRONG_NODE.make_problem(view.id, f"{view.url} is served by a different node: {who}")
        elif len({view.status.identity, first.identity} - {None}) > 1:
            yield _WRONG_NODE.make_problem(view.id, f"{view.url} belongs to a different cluster with the same name")
    if len(up) < majority:
        yield _NO_QUORUM.make_problem(
            "cluster",
            f"no quorum: only {len(up)} of {len(voters)} voting members respond, so writes fail and only stale "
            "reads are served",
        )


def _find_listen_problems(first: ClusterStatus, probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    reports = [first.node, *(probe.report for probe in probes)]
    problems = {report.id: report.listen_problem for report in reports if report and report.listen_problem}
    template = _LISTENS_ON_LOOPBACK if first.quorum else _LISTENS_ON_LOOPBACK._replace(severity="critical")
    for member, problem in problems.items():
        yield template.make_problem(member, problem)


def _find_changed_urls(status: ClusterStatus) -> Iterator[HealthProblem]:
    for member in status.members:
        if member.configured_url is not None:
            what = f"is configured with {member.configured_url}, but the cluster has stored {member.url}"
            yield _URL_NOT_STORED.make_problem(member.id, what)


def _describe_peer_port(probe: MemberProbe) -> str:
    """Describe whether an unresponsive member's peer port is reachable. A firewall may block it for non-members."""
    if probe.peer_error:
        return f"its peer port is also unreachable: {probe.peer_error}"
    return "its peer port accepts connections"


def _find_leader_problems(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Report a missing leader, two leaders, and members that have no contact with the leader. A member keeps naming an
    unresponsive leader, so the check relies on ``quorum``, which indicates recent contact."""
    claims = {
        (view.status.term, view.status.leader.id)
        for view in probes
        if view.status is not None and view.status.leader is not None and view.status.quorum
    }
    if not claims:
        yield _NO_LEADER.make_problem("cluster", "none of the responding members is in contact with a leader")
        return
    newest = max(term for term, _ in claims)
    leaders = sorted(leader for term, leader in claims if term == newest)
    if len(leaders) > 1:
        yield _TWO_LEADERS.make_problem("cluster", f"two leaders in term {newest}: {', '.join(leaders)}")
    for view in probes:
        status = view.status
        if status is not None and (status.leader is None or not status.quorum or status.term < newest):
            yield _NO_LEADER_CONTACT.make_problem(
                view.id, "is not in contact with the leader, although other members are"
            )


def _find_redundancy_problems(first: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a cluster with one member (no replication) or an even number of voters (no gain in fault tolerance)."""
    count = len(_voters(first))
    if count == 1 and len(first.members) == 1:
        yield _SINGLE_MEMBER.make_problem("cluster", "the cluster has a single member, so the data is not replicated")
    elif count % 2 == 0:
        yield _EVEN_VOTERS.make_problem(
            "cluster", f"a cluster of {count} voters tolerates no more failures than a cluster of {count - 1}"
        )


def _members_unable_to_reach(probes: list[MemberProbe]) -> dict[str, list[str]]:
    """Map each member ID to the IDs of the members that cannot reach it."""
    found: dict[str, list[str]] = {}
    for view in probes:
        for member in () if view.status is None else view.status.members:
            if not member.reachable:
                found.setdefault(member.id, []).append(view.id)
    return found


def _peer_connect_errors(probes: list[MemberProbe], target: str) -> list[str]:
    own = (member for view in probes if view.status for member in view.status.members if member.id == view.id)
    return [f"{one.id}: {reason}" for one in own if (reason := (one.cannot_connect or {}).get(target))]


def _find_member_problems(best: ClusterStatus, probes: list[MemberProbe], goal: int | None) -> Iterator[HealthProblem]:
    """Report the problems of individual members that appear in ``best``, the most authoritative cluster status."""
    responding, unheard = {view.id for view in probes if view.status is not None}, _members_unable_to_reach(probes)
    for member in best.members:
        if member.id in responding and member.id in unheard and not member.refused:
            do = f"check that the other members can reach {member.peer} (address, firewall, certificates)"
            what = f"responds on its client port, but {', '.join(unheard[member.id])} cannot reach its peer port"
            yield HealthProblem(
                "warning", "peer", member.id, "; ".join([what, *_peer_connect_errors(probes, member.id)]), do
            )
        if member.role == "learner":
            yield _LEARNER.make_problem(
                member.id, "is a learner and does not vote yet: it is still receiving the Raft log and chunks"
            )
        if member.refused:
            yield _REJECTED_NODE.make_problem(member.id, f"rejects a node: {member.refused}")
        if member.rejoining:
            yield _REJOINING.make_problem(
                member.id,
                "is rejoining, and does not vote until it has recovered its data from the other members: "
                f"{member.rejoining}",
            )
        elif member.lag is not None and member.lag > limits.DOCTOR_LAG_ENTRIES_MAX:
            transfer = f", and is fetching a state snapshot: {member.state_transfer}" if member.state_transfer else ""
            yield _LAGGING.make_problem(member.id, f"is {member.lag} log entries behind{transfer}")
        if member.erasure_blocked:
            yield _ERASURE_BLOCKED.make_problem(
                member.id, f"cannot erase permanently deleted versions: {member.erasing}"
            )
        if member.lost_chunks:
            yield _LOST_CHUNKS.make_problem(
                member.id, f"is missing {plural(member.lost_chunks, 'chunk')} of which no member has an intact replica"
            )
        if member.permission_problem:
            yield _UNREADABLE_CHUNKS.make_problem(member.id, f"cannot read some chunks: {member.permission_problem}")
        if member.damaged_contents:
            yield _CORRUPT_FILES.make_problem(
                member.id, f"has {plural(member.damaged_contents, 'corrupt small file')} that it could not repair"
            )
        if member.missing_chunks and not _lacks_only_new_chunks(member, goal):
            yield _MISSING_CHUNKS.make_problem(
                member.id, f"is missing {plural(member.missing_chunks, 'chunk')}, so some data is under-replicated"
            )


def _lacks_only_new_chunks(member: Member, goal: int | None) -> bool:
    """Return True if a member has all chunks up to the log index ``goal`` and is still fetching later ones, which is
    normal while clients write. Return False if it has already tried to fetch every missing chunk and failed."""
    if goal is None or member.complete_index is None or member.applied_index is None:
        return False
    return goal <= member.complete_index < member.applied_index


def _find_delaying_readers(best: ClusterStatus) -> Iterator[HealthProblem]:
    """A reader that only delays pruning is normal. If it fills a disk, the advice for that disk says so."""
    for reader in best.readers:
        if reader.delays == "erasure":
            yield _READER_DELAYS_ERASURE.make_problem("cluster", reader.describe())


def _find_witness_problems(best: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a witness that is in use or has no space. Being small is not a problem."""
    witness = best.witness
    if witness is None or witness.free_bytes is None:
        return
    what = witness.describe()
    if any(member.full for member in best.members if member.id == witness.id):
        what = (
            f"the disk of the witness {witness.id} is full, so the cluster has lost its fault tolerance: all writes "
            "stop while a data node is down"
        )
        if witness.stands_in_for:
            what += f"; {witness.describe()}"
        yield _WITNESS_DISK_FULL.make_problem(witness.id, what)
    elif witness.cannot_stand_in_for:
        yield _DATA_NODES_UNAVAILABLE.make_problem(witness.id, what)
    elif witness.stands_in_for:
        found = _WITNESS_STANDING_IN.make_problem(witness.id, what)
        yield found if witness.free_bytes else replace(found, severity="critical")
    elif not witness.free_bytes:
        what += "; once small files have filled the rest of its disk, an outage would stop all writes"
        yield _WITNESS_UNPREPARED.make_problem(witness.id, what)


def _find_storage_faults(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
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


def _find_cloned_members(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    members = [member for view in probes if view.status is not None for member in view.status.members]
    for name, host in sorted({(member.id, member.clone_host) for member in members if member.clone_host}):
        yield _CLONE.make_problem(
            name, f"a clone with a copy of its data directory is running on {host}; the members reject the clone"
        )


def _check_member_list(report: NodeReport | None) -> Iterator[HealthProblem]:
    if report is not None:
        for check in report.checks:
            if check.name == "members" and not check.ok:
                yield _STALE_MEMBER_LIST.make_problem(report.id, check.text)


def _find_state_divergence(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Report members whose state databases differ. A member that differs from a majority detects that itself and
    rejoins, so a persistent difference means that there is no majority."""
    hashes: dict[int, dict[str, str]] = {}
    differing = {
        name
        for view in probes
        for member in (() if view.status is None else view.status.members)
        if member.differs
        for name in (view.id, member.id)
    }
    for view in probes:
        if view.status is not None and view.status.applied_index and view.status.state_hash:
            hashes.setdefault(view.status.applied_index, {})[view.id] = view.status.state_hash
    for by_member in hashes.values():
        if len(set(by_member.values())) > 1:
            differing |= by_member.keys()
    if differing:
        yield _STATE_MISMATCH.make_problem(
            ",".join(sorted(differing)),
            "their state databases differ, and there is no majority to decide which is correct",
        )


def _find_data_format_problems(best: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a cluster that is still bootstrapping or whose upgrade is unfinished."""
    understood = [member.formats for member in best.members if member.formats is not None]
    if not understood or best.format is None:
        return
    if best.format == 0:
        yield _BOOTSTRAPPING.make_problem(
            "cluster", "the cluster is still bootstrapping: not all members have connected yet"
        )
    elif best.format < (newest := max(formats.max for formats in understood)):
        outdated = [member.id for member in best.members if member.formats is None or member.formats.max < newest]
        held_by = (
            f"these members run an older release or are down: {', '.join(outdated)}"
            if outdated
            else "auto_switch may be false"
        )
        yield _OLD_DATA_FORMAT.make_problem(
            "cluster",
            f"the cluster uses data format {best.format}, although some members support format {newest}; {held_by}",
        )


def _find_mixed_releases(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    versions = {view.id: view.report.version for view in probes if view.report is not None}
    if len(set(versions.values())) > 1:
        shown = ", ".join(f"{name} {version}" for name, version in versions.items())
        yield _MIXED_RELEASES.make_problem("cluster", f"the members run different releases: {shown}")


def _find_clock_skew(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    """Report clocks that deviate from the median of all clocks by more than the request latency can explain. With fewer
    than three members, the local clock is included in the median."""
    spans = {view.id: span for view in probes if (span := view.clock_offset_bounds_ms) is not None}
    middles, here_ms = [sum(span) / 2 for span in spans.values()], 0.0
    middle_ms = here_ms if len(middles) < 2 else median([*middles, here_ms] if len(middles) == 2 else middles)
    others = "the other members' clocks" if len(middles) > 1 else "this machine's clock"
    for name, (least_ms, most_ms) in spans.items():
        apart_ms = max(least_ms - middle_ms, middle_ms - most_ms)
        if apart_ms > limits.CLOCKS_APART_MS_MAX:
            side = "ahead of" if least_ms > middle_ms else "behind"
            apart = f"{apart_ms / 1000:.1f} s" if apart_ms < 60_000 else timedelta(seconds=apart_ms // 1000)
            yield _CLOCK_SKEW.make_problem(name, f"its clock is {apart} {side} {others}")


def _find_disk_problems(probe: MemberProbe, report: NodeReport) -> Iterator[HealthProblem]:
    witness = None if probe.status is None else probe.status.witness
    if witness is not None and witness.id == probe.id and witness.free_bytes is not None:
        return  # see ``_find_witness_problems``
    where = f"{report.free_bytes} of {report.total_bytes} bytes are free on the disk of {report.data_dir}"
    if report.full and report.free_bytes > report.reserve_bytes + limits.ROOM_BYTES_MIN:  # inodes, or a quota
        cause = next((check.text for check in report.checks if check.name == "disk"), where)
        without_advice = cause.rpartition(". ")[0] or cause
        yield _WRITES_FAIL.make_problem(probe.id, without_advice)
    elif report.full:
        yield _DISK_FULL.make_problem(
            probe.id, f"{where}, of which {report.reserve_bytes} are reserved: the node accepts no new data"
        )
    elif report.free_bytes * 100 < report.total_bytes * limits.DOCTOR_DISK_FREE_PERCENTS_MIN:
        yield _DISK_NEARLY_FULL.make_problem(probe.id, where)


def _find_node_problems(probe: MemberProbe) -> Iterator[HealthProblem]:
    report = probe.report
    if report is None:
        return
    yield from _find_disk_problems(probe, report)
    if report.permission_problem:
        yield _UNREADABLE_CHUNK.make_problem(probe.id, report.permission_problem)
    if report.encryption_problem:
        yield _UNCONFIRMED_ENCRYPTION.make_problem(
            probe.id, f"cannot confirm the setting encrypted_storage=1: {report.encryption_problem}"
        )
    if report.verifies_pages is False:
        yield _UNVERIFIED_PAGES.make_problem(
            probe.id, "runs without page verification, so it may serve a corrupt database page until the next scrub"
        )
    if report.fsync_ms is not None and report.fsync_ms > limits.DOCTOR_FSYNC_MS_MAX:
        took = f"fsync on its disk takes {report.fsync_ms:.0f} ms, which increases write latency"
        yield _SLOW_FSYNC.make_problem(probe.id, took)
    for certificate in report.certificates:
        yield from _find_certificate_expiry(probe.id, certificate)
        if certificate.reload_problem is not None:
            yield _CERT_REJECTED.make_problem(probe.id, f"keeps its previous certificate: {certificate.reload_problem}")
    yield from _check_member_list(report)
    for check in report.checks:
        if not check.ok and check.name not in _REDUNDANT_CHECKS:
            yield _NOT_READY.make_problem(probe.id, f"is not ready ({check.name}): {check.text}")


def _find_certificate_expiry(where: str, certificate: CertificateReport) -> Iterator[HealthProblem]:
    """Report a certificate that has expired or expires soon, according to the local clock."""
    if certificate.expires_ms is None:
        return
    left_s = certificate.expires_ms / 1000 - time.time()
    is_early = certificate.warning_ms is not None and 1000 * time.time() < certificate.warning_ms
    if left_s < limits.CERTIFICATE_WARNING_S and not is_early:
        when = "has expired" if left_s < 0 else f"expires in {left_s / 86_400:.1f} days"
        found = _CERT_EXPIRY.make_problem(where, f"its certificate ({certificate.name}) or that of its CA {when}")
        yield replace(found, severity="critical") if left_s < 0 else found
