"""Checks of what a node reports about itself: readiness, storage and certificates."""

from collections.abc import Iterator
from typing import Final

from raftfs.diagnosis.certificates import find_certificate_problems
from raftfs.diagnosis.disks import find_disk_problems
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.models import NodeReport

DOCTOR_FSYNC_MS_MAX: Final = 100  # every write waits for an fsync on a majority of the members

_REDUNDANT_CHECKS: Final = ("leader", "lag", "format", "disk", "whole", "members")
"""Readiness checks that are not reported, because ``find_problems`` covers them using all members' responses."""
_STALE_MEMBER_LIST: Final = ProblemTemplate(
    "warning",
    "members",
    "follow the advice in the message above; do not run a recovery from this node, and connect to another node instead",
)
_UNREADABLE_CHUNK: Final = ProblemTemplate("warning", "permissions", "follow the advice in the message above")
_UNVERIFIED_PAGES: Final = ProblemTemplate(
    "warning",
    "page_verification",
    "run it on another build of Python, such as that of your distribution; its log names the cause",
)
_SLOW_FSYNC: Final = ProblemTemplate(
    "warning",
    "fsync",
    "check what else is using the disk and whether it is failing (the node's log, smartctl); otherwise use a "
    "faster disk. If it is the leader and another member has a faster disk, run `raftfs cluster transfer` "
    "to that member",
)
_NOT_READY: Final = ProblemTemplate("warning", "ready", "check its log")


def check_member_list(report: NodeReport | None) -> Iterator[HealthProblem]:
    if report is not None:
        for check in report.checks:
            if check.name == "members" and not check.ok:
                yield _STALE_MEMBER_LIST.make_problem(report.id, check.text)


def find_node_problems(probe: MemberProbe) -> Iterator[HealthProblem]:
    report = probe.report
    if report is None:
        return
    yield from find_disk_problems(probe, report)
    if report.permission_problem:
        yield _UNREADABLE_CHUNK.make_problem(probe.id, report.permission_problem)
    if report.verifies_pages is False:
        yield _UNVERIFIED_PAGES.make_problem(
            probe.id, "runs without page verification, so it may serve a corrupt database page until the next scrub"
        )
    if report.slow_leader_notice:
        yield _SLOW_FSYNC.make_problem(probe.id, report.slow_leader_notice)
    elif report.fsync_ms is not None and report.fsync_ms > DOCTOR_FSYNC_MS_MAX:
        took = f"fsync on its disk takes {report.fsync_ms:.0f} ms, which increases write latency"
        yield _SLOW_FSYNC.make_problem(probe.id, took)
    for certificate in report.certificates:
        yield from find_certificate_problems(probe.id, certificate)
    yield from check_member_list(report)
    for check in report.checks:
        if not check.ok and check.name not in _REDUNDANT_CHECKS:
            yield _NOT_READY.make_problem(probe.id, f"is not ready ({check.name}): {check.text}")
