"""Describes a target's replication state, its lag and the paths that failed."""

from raftfs_cli.terminal import output
lazy from raftfs.copying.replication import FailedPath, Lag, Marker
lazy from raftfs.models.replication import LagReport


def describe_lag_report(report: LagReport) -> str:
    if report.lag.is_diverged:
        return (
            "replication STOPPED: the source has lost changes. Run `raftfs replicate status` with --from and --to "
            "to see the next steps"
        )
    return "; ".join([f"the replication lag was {describe_lag(report.lag)}", *describe_interruption(report)])


def describe_interruption(report: LagReport | None) -> list[str]:
    if report is None or report.interruption is None:
        return []
    return [f"replication is INTERRUPTED: {report.interruption}"]


def describe_lag(lag: Lag) -> str:
    failed = f"{lag.failed_files} skipped item{'s' * (lag.failed_files != 1)}" if lag.failed_files else ""
    if not lag.revisions:
        return failed or "zero"
    revisions = f"{lag.revisions} revision{'s' * (lag.revisions != 1)}"
    behind = f"{revisions} ({output.human_bytes(lag.bytes)}, {lag.seconds:.0f} s)"
    return f"{behind}, and {failed}" if failed else behind


def _describe_failure(failure: FailedPath) -> str:
    what = failure.path if failure.files == 1 else f"{failure.files} files in {failure.path}"
    return f"NOT replicated: {what}: {failure.reason}"


def show_standby_state(marker: Marker, failures: list[FailedPath], *more: str, **fields: object) -> None:
    """Print a standby's replication state and unreplicated files. ``more`` adds text, and ``fields`` JSON fields."""
    what = f"{', '.join(marker.paths)} of the cluster {marker.source}"
    role = f"is promoted; it used to replicate {what}" if marker.is_promoted else f"replicates {what}"
    if marker.is_returning:
        state = "it is the former source and is read-only; a replicator still has to merge its last changes"
    elif marker.revision is not None:
        state = f"it has all changes up to revision {marker.revision}"
        state += f" ({output.local_time(marker.time_ms)})" if marker.time_ms else ""
        state += ", EXCEPT for the files listed below" if failures else ""
    elif marker.turn:
        state = "the initial copy is NOT complete: files are missing"
    else:
        state = "it has only its own earlier files, and NO changes from the other cluster"
    fields |= {"left_out": {one.path: one.reason for one in failures}}
    fields |= {"failed_files": sum(one.files for one in failures)}
    output.result(marker.model_dump() | fields, f"the target {role}", state, *more, *map(_describe_failure, failures))
