"""``raftfs retention``: object lock, which protects versions of files against permanent deletion."""

import re
import sys
import time
from datetime import datetime
from typing import Annotated, Literal

import typer

from raftfs import limits
from raftfs.common import paths
from raftfs.common.amounts import DAY_S, YEAR_S, parse_duration
from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest, IsADirectory, ObjectLocked, ObjectLockNotEnabled
from raftfs_cli.arguments import connection, revisions, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, continue_question
from raftfs_cli.terminal.object_lock import describe_lock, format_retain_until
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.transfer import for_each
lazy from raftfs.models.object_lock import LockedVersion, ObjectLockConfig

app = typer.Typer(help="Protect versions of files against permanent deletion with object lock.")

Directory = Annotated[str, store_paths.path_argument(metavar="DIR", help="A directory in the store.")]
File = Annotated[str, store_paths.path_argument(help="A file in the store.")]
Mode = Annotated[
    Literal["governance", "compliance", "none"],
    typer.Argument(metavar="MODE", help="governance (administrators can bypass it), compliance (nobody can) or none."),
]
Revision = Annotated[
    StoreRevision | None,
    typer.Option(
        "--revision",
        metavar="REVISION",
        min=0,
        help="A revision from `raftfs history list`. Default: the current version.",
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation, such as that of compliance mode.")]


@app.command()
@connection.with_client_options
def enable(directory: Directory) -> None:
    """Enable object lock for a directory and everything below it. It cannot be disabled again.

    This locks nothing yet: use `raftfs retention default` for future versions, and `raftfs retention set` for existing
    ones. Requires the admin role for the directory.
    """

    async def ensure_enabled(client: AsyncClient) -> ObjectLockConfig:
        return await client.admin.retention.show(directory) or await client.admin.retention.enable(directory)

    _show_configs([connection.run_with_client(ensure_enabled)])


@app.command()
@connection.with_client_options
def default(
    directory: Directory,
    mode: Mode,
    period: Annotated[str | None, typer.Argument(metavar="PERIOD", help="Whole days, such as 30d, 6mo or 7y.")] = None,
    yes: Yes = False,
) -> None:
    """Set the retention that each new version in a directory gets, from any interface.

    Existing versions keep their retention. Requires the admin role for the directory.
    """
    _require_period_with_mode(mode, period, "PERIOD")
    days = years = None
    if period is not None:
        days, years = _parse_days_or_years(period)
    path = paths.normalize(directory)
    if (enabled := _fetch_config(path).path) != path:
        raise InvalidRequest(f"object lock is enabled for {enabled}, so only that directory has a default retention")
    if mode == "compliance" and not yes:
        _confirm_compliance(f"any new version in {path} for {_period_text(days, years)} after it is written")
    chosen = None if mode == "none" else mode
    _show_configs(
        [connection.run_with_client(lambda client: client.admin.retention.enable(path, chosen, days=days, years=years))]
    )


@app.command("set")
@connection.with_client_options
def set_(
    path: Annotated[str, store_paths.path_argument(help="A file or, with -r, a directory.")],
    mode: Mode,
    until: Annotated[
        str | None,
        typer.Argument(metavar="UNTIL", help="A period from now (12h, 30d, 7y) or a date, such as 2030-01-31."),
    ] = None,
    revision: Revision = None,
    recursive: Annotated[
        bool, typer.Option("--recursive", "-r", help="Apply to the current version of each file below PATH.")
    ] = False,
    bypass_governance: Annotated[
        bool,
        typer.Option(
            "--bypass-governance", help="Shorten, remove or change a governance retention. Requires the admin role."
        ),
    ] = False,
    yes: Yes = False,
) -> None:
    """Set or extend the retention of a version.

    With -r, files whose retention forbids the change are reported and skipped, and the exit code is 7.
    """
    _require_period_with_mode(mode, until, "UNTIL")
    if recursive and revision is not None:
        raise typer.BadParameter("a revision belongs to a single file, so it cannot be combined with -r")
    confirmation = Confirmation(yes=yes)
    until_ms = None if until is None else _parse_until(until, confirmation)
    path = paths.normalize(path)
    if mode == "compliance" and until_ms is not None and not yes:
        _confirm_compliance(f"{'the files in ' if recursive else ''}{path} before {format_retain_until(until_ms)}")
    else:
        confirmation.ask_if_warned()
    changed, skipped = list[str](), list[str]()

    async def apply(client: AsyncClient) -> None:
        version = None if revision is None else await revisions.resolve_version(client, path, revision)

        async def retain(file: str) -> None:
            try:
                await client.admin.retention.set(
                    file,
                    None if mode == "none" else mode,
                    until_ms,
                    revision=version,
                    bypass_governance=bypass_governance,
                )
                changed.append(file)
            except ObjectLocked as error:
                if not recursive:
                    raise
                skipped.append(file)
                output.say(f"skipped: {error.detail}")

        files = [path]
        if revision is None and await client.isdir(path):
            if not recursive:
                raise IsADirectory(f"{path} is a directory")
            files = [entry.path async for entry in client.list(path, recursive=True) if entry.type == "file"]
        await for_each(files, retain, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)

    connection.run_with_client(apply)
    what = plural(len(changed), "file") if recursive else path
    text = "no retention" if until_ms is None else f"{mode} until {format_retain_until(until_ms)}"
    output.result({"paths": sorted(changed), "retain_until_ms": until_ms}, f"{what}: {text}")
    if skipped:
        raise ObjectLocked(f"{plural(len(skipped), 'file')} kept the existing retention")


@app.command()
@connection.with_client_options
def hold(path: File, revision: Revision = None) -> None:
    """Place a legal hold on a version, which protects it until an administrator releases it."""
    _set_legal_hold(paths.normalize(path), revision, on=True)


@app.command()
@connection.with_client_options
def release(path: File, revision: Revision = None) -> None:
    """Remove the legal hold from a version. Requires the admin role for the directory with object lock."""
    _set_legal_hold(paths.normalize(path), revision, on=False)


def _set_legal_hold(path: str, revision: StoreRevision | None, *, on: bool) -> None:
    async def apply(client: AsyncClient) -> None:
        version = None if revision is None else await revisions.resolve_version(client, path, revision)
        await client.admin.retention.hold(path, on, revision=version)

    connection.run_with_client(apply)
    done = "placed a legal hold on" if on else "removed the legal hold from"
    output.result({"path": path, "legal_hold": on}, f"{done} {path}")


@app.command()
@connection.with_client_options
def show(
    path: Annotated[
        str | None, store_paths.path_argument(help="Show only the directory that covers this path.")
    ] = None,
) -> None:
    """List the directories with object lock, and their default retention."""
    if path is None:
        _show_configs(connection.run_with_client(lambda client: client.admin.retention.show_all()))
    else:
        _show_configs([_fetch_config(path)])


@app.command("list")
@connection.with_client_options
def list_(path: Annotated[str, store_paths.path_argument(help="A file or directory.")] = "/") -> None:
    """List the versions that have a retention or a legal hold, including those of deleted files."""

    async def fetch(client: AsyncClient) -> list[LockedVersion]:
        page = await client.admin.retention.list(path)
        versions = page.versions
        while page.next is not None:
            page = await client.admin.retention.list(path, cursor=page.next)
            versions += page.versions
        return versions

    found = connection.run_with_client(fetch)
    rows = [(one.at, one.size, describe_lock(one.object_lock), one.path) for one in found]
    output.result({"versions": found}, *output.format_table(("REVISION", "SIZE", "LOCK", "PATH"), rows, right=[0, 1]))


def _fetch_config(path: str) -> ObjectLockConfig:
    found = connection.run_with_client(lambda client: client.admin.retention.show(path))
    if found is None:
        raise ObjectLockNotEnabled(f"object lock is not enabled for {paths.normalize(path)}")
    return found


def _require_period_with_mode(mode: str, period: str | None, name: str) -> None:
    if (mode == "none") != (period is None):
        raise typer.BadParameter(f"the mode {mode} {'takes no' if period else 'requires'} {name}")


def _parse_days_or_years(text: str) -> tuple[int | None, int | None]:
    """Return (days, None) or (None, years). S3 clients are shown the unit that was chosen."""
    with parsing_option("PERIOD"):
        seconds = parse_duration(text)
    if not seconds or seconds % DAY_S:
        raise typer.BadParameter(f"{text!r} is not a number of days or years, such as 30d", param_hint="PERIOD")
    if re.fullmatch(r"\d+\s*y[a-z]*", text.strip().lower()):
        return None, int(seconds // YEAR_S)
    return int(seconds // DAY_S), None


def _parse_until(text: str, confirmation: Confirmation) -> int:
    """Return the time in milliseconds for a period from now or a date, which is in local time unless it has a zone."""
    try:
        until_s = time.time() + parse_duration(text, on_bare_m=confirmation.warn_about("UNTIL"))
    except InvalidRequest as error:
        try:
            until_s = datetime.fromisoformat(text).timestamp()
        except ValueError, OverflowError:
            raise typer.BadParameter(f"{error.detail}; a date looks like 2030-01-31", param_hint="UNTIL") from None
    if not time.time() < until_s <= limits.RETAIN_UNTIL_MS_MAX / 1000:
        raise typer.BadParameter(f"{text} must end in the future, and before the year 10000", param_hint="UNTIL")
    return round(until_s * 1000)


def _confirm_compliance(what: str) -> None:
    warning = f"nobody, not even a root token, will be able to permanently delete {what}"
    if not sys.stdin.isatty():
        raise InvalidRequest(f"{warning}; pass --yes to confirm", outcome="not_applied")
    typer.confirm(f"In compliance mode, {output.printable(warning)}. {continue_question()}", abort=True, err=True)


def _period_text(days: int | None, years: int | None) -> str:
    return plural(days, "day") if days else plural(years or 0, "year")


def _show_configs(configs: list[ObjectLockConfig]) -> None:
    rows = [
        (one.path, f"{one.mode} for {_period_text(one.days, one.years)}" if one.mode else "none") for one in configs
    ]
    output.result({"directories": configs}, *output.format_table(("DIRECTORY", "DEFAULT RETENTION"), rows))
