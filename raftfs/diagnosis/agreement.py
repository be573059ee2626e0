"""Checks that the members agree on the state, the data format, the release and the time."""

from collections.abc import Iterator
from datetime import timedelta
from statistics import median
from typing import Final

from raftfs import limits
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.models import ClusterStatus

_STATE_MISMATCH: Final = ProblemTemplate(
    "critical",
    "states",
    "start any members that are down; if the problem persists, stop writing, preserve all data directories and "
    "report a bug",
)
_BOOTSTRAPPING: Final = ProblemTemplate(
    "critical", "format", "start every member: all members must be running at least once to bootstrap a new cluster"
)
_NOT_SERVING: Final = ProblemTemplate("critical", "format", "follow the advice in the message above")
_OLD_DATA_FORMAT: Final = ProblemTemplate(
    "warning", "format", "finish the upgrade: install the same release on every member"
)
_MIXED_RELEASES: Final = ProblemTemplate("warning", "version", _OLD_DATA_FORMAT.advice)
_CLOCK_SKEW: Final = ProblemTemplate("warning", "clock", "check its time synchronization (chrony, systemd-timesyncd)")


def find_state_divergence(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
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


def find_data_format_problems(best: ClusterStatus) -> Iterator[HealthProblem]:
    """Report a cluster that is still bootstrapping or whose upgrade is unfinished."""
    understood = [member.formats for member in best.members if member.formats is not None]
    if not understood or best.format is None:
        return
    if best.format == 0:
        yield _BOOTSTRAPPING.make_problem(
            "cluster", "the cluster is still bootstrapping: not all members have connected yet"
        )
    elif best.format_wait is not None:
        yield _NOT_SERVING.make_problem("cluster" if best.node is None else best.node.id, best.format_wait)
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


def find_mixed_releases(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
    versions = {view.id: view.report.version for view in probes if view.report is not None}
    if len(set(versions.values())) > 1:
        shown = ", ".join(f"{name} {version}" for name, version in versions.items())
        yield _MIXED_RELEASES.make_problem("cluster", f"the members run different releases: {shown}")


def find_clock_skew(probes: list[MemberProbe]) -> Iterator[HealthProblem]:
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
