"""Checks of what is configured for directories: replication, lifecycle rules, buckets and history policies."""

import shlex
from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from raftfs.common import paths
from raftfs.common.wording import human_bytes, plural
from raftfs.diagnosis.queries import ClusterQueries
from raftfs.diagnosis.results import HealthProblem, ProblemTemplate
from raftfs.models.lifecycle import Lifecycle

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
_STANDBY_DIVERGED: Final = ProblemTemplate(
    "critical",
    "replication",
    "`raftfs replicate status` with --from and --to shows how to keep or discard the changes that only the standby has",
)


async def find_stopped_replication(queries: ClusterQueries) -> list[HealthProblem]:
    stopped = await queries.diverged_standbys()
    return [
        _STANDBY_DIVERGED.make_problem(
            "cluster", f"replication to {target} has stopped, because {source} has lost changes"
        )
        for source, target in stopped
    ]


def find_overdue_lifecycle_rules(lifecycles: Sequence[Lifecycle]) -> list[HealthProblem]:
    late = [one for one in lifecycles if one.overdue_s and not one.paused]
    if not late:
        return []
    worst = max(late, key=lambda one: one.overdue_s)
    what = f"the lifecycle rules of {worst.path} are overdue by {timedelta(seconds=worst.overdue_s)}"
    others = f"; `raftfs lifecycle list` shows {len(late) - 1} more" if len(late) > 1 else ""
    return [_LIFECYCLE_OVERDUE.make_problem("cluster", what + others)]


async def find_paused_lifecycle_rules(queries: ClusterQueries, lifecycles: Sequence[Lifecycle]) -> list[HealthProblem]:
    """A standby's rules are resumed on its source."""
    paused = [one.path for one in lifecycles if one.paused]
    replicated = await queries.standby_paths() if paused else ()
    paused = [path for path in paused if not any(paths.is_inside(path, top) for top in replicated)]
    if not paused:
        return []
    what = f"the lifecycle rules of {paused[0]} are paused, and delete nothing"
    others = f"; `raftfs lifecycle list` shows {len(paused) - 1} more" if len(paused) > 1 else ""
    return [_LIFECYCLE_PAUSED.make_problem("cluster", what + others)]


async def find_bucket_problems(queries: ClusterQueries) -> list[HealthProblem]:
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


async def find_orphaned_policies(queries: ClusterQueries) -> list[HealthProblem]:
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
