"""``raftfs replicate``: asynchronous replication to a standby, with lag reports, failover, switchover and failback."""

from __future__ import annotations

import datetime
import inspect
import logging
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import partial, wraps
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NamedTuple

import typer

from raftfs import limits
from raftfs.client import connections
from raftfs.common.amounts import parse_size
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest, NotFound
from raftfs_cli import selection
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.journald import StderrHandler

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.copying.replication import FailbackChange, FailedPath, FollowStatus, Lag, Marker, ScheduledRateLimit

app = typer.Typer(
    help="""Replicate a cluster asynchronously to a standby cluster or an S3 bucket, and fail over.

    --token, --ca and --cert apply to the source, and --to-token, --to-ca and --to-cert to the target.
    """
)

_Action = Literal["run", "status", "promote", "failback", "stop", "forget", "restore-withheld", "purge-withheld"]


def _text_option(*names: str, metavar: str, help: str) -> Any:
    return typer.Option(*names, metavar=metavar, help=help, show_default=False)


def _flag_option(name: str, help: str) -> Any:
    return typer.Option(name, help=help)


_TO_OPTION: Final = _text_option("--to", metavar="URL", help="The standby: URL, NAME: or s3://BUCKET/PREFIX.")

Source = Annotated[
    str | None, _text_option("--from", metavar="URL", help="The source: URL or NAME:. Default: the current cluster.")
]
RunningSource = Annotated[
    str | None, _text_option("--from", metavar="URL", help="The source cluster, if it is running.")
]
Target = Annotated[str, _TO_OPTION]
OptionalTarget = Annotated[str | None, _TO_OPTION]
Paths = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[PATH]...", help="Files or directories. Default: /.", callback=store_paths.require_plain_paths
    ),
]
Rates = Annotated[
    list[str] | None,
    _text_option(
        metavar="[TIMES=]SIZE", help="Bandwidth limit in bytes per second: 50M, or 08:00-18:00=5M. Repeatable."
    ),
]
Jobs = Annotated[
    int, typer.Option(min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel transfers.")
]
Once = Annotated[bool, _flag_option("--once", "Exit once the target has caught up with the source.")]
Compare = Annotated[
    bool, _flag_option("--compare", "Compare all files first, for example after a recovery of the source.")
]
Force = Annotated[bool, _flag_option("--force", "Accept a cluster that was not the original source.")]
ChangePaths = Annotated[bool, _flag_option("--change-paths", "Change the replicated paths to those given.")]
Reseed = Annotated[bool, _flag_option("--reseed", "Replace all files on the target with a fresh copy of the source.")]
DeleteBefore = Annotated[
    bool, _flag_option("--delete-before", "Apply deletions first, to free space on a full target.")
]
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


class _Credentials(NamedTuple):
    token: str | None
    ca: str | None
    cert: str | None
    key: str | None


def _read_credentials(
    to_token: Annotated[
        str | None, _text_option(metavar="TOKEN", help="Access token for the target, or @FILE.")
    ] = None,
    to_ca: Annotated[
        str | None, _text_option(metavar="FILE", help="CA certificate of the target. Default: --ca.")
    ] = None,
    to_cert: Annotated[str | None, _text_option(metavar="FILE", help="Client certificate for the target.")] = None,
    to_key: Annotated[str | None, _text_option(metavar="FILE", help="Private key for --to-cert.")] = None,
) -> _Credentials:
    return _Credentials(to_token, to_ca, to_cert, to_key)


_NO_CREDENTIALS: Final = _read_credentials()


def _with_target_options(command: Callable[..., None]) -> Callable[..., None]:
    """Like ``with_client_options``, and replace the parameter ``credentials`` with the target's options."""
    options = inspect.signature(_read_credentials, eval_str=True).parameters
    parameters: list[inspect.Parameter] = []
    for one in inspect.signature(command, eval_str=True).parameters.values():
        parameters += options.values() if one.name == "credentials" else [one]

    @wraps(command)
    def run(**given: Any) -> None:
        credentials = _read_credentials(**{name: given.pop(name) for name in options})
        command(**given, credentials=credentials)

    run.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    run.__annotations__ = {one.name: one.annotation for one in parameters}
    return connection.with_client_options(run)


class _Target(NamedTuple):
    url: str | None
    credentials: _Credentials = _NO_CREDENTIALS


@dataclass(frozen=True, kw_only=True)
class _Options:
    """The other arguments and options. Each action uses only some of them."""

    paths: list[str] | None = None
    rates: list[str] | None = None
    jobs: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT
    extras: list[str] | None = None
    without: list[str] | None = None
    once: bool = False
    compare: bool = False
    change_paths: bool = False
    reseed: bool = False
    delete_before: bool = False
    force: bool = False
    merge: list[str] | None = None
    auto_merge: bool = True
    dry_run: bool = False
    retired_target: str | None = None


@app.command()
@_with_target_options
def run(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[SOURCE TARGET] [PATH]...",
            help="The two clusters (URL or NAME:), instead of --from and --to, and the paths to replicate. Default: /.",
        ),
    ] = None,
    source: Source = None,
    to: OptionalTarget = None,
    credentials: _Credentials = _NO_CREDENTIALS,
    rate: Rates = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Once = False,
    compare: Compare = False,
    change_paths: ChangePaths = False,
    reseed: Reseed = False,
    delete_before: DeleteBefore = False,
) -> None:
    """Copy all files to the target, and then apply each change from the source, exactly once and in order.

    A standby also gets versions, locks, snapshots, configuration and credentials; `raftfs replicate status` lists what
    it lacks. The replicator stores no local state and resumes where it stopped. If you run two replicators for the same
    target, only one is active at a time.
    """
    paths = words or []
    if source is None and to is None and len(paths) >= 2 and all(map(_names_a_cluster, paths[:2])):
        source, to, *paths = paths
    if to is None:
        raise typer.BadParameter("specify the clusters as SOURCE TARGET, or with --from and --to")
    if stray := [path for path in paths if _names_a_cluster(path)]:
        raise typer.BadParameter(f"{stray[0]} is not a path: specify either SOURCE TARGET, or --from and --to")
    if [compare, change_paths, reseed, delete_before].count(True) > 1:
        raise typer.BadParameter("specify only one of --compare, --change-paths, --reseed and --delete-before")
    options = _Options(
        paths=paths,
        rates=rate,
        jobs=jobs,
        extras=extras,
        without=without,
        once=once,
        compare=compare,
        change_paths=change_paths,
        reseed=reseed,
        delete_before=delete_before,
    )
    _run("run", source, _Target(to, credentials), options)


def _names_a_cluster(word: str) -> bool:
    return ":" in word and not word.startswith("/")


@app.command("status")
@_with_target_options
def show_status(
    source: Source = None,
    to: OptionalTarget = None,
    credentials: _Credentials = _NO_CREDENTIALS,
) -> None:
    """Show the replication status and lag of a target. Without --to, list the replicators that report to a cluster."""
    _run("status", source, _Target(to, credentials), _Options())


@app.command("promote")
@_with_target_options
def promote_standby(
    to: Target,
    source: RunningSource = None,
    credentials: _Credentials = _NO_CREDENTIALS,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> None:
    """Promote the standby to a writable cluster.

    Failover: if the source is lost, specify only --to. Writes within the replication lag are missing. Switchover: with
    --from as well, the source becomes read-only first, so no writes are lost.
    """
    _run("promote", source, _Target(to, credentials), _Options(jobs=jobs))


@app.command()
@_with_target_options
def failback(
    to: Annotated[str, _text_option("--to", metavar="URL", help="The old source.")],
    source: Annotated[
        str | None, _text_option("--from", metavar="URL", help="The promoted cluster. Default: as for --endpoint.")
    ] = None,
    credentials: _Credentials = _NO_CREDENTIALS,
    rate: Rates = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Once = False,
    force: Force = False,
    merge: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATH",
            help="Also merge the changes at and below this path, even in a bucket. Repeatable.",
            callback=store_paths.require_plain_paths,
            show_default=False,
        ),
    ] = None,
    no_auto_merge: Annotated[
        bool, _flag_option("--no-auto-merge", "Merge only revocations and the paths of --merge.")
    ] = False,
    dry_run: Annotated[bool, _flag_option("--dry-run", "List the unreplicated changes, and change nothing.")] = False,
) -> None:
    """Make the old source a standby of the promoted cluster.

    This merges the old source's revocations and its unreplicated changes outside buckets, and then replicates to it.
    Changes in buckets are preserved in a snapshot and listed as NOT merged, because objects can refer to each other.
    --merge and --dry-run also work after the failback has finished.
    """
    options = _Options(
        rates=rate,
        jobs=jobs,
        extras=extras,
        without=without,
        once=once,
        force=force,
        merge=merge,
        auto_merge=not no_auto_merge,
        dry_run=dry_run,
    )
    _run("failback", source, _Target(to, credentials), options)


@app.command()
@_with_target_options
def stop(
    to: Target,
    source: RunningSource = None,
    credentials: _Credentials = _NO_CREDENTIALS,
) -> None:
    """Stop replication permanently, leaving both clusters writable. To pause it, stop the replicator's process."""
    _run("stop", source, _Target(to, credentials), _Options())


@app.command("forget")
@connection.with_client_options
def forget_retired_target(
    name: Annotated[str, typer.Argument(help="The target, as in `raftfs replicate status`.")], source: Source = None
) -> None:
    """Remove a retired target from the source's status and metrics."""
    _run("forget", source, _Target(None), _Options(retired_target=name))


@app.command("restore-withheld")
@_with_target_options
def restore_withheld_versions(
    to: Target,
    paths: Paths = None,
    credentials: _Credentials = _NO_CREDENTIALS,
) -> None:
    """Undo the permanent deletions that a promoted standby has withheld.

    Versions and delete markers return in their original order, and each file's newest version becomes current. A
    deleted bucket is restored too. If the command is interrupted, repeat it.
    """
    _run("restore-withheld", None, _Target(to, credentials), _Options(paths=paths))


@app.command("purge-withheld")
@_with_target_options
def purge_withheld_versions(
    to: Target,
    paths: Paths = None,
    credentials: _Credentials = _NO_CREDENTIALS,
) -> None:
    """Erase the versions that the source has deleted now, without the delay."""
    _run("purge-withheld", None, _Target(to, credentials), _Options(paths=paths))


# `raftfs follow`, the spelling of earlier releases, selects the action with an option.

_ACTION_BY_OPTION: Final[dict[str | None, _Action]] = {
    "--status": "status",
    "--promote": "promote",
    "--forget": "forget",
    "--detach": "stop",
    "--back": "failback",
    "--restore-withheld": "restore-withheld",
    "--purge-withheld": "purge-withheld",
}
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


@_with_target_options
def follow(
    paths: Paths = None,
    source: Source = None,
    to: OptionalTarget = None,
    credentials: _Credentials = _NO_CREDENTIALS,
    rate: Rates = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    extras: Extras = None,
    without: Without = None,
    once: Once = False,
    compare: Compare = False,
    force: Force = False,
    change_paths: ChangePaths = False,
    reseed: Reseed = False,
    delete_before: DeleteBefore = False,
    status: Annotated[bool, _flag_option("--status", "As `raftfs replicate status`.")] = False,
    promote: Annotated[bool, _flag_option("--promote", "As `raftfs replicate promote`.")] = False,
    back: Annotated[bool, _flag_option("--back", "As `raftfs replicate failback`.")] = False,
    detach: Annotated[bool, _flag_option("--detach", "As `raftfs replicate stop`.")] = False,
    restore_withheld: Annotated[bool, typer.Option("--restore-withheld", hidden=True)] = False,
    purge_withheld: Annotated[bool, typer.Option("--purge-withheld", hidden=True)] = False,
    forget: Annotated[str | None, _text_option(metavar="NAME", help="As `raftfs replicate forget`.")] = None,
) -> None:
    """The same as `raftfs replicate run`, unless an option selects another command."""
    given = {"--from": source, "--to": to, "PATH": paths, "--rate": rate, "--with": extras, "--once": once}
    given |= {"--compare": compare, "--status": status, "--promote": promote, "--back": back, "--forget": forget}
    given |= {"--force": force, "--detach": detach, "--without": without}
    given |= {"--restore-withheld": restore_withheld, "--purge-withheld": purge_withheld}
    given |= {"--change-paths": change_paths, "--reseed": reseed, "--delete-before": delete_before}
    mode = _selected_mode_option({name for name, value in given.items() if value})
    options = _Options(
        paths=paths,
        rates=rate,
        jobs=jobs,
        extras=extras,
        without=without,
        once=once,
        compare=compare,
        change_paths=change_paths,
        reseed=reseed,
        delete_before=delete_before,
        force=force,
        retired_target=forget,
    )
    _run(_ACTION_BY_OPTION.get(mode, "run"), source, _Target(to, credentials), options)


def _selected_mode_option(given: set[str]) -> str | None:
    """Return the option that selects an action, such as ``--promote``, or None to replicate. Raises BadParameter."""
    mode = next((name for name in _OPTIONS_BY_MODE if name in given), None)
    if mode is not None and (others := given - {mode} - _OPTIONS_BY_MODE[mode]):
        raise typer.BadParameter(f"{mode} cannot be combined with {', '.join(sorted(others))}")
    if "--force" in given and mode != "--back":
        raise typer.BadParameter("--force requires --back")
    if "--to" not in given and mode not in ("--status", "--forget"):
        raise typer.BadParameter("specify the target with --to")
    return mode


def _run(action: _Action, source: str | None, target: _Target, options: _Options) -> None:
    if options.extras and options.without:
        raise typer.BadParameter("--with cannot be combined with --without")
    if source is not None:
        _select_source(source)
    if action != "status":
        connection.wait_for_first_contact()
    work = partial(_run_action, action, target, options, has_source=source is not None)
    connection.run_with_client(work, show_hint=False)


def _select_source(word: str) -> None:
    if word == selection.URI_PREFIX:
        return
    if (name := _parse_connection_name(word)) is not None:
        selection.add_path(name)
    else:
        connection.set_endpoints([word])


def _parse_connection_name(word: str) -> str | None:
    """Return the saved connection that ``NAME:`` or ``NAME`` refers to, or None for a URL. Raises ConfigError."""
    name, _, path = word.partition(":")
    if connections.is_saved(name) and path not in ("", "/"):
        raise typer.BadParameter(f"write the cluster as {name}:, and the paths as separate arguments")
    if connections.is_valid_name(name) and path in ("", "/"):
        return connections.load().require(name).name
    return None


async def _run_action(
    action: _Action, target: _Target, options: _Options, client: AsyncClient, *, has_source: bool
) -> None:
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(message)s", handlers=[StderrHandler()])
    logging.getLogger("raftfs.copying.replication").setLevel(logging.INFO)
    if target.url is None:
        return await _forget_target_and_print_lags(client, options.retired_target)
    paths = options.paths or ["/"]
    how = _replicator_arguments(action, options)
    if target.url.lower().startswith("s3://"):
        _require_bucket_support(action, target, options, has_source=has_source)
        return await _run_bucket_replication_action(
            client, target.url, target.credentials.ca, action, paths, how, has_source=has_source
        )
    standby = _create_target_client(client, target.url, **target.credentials._asdict())
    async with standby:
        return await _SourceAndStandby(client, standby, has_source).run(action, paths, how, options)


def _replicator_arguments(action: _Action, options: _Options) -> dict[str, Any]:
    """Return the keyword arguments for ``raftfs.copying.replication.follow``."""
    default_extras = None if action == "failback" else ["default"]
    return {
        "jobs": options.jobs,
        "compare": options.compare,
        "once": options.once,
        "extras": _split_kinds(options.extras) or default_extras,
        "without": _split_kinds(options.without),
        "change_paths": options.change_paths,
        "reseed": options.reseed,
        "delete_before": options.delete_before,
        "rates": [_parse_bandwidth_limit(text) for text in options.rates or ()],
    }


def _split_kinds(texts: list[str] | None) -> list[str]:
    return [kind.strip() for text in texts or () for kind in text.split(",")]


def _require_bucket_support(action: _Action, target: _Target, options: _Options, *, has_source: bool) -> None:
    unsupported: dict[str, object] = {
        "--to-token": target.credentials.token,
        "--to-cert": target.credentials.cert,
        "--to-key": target.credentials.key,
        "--with": options.extras,
        "--without": options.without,
        "--delete-before": options.delete_before,
        f"`replicate {action}`": action in ("failback", "restore-withheld", "purge-withheld"),
        "`replicate promote` with --from": action == "promote" and has_source,
    }
    if names := [name for name, value in unsupported.items() if value]:
        raise typer.BadParameter(f"a bucket target does not support {', '.join(names)}")


def _create_target_client(source: AsyncClient, url: str, *, ca: str | None, **secrets: Any) -> AsyncClient:
    """Return a client for the standby at ``url``, which may name a connection. The source's token and certificate are
    never sent to it."""
    from raftfs.client.options import create_client_ignoring_env, resolve_endpoints

    if (name := _parse_connection_name(url)) is not None:
        return type(source)(connection=name, ca=ca, **secrets, **connection.transport_kwargs())
    endpoints = resolve_endpoints(url)
    options = replace(
        source.options, endpoints=endpoints, ca=ca or source.options.ca, jwt=None, connection=None, **secrets
    )
    return create_client_ignoring_env(type(source), options)


@dataclass
class _SourceAndStandby:
    """A source cluster and its standby. ``has_source`` is True if --from was given, so the source is reachable."""

    source: AsyncClient
    target: AsyncClient
    has_source: bool

    async def run(self, action: _Action, paths: list[str], how: dict[str, Any], options: _Options) -> None:
        from raftfs.copying import replication as following
        from raftfs.copying.replication.failback.record import require_merged

        if action == "status":
            return await self._show_status()
        if action == "promote":
            return await self._switch_or_fail_over(how["jobs"])
        if action == "stop":
            marker = await following.detach(self.target, self.source if self.has_source else None)
            lines = [] if self.has_source else ["if the source is still running, repeat this command with --from"]
            await self._show_state(marker, *lines)
            return None
        if action in ("restore-withheld", "purge-withheld"):
            return await self._release_withheld(paths, restore=action == "restore-withheld")
        named = options.merge or []
        if action == "failback":
            choice: dict[str, Any] = {"force": options.force, "merge": named, "auto_merge": options.auto_merge}
            if options.dry_run:
                return await self._preview_failback(choice)
            paths = await following.fail_back(self.source, self.target, **choice, rates=how["rates"], jobs=options.jobs)
        marker = await following.follow(self.source, self.target, paths, **how)
        status = await (self._show_failback(marker) if action == "failback" else self._show_state(marker))
        require_merged(status, named)
        if how["once"] and (status.failures or (status.progress and status.progress.missing_versions)):
            raise typer.Exit(exit_codes.FAILURE)
        return None

    async def _preview_failback(self, choice: dict[str, Any]) -> None:
        from raftfs.copying.replication import preview_failback

        printer = output.JsonListPrinter()
        counts = {"merged": 0, "not_merged": 0}

        def show(change: FailbackChange) -> None:
            counts["merged" if change.is_merged else "not_merged"] += 1
            if output.is_json_mode():
                printer.add([asdict(change)])
            else:
                output.print_lines(f"would {'merge' if change.is_merged else 'NOT merge'} {change}")

        await preview_failback(self.source, self.target, show, **choice)
        if output.is_json_mode():
            printer.finish(**counts)
        else:
            output.print_lines(f"dry run: would merge {counts['merged']} of {plural(sum(counts.values()), 'change')}")

    async def _show_failback(self, marker: Marker) -> FollowStatus:
        from raftfs.copying.portable.omissions import Omission
        from raftfs.copying.replication import read_status

        progress = (await read_status(self.target)).progress
        unmerged = [] if progress is None else progress.unmerged
        lines = [f"NOT merged: {Omission(one.what, one.reason, one.count, tuple(one.examples))}" for one in unmerged]
        return await self._show_state(marker, *lines, unmerged=unmerged)

    async def _show_state(self, marker: Marker, *more: str, **fields: object) -> FollowStatus:
        """Like ``_show_standby_state``, with all else that the standby lacks or withholds. Return its status."""
        from raftfs.copying.replication import list_left_out, read_status
        from raftfs.copying.replication.left_out import to_left_out

        status = await read_status(self.target)
        omissions = list_left_out(status)
        lines = [*more, *omissions.lines("not replicated: ")]
        if status.withheld is not None and status.withheld.first_due_ms is not None:
            lines.append(
                f"withheld: {plural(status.withheld.versions, 'version')} that the source lacks "
                f"({output.human_bytes(status.withheld.bytes)}), kept until at least "
                f"{output.local_time(status.withheld.first_due_ms)}; see `raftfs replicate restore-withheld`"
            )
        fields |= {"omissions": to_left_out(omissions), "withheld": status.withheld}
        _show_standby_state(marker, status.failures or [], *lines, **fields)
        return status

    async def _release_withheld(self, paths: list[str], *, restore: bool) -> None:
        from raftfs.copying.replication import purge_withheld, restore_withheld

        release = restore_withheld if restore else purge_withheld
        count = sum([await release(self.target, path) for path in paths])
        action = "restored" if restore else "erased"
        output.result({action: count}, f"{action} {plural(count, 'withheld version')}")
        if restore and not count and not output.is_json_mode():
            output.say(
                "only permanent deletions are withheld. To undo ordinary ones, such as those of `mc rm -r`, use "
                "`raftfs trash restore PATH`, or `raftfs snapshot restore PATH --at TIME` for a whole bucket"
            )

    async def _show_status(self) -> None:
        from raftfs.copying.replication import measure_lag, read_status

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
        from raftfs.copying.replication import promote, read_status, switch_over

        if self.has_source:
            marker = await switch_over(self.source, self.target, jobs=jobs)
            line = f"the cluster {marker.source} is now read-only; use `raftfs replicate failback` to make it a standby"
            await self._show_state(marker, line)
            return
        lag, age_s = _reported_lag_and_age_s(await read_status(self.target))
        when = output.local_time(round((time.time() - (age_s or 0)) * 1000))
        lines = [] if lag is None else [f"last report, at {when}: {_describe_lag_report(lag)}"]
        await self._show_state(await promote(self.target), *lines, lag=lag, report_age_s=age_s)


async def _run_bucket_replication_action(
    source: AsyncClient,
    url: str,
    ca: str | None,
    action: _Action,
    paths: list[str],
    how: dict[str, Any],
    *,
    has_source: bool,
) -> None:
    from raftfs.copying.replication import forget_target, measure_lag
    from raftfs.copying.replication.bucket import Bucket, follow_to_bucket, promote_bucket, read_record, verify_bucket

    del how["extras"], how["without"], how["delete_before"]
    lag = None
    with Bucket(url, ca=ca) as bucket:
        if action in ("promote", "stop"):
            record = await promote_bucket(bucket)
            if has_source:
                with suppress(NotFound):
                    await forget_target(source, bucket.url)
        elif action == "run":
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
    if action == "run" and record.left_out:
        raise typer.Exit(exit_codes.FAILURE)


async def _forget_target_and_print_lags(source: AsyncClient, forget: str | None) -> None:
    """Print the lag reports stored on a cluster, after deleting the report for the target ``forget``, if given."""
    from raftfs.copying.replication import forget_target, read_status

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
    from raftfs.copying.replication import ScheduledRateLimit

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
            "replication STOPPED: the source has lost changes. Run `raftfs replicate status` with --from and --to "
            "to see the next steps"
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
