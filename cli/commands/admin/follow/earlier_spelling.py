"""The hidden command of earlier releases, which selects the action with an option."""

from typing import Annotated, Final

import typer

from raftfs import limits
from raftfs_cli.commands.admin.follow.actions import perform_action
from raftfs_cli.commands.admin.follow.arguments import (
    NO_CREDENTIALS,
    Action,
    ChangePaths,
    Compare,
    Credentials,
    DeleteBefore,
    Extras,
    Force,
    Jobs,
    Once,
    OptionalTarget,
    Options,
    Paths,
    Rates,
    Reseed,
    Source,
    TargetConnection,
    Without,
    flag_option,
    text_option,
    with_target_options,
)

_ACTION_BY_OPTION: Final[dict[str | None, Action]] = {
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


@with_target_options
def follow(
    paths: Paths = None,
    source: Source = None,
    to: OptionalTarget = None,
    credentials: Credentials = NO_CREDENTIALS,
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
    status: Annotated[bool, flag_option("--status", "As `raftfs replicate status`.")] = False,
    promote: Annotated[bool, flag_option("--promote", "As `raftfs replicate promote`.")] = False,
    back: Annotated[bool, flag_option("--back", "As `raftfs replicate failback`.")] = False,
    detach: Annotated[bool, flag_option("--detach", "As `raftfs replicate stop`.")] = False,
    restore_withheld: Annotated[bool, typer.Option("--restore-withheld", hidden=True)] = False,
    purge_withheld: Annotated[bool, typer.Option("--purge-withheld", hidden=True)] = False,
    forget: Annotated[str | None, text_option(metavar="NAME", help="As `raftfs replicate forget`.")] = None,
) -> None:
    """The same as `raftfs replicate run`, unless an option selects another command."""
    given = {"--from": source, "--to": to, "PATH": paths, "--rate": rate, "--with": extras, "--once": once}
    given |= {"--compare": compare, "--status": status, "--promote": promote, "--back": back, "--forget": forget}
    given |= {"--force": force, "--detach": detach, "--without": without}
    given |= {"--restore-withheld": restore_withheld, "--purge-withheld": purge_withheld}
    given |= {"--change-paths": change_paths, "--reseed": reseed, "--delete-before": delete_before}
    mode = _selected_mode_option({name for name, value in given.items() if value})
    options = Options(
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
    perform_action(_ACTION_BY_OPTION.get(mode, "run"), source, TargetConnection(to, credentials), options)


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
