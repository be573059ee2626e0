"""``raftfs follow``: asynchronous replication to a standby, with lag reports, failover, switchover and failback."""

from __future__ import annotations

import datetime
import logging
import re
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from raftfs import limits
from raftfs.amounts import parse_size
from raftfs.errors import InvalidRequest, NotFound
from raftfs.wording import plural
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import exit_codes, output

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.follow import FailedPath, FollowStatus, Lag, Marker, ScheduledRateLimit

_REPLICATION_OPTIONS: Final = {"--from", "--to", "PATH", "--rate", "--with", "--without", "--once"}
_OPTIONS_BY_MODE: Final = {
    "--status": {"--from", "--to"},
    "--promote": {"--from", "--to"},
    "--forget": {"--from"},
    "--detach": {"--from", "--to"},
    "--back": {"--from", "--to", "--rate", "--with", "--without", "--once", "--force"},
    "--restore-withheld": {"--to", "PATH"},
    "--purge-withheld": {"--to", "PATH"},
    "--reseed": _REPLICATION_OPTIONS,
    "--change-paths": _REPLICATION_OPTIONS,
    "--delete-before": _REPLICATION_OPTIONS,
}
"""For each option that selects a mode, the options allowed with it (besides the connection options)."""


def _text_option(*names: str, metavar: str, help: str) -> Any:
    return typer.Option(*names, metavar=metavar, help=help, show_default=False)


def _flag_option(name: str, help: str) -> Any:
    return typer.Option(name, help=help)


Paths = Annotated[list[str] | None, typer.Argument(metavar="[PATH]...", help="Paths to replicate. Default: /.")]
Source = Annotated[
    str | None, _text_option("--from", metavar="URL", help="The source cluster. Default: as for --endpoint.")
]
Target = Annotated[str | None, _text_option("--to", metavar="URL", help="The standby cluster, or s3://BUCKET/PREFIX.")]
TargetToken = Annotated[str | None, _text_option(metavar="TOKEN", help="Access token for the target, or @FILE.")]
TargetCa = Annotated[str | None, _text_option(metavar="FILE", help="CA certificate of the target. Default: --ca.")]
Force = Annotated[bool, _flag_option("--force", "With --back: accept a cluster that was not the original source.")]
ChangePaths = Annotated[bool, _flag_option("--change-paths", "Change the replicated paths to those given.")]
Reseed = Annotated[bool, _flag_option("--reseed", "Replace all files on the target with a fresh copy of the source.")]
DeleteBefore = Annotated[
    bool, _flag_option("--delete-before", "Apply deletions first, to free space on a full target.")
]
Detach = Annotated[bool, _flag_option("--detach", "Stop replication permanently, leaving both clusters writable.")]
Extras = Annotated[
    list[str] | None,
    _text_option(
        "--with",
        metavar="KIND",
        help="Of the optional kinds, replicate only these: bindings, personal-keys, policies, quotas, "
        "scheduled-snapshots, settings, shares, tokens, or all. Repeatable. Default for a new standby: all.",
    ),
]
Without = Annotated[
    list[str] | None, _text_option(metavar="KIND", help="Replicate every kind that --with lists, except these.")
]
RestoreWithheld = Annotated[
    bool, _flag_option("--restore-withheld", "Restore the versions that a promoted standby's source had deleted.")
]
PurgeWithheld = Annotated[
    bool, _flag_option("--purge-withheld", "Erase the versions that the source has deleted now, without the delay.")
]


@connection.with_client_options
def follow(
    paths: Paths = None,
    source: Source = None,
    to: Target = None,
    to_token: TargetToken = None,
    to_ca: TargetCa = None,
    to_cert: Annotated[str | None, _text_option(metavar="FILE", help="Client certificate for the target.")] = None,
    to_key: Annotated[str | None, _text_option(metavar="FILE", help="Private key for --to-cert.")] = None,
    rate: Annotated[
        list[str] | None,
        _text_option(
            metavar="[TIMES=]SIZE", help="Bandwidth limit in bytes per second: 50M, or 08:00-18:00=5M. Repeatable."
        ),
    ] = None,
    jobs: Annotated[
        int, typer.Option(min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel transfers.")
    ] = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Annotated[bool, typer.Option("--once", help="Exit once the target has caught up with the source.")] = False,
    compare: Annotated[
        bool, typer.Option("--compare", help="Compare all files first, for example after a recovery of the source.")
    ] = False,
    status: Annotated[bool, typer.Option("--status", help="Show the replication status and lag, and exit.")] = False,
    promote: Annotated[
        bool, typer.Option("--promote", help="Promote the standby to a writable cluster (failover or switchover).")
    ] = False,
    back: Annotated[
        bool, typer.Option("--back", help="Fail back: make the old source a standby of the promoted cluster.")
    ] = False,
    force: Force = False,
    change_paths: ChangePaths = False,
    reseed: Reseed = False,
    delete_before: DeleteBefore = False,
    detach: Detach = False,
    restore_withheld: RestoreWithheld = False,
    purge_withheld: PurgeWithheld = False,
    forget: Annotated[
        str | None, _text_option(metavar="NAME", help="Remove a retired target from the source's status and metrics.")
    ] = None,
) -> None:
    """Replicate a cluster asynchronously to a standby cluster or an S3 bucket.

    For disaster recovery, the replicator copies all files and then applies each change from the source to the target,
    exactly once and in order. A standby also gets versions, locks, snapshots, configuration and credentials; --status
    lists what it lacks. The replicator stores no local state and resumes where it stopped. If you run two replicators
    for the same target, only one is active at a time. --token, --ca and --cert apply to the source.

    Failover: if the source is lost, run --promote with only --to. Switchover: with --from as well, the source becomes
    read-only first, so no writes are lost. Failback: --back --from PROMOTED --to OLD merges the changes that only the
    old source has, and then replicates to it.
    """
    given = {"--from": source, "--to": to, "PATH": paths, "--rate": rate, "--with": extras, "--once": once}
    given |= {"--compare": compare, "--status": status, "--promote": promote, "--back": back, "--forget": forget}
    given |= {"--force": force, "--detach": detach, "--without": without}
    given |= {"--restore-withheld": restore_withheld, "--purge-withheld": purge_withheld}
    given |= {"--change-paths": change_paths, "--reseed": reseed, "--delete-before": delete_before}
    mode = _selected_mode_option({name for name, value in given.items() if value})
    if source is not None:
        connection.set_endpoints([source])
    how: dict[str, Any] = {"jobs": jobs, "compare": compare, "once": once, "without": _split_kinds(without)}
    how["extras"] = _split_kinds(extras) or (None if back else ["default"])
    how |= {"change_paths": change_paths, "reseed": reseed, "delete_before": delete_before, "rates": rate or ()}
    secrets = {"token": to_token, "ca": to_ca, "cert": to_cert, "key": to_key}
    connection.run_with_client(
        partial(_run_replication_command, mode=mode, given=given, secrets=secrets, how=how), show_hint=False
    )


def _split_kinds(texts: list[str] | None) -> list[str]:
    return [kind.strip() for text in texts or () for kind in text.split(",")]


async def _run_replication_command(
    client: AsyncClient, *, mode: str | None, given: dict[str, Any], secrets: dict[str, Any], how: dict[str, Any]
) -> None:
    """Run the action that the option ``mode`` selects, such as ``--promote``, or replicate if it is None. ``given`` has
    all options, ``secrets`` the target's credentials, and ``how`` the replication's keyword arguments."""
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(message)s")
    logging.getLogger("raftfs.follow").setLevel(logging.INFO)
    to, paths, has_source = given["--to"], given["PATH"] or ["/"], given["--from"] is not None
    if to is None:
        return await _forget_target_and_print_lags(client, given["--forget"])
    how["rates"] = [_parse_bandwidth_limit(text) for text in how["rates"]]
    if to.lower().startswith("s3://"):
        unsupported = {f"--to-{name}": secrets[name] for name in ("token", "cert", "key")}
        unsupported |= {name: given[name] for name in ("--with", "--without", "--back", "--delete-before")}
        unsupported |= {name: given[name] for name in ("--restore-withheld", "--purge-withheld")}
        unsupported |= {"--promote with --from": given["--promote"] and has_source}
        if names := [name for name, value in unsupported.items() if value]:
            raise typer.BadParameter(f"a bucket target does not support {', '.join(names)}")
        return await _run_bucket_replication_action(client, to, secrets["ca"], mode, paths, how, has_source=has_source)
    async with _create_target_client(client, to, **secrets) as target:
        return await _SourceAndStandby(client, target, has_source).run_mode(mode, paths, how, force=given["--force"])


def _selected_mode_option(given: set[str]) -> str | None:
    """Return the option that selects an action, such as ``--promote``, or None to replicate. Raises BadParameter."""
    mode = next((name for name in _OPTIONS_BY_MODE if name in given), None)
    if mode is not None and (others := given - {mode} - _OPTIONS_BY_MODE[mode]):
        raise typer.BadParameter(f"{mode} cannot be combined with {', '.join(sorted(others))}")
    if {"--with", "--without"} <= given:
        raise typer.BadParameter("--with cannot be combined with --without")
    if "--force" in given and mode != "--back":
        raise typer.BadParameter("--force requires --back")
    if "--to" not in given and mode not in ("--status", "--forget"):
        raise typer.BadParameter("specify the target with --to")
    return mode


def _create_target_client(source: AsyncClient, url: str, *, ca: str | None, **secrets: Any) -> AsyncClient:
    """Return a client for the standby at ``url``. The source's token and certificate are never sent to it."""
    from raftfs.client.options import create_client_ignoring_env, resolve_endpoints

    options = replace(source.options, endpoints=resolve_endpoints(url), ca=ca or source.options.ca, jwt=None, **secrets)
    return create_client_ignoring_env(type(source), options)


@dataclass
class _SourceAndStandby:
    """A source cluster and its standby. ``has_source`` is True if --from was given, so the source is reachable."""

    source: AsyncClient
    target: AsyncClient
    has_source: bool

    async def run_mode(self, mode: str | None, paths: list[str], how: dict[str, Any], *, force: bool) -> None:
        from raftfs import follow as following

        if mode == "--status":
            return await self._show_status()
        if mode == "--promote":
            return await self._switch_or_fail_over(how["jobs"])
        if mode == "--detach":
            marker = await following.detach(self.target, self.source if self.has_source else None)
            lines = [] if self.has_source else ["if the source is still running, repeat this command with --from"]
            await self._show_state(marker, *lines)
            return None
        if mode in ("--restore-withheld", "--purge-withheld"):
            return await self._release_withheld(paths, restore=mode == "--restore-withheld")
        if mode == "--back":
            paths = await following.fail_back(self.source, self.target, force=force)
        marker = await following.follow(self.source, self.target, paths, **how)
        status = await self._show_state(marker)
        if how["once"] and (status.failures or (status.progress and status.progress.missing_versions)):
            raise typer.Exit(exit_codes.FAILURE)
        return None

    async def _show_state(self, marker: Marker, *more: str, **fields: object) -> FollowStatus:
        """Like ``_show_standby_state``, with all else that the standby lacks or withholds. Return its status."""
        from raftfs.follow import list_left_out, read_status
        from raftfs.follow.left_out import to_left_out

        status = await read_status(self.target)
        omissions = list_left_out(status)
        lines = [*more, *omissions.lines("not replicated: ")]
        if status.withheld is not None and status.withheld.first_due_ms is not None:
            lines.append(
                f"withheld: {plural(status.withheld.versions, 'version')} that the source has deleted "
                f"({output.human_bytes(status.withheld.bytes)}), kept until at least "
                f"{output.local_time(status.withheld.first_due_ms)}; see --restore-withheld"
            )
        fields |= {"omissions": to_left_out(omissions), "withheld": status.withheld}
        _show_standby_state(marker, status.failures or [], *lines, **fields)
        return status

    async def _release_withheld(self, paths: list[str], *, restore: bool) -> None:
        from raftfs.follow import purge_withheld, restore_withheld

        release = restore_withheld if restore else purge_withheld
        count = sum([await release(self.target, path) for path in paths])
        action = "restored" if restore else "erased"
        output.result({action: count}, f"{action} {plural(count, 'withheld version')}")

    async def _show_status(self) -> None:
        from raftfs.follow import measure_lag, read_status

        status = await read_status(self.target)
        if (marker := status.marker) is None:
            raise NotFound(f"the cluster {status.cluster_id} is not a standby, and never has been")
        lag, age_s = _reported_lag_and_age_s(status)
        if self.has_source and not marker.is_promoted and not marker.is_returning:
            lag = await measure_lag(self.source, marker, self.target)
            lag.failed_files = sum(one.files for one in status.failures or ())
            lines = [f"replication lag: {_describe_lag(lag)}"]
        else:
            lines = [] if lag is None else [f"last report, {age_s:.0f} s ago: {_describe_lag_report(lag)}"]
        if age_s is not None and age_s > 6 * limits.LAG_REPORT_S:
            lines.append(f"NO replicator has reached both clusters for {age_s:.0f} s")
        await self._show_state(marker, *lines, lag=lag, report_age_s=age_s)

    async def _switch_or_fail_over(self, jobs: int) -> None:
        from raftfs.follow import promote, read_status, switch_over

        if self.has_source:
            marker = await switch_over(self.source, self.target, jobs=jobs)
            line = f"the cluster {marker.source} is now read-only; use --back to make it a standby"
            await self._show_state(marker, line)
            return
        lag, age_s = _reported_lag_and_age_s(await read_status(self.target))
        when = output.local_time(round((time.time() - (age_s or 0)) * 1000))
        lines = [] if lag is None else [f"last report, at {when}: {_describe_lag_report(lag)}"]
        await self._show_state(await promote(self.target), *lines, lag=lag, report_age_s=age_s)


async def _run_bucket_replication_action(
    source: AsyncClient, url: str, ca: str | None, mode: str | None, paths: list[str], how: dict[str, Any], *,
    has_source: bool,
) -> None:  # fmt: skip
    from raftfs.follow import forget_target, measure_lag
    from raftfs.follow.bucket import Bucket, follow_to_bucket, promote_bucket, read_record, verify_bucket

    del how["extras"], how["without"], how["delete_before"]
    lag = None
    with Bucket(url, ca=ca) as bucket:
        if mode in ("--promote", "--detach"):
            record = await promote_bucket(bucket)
            if has_source:
                with suppress(NotFound):
                    await forget_target(source, bucket.url)
        elif mode != "--status":
            record = await follow_to_bucket(source, bucket, paths, **how)
        else:
            record = await read_record(bucket)
            if has_source:
                lag = await measure_lag(source, await verify_bucket(source, bucket, record.marker))
    failures, lines = record.failures().entries, []
    if lag is not None:
        lag.failed_files = sum(one.files for one in failures)
        lines = [f"replication lag: {_describe_lag(lag)}"]
    _show_standby_state(record.marker, failures, *lines, lag=lag)
    if mode not in ("--status", "--promote", "--detach") and record.left_out:
        raise typer.Exit(exit_codes.FAILURE)


async def _forget_target_and_print_lags(source: AsyncClient, forget: str | None) -> None:
    """Print the lag reports stored on a cluster, after deleting the report for the target ``forget``, if given."""
    from raftfs.follow import forget_target, read_status

    if forget is not None:
        await forget_target(source, forget)
    status = await read_status(source)
    lines = [
        f"{one.target} replicates from {one.source}; last report, {one.age_s:.0f} s ago: "
        f"{_describe_lag_report(one.lag)}"
        for one in status.lags
    ]
    output.result({"lags": status.lags}, *lines or [f"no replicator is reporting to the cluster {status.cluster_id}"])


def _reported_lag_and_age_s(status: FollowStatus) -> tuple[Lag, float] | tuple[None, None]:
    return next(((one.lag, one.age_s) for one in status.lags if one.target == status.cluster_id), (None, None))


def _parse_bandwidth_limit(text: str) -> ScheduledRateLimit:
    from raftfs.follow import ScheduledRateLimit

    found = re.fullmatch(r"(?:([01]?[0-9]|2[0-3]):([0-5][0-9])-([01]?[0-9]|2[0-4]):([0-5][0-9])=)?(.*)", text)
    invalid = InvalidRequest(
        f"--rate {text} is not a valid rate: specify bytes per second, such as 50M or 08:00-18:00=5M"
    )
    if found is None:
        raise invalid
    try:
        size = parse_size(found[5].removesuffix("/s"))
    except InvalidRequest:
        raise invalid from None
    if not size:
        raise invalid
    first, minute, last, last_minute = (int(number or 0) for number in found.groups()[:4])
    return ScheduledRateLimit(size, datetime.time(first, minute), datetime.time(last % 24, last_minute))


def _describe_lag_report(lag: Lag) -> str:
    if lag.is_diverged:
        return (
            "replication STOPPED: the source has lost changes. Run --status with --from and --to to see the next steps"
        )
    return f"the replication lag was {_describe_lag(lag)}"


def _describe_lag(lag: Lag) -> str:
    failed = f"{lag.failed_files} skipped file{'s' * (lag.failed_files != 1)}" if lag.failed_files else ""
    if not lag.revisions:
        return failed or "zero"
    revisions = f"{lag.revisions} revision{'s' * (lag.revisions != 1)}"
    behind = f"{revisions} ({output.human_bytes(lag.bytes)}, {lag.seconds:.0f} s)"
    return f"{behind}, and {failed}" if failed else behind


def _describe_failure(failure: FailedPath) -> str:
    what = failure.path if failure.files == 1 else f"{failure.files} files in {failure.path}"
    return f"NOT replicated: {what}: {failure.reason}"


def _show_standby_state(marker: Marker, failures: list[FailedPath], *more: str, **fields: object) -> None:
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
