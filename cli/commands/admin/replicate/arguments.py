"""The arguments and options that the commands of ``raftfs replicate`` share."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Annotated, Any, Final, Literal, NamedTuple

import typer

from raftfs import limits
from raftfs_cli.arguments import connection, store_paths

Action = Literal["run", "status", "promote", "failback", "stop", "forget", "restore-withheld", "purge-withheld"]


def text_option(*names: str, metavar: str, help: str) -> Any:
    return typer.Option(*names, metavar=metavar, help=help, show_default=False)


def flag_option(name: str, help: str) -> Any:
    return typer.Option(name, help=help)


_TO_OPTION: Final = text_option("--to", metavar="URL", help="The standby: URL, NAME: or s3://BUCKET/PREFIX.")

Source = Annotated[
    str | None, text_option("--from", metavar="URL", help="The source: URL or NAME:. Default: the current cluster.")
]
RunningSource = Annotated[
    str | None, text_option("--from", metavar="URL", help="The source cluster, if it is running.")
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
    text_option(
        metavar="[TIMES=]SIZE", help="Bandwidth limit in bytes per second: 50M, or 08:00-18:00=5M. Repeatable."
    ),
]
Jobs = Annotated[
    int, typer.Option(min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel transfers.")
]
Once = Annotated[bool, flag_option("--once", "Exit once the target has caught up, or an error has lasted 30 s.")]
Compare = Annotated[
    bool, flag_option("--compare", "Compare all files first, for example after a recovery of the source.")
]
Force = Annotated[bool, flag_option("--force", "Accept a cluster that was not the original source.")]
ChangePaths = Annotated[bool, flag_option("--change-paths", "Change the replicated paths to those given.")]
Reseed = Annotated[bool, flag_option("--reseed", "Replace all files on the target with a fresh copy of the source.")]
DeleteBefore = Annotated[bool, flag_option("--delete-before", "Apply deletions first, to free space on a full target.")]
Extras = Annotated[
    list[str] | None,
    text_option(
        "--with",
        metavar="KIND",
        help="Of the optional kinds, replicate only these: bindings, personal-keys, policies, quotas, "
        "scheduled-snapshots, settings, shares, tokens, or all. Repeatable. Default for a new standby: all.",
    ),
]
Without = Annotated[
    list[str] | None, text_option(metavar="KIND", help="Replicate every kind that --with lists, except these.")
]
Encryption = Annotated[
    str | None,
    text_option(
        "--to-encryption", metavar="KIND", help="Server-side encryption to request: AES256, aws:kms or aws:kms=KEY."
    ),
]


class Credentials(NamedTuple):
    token: str | None
    ca: str | None
    cert: str | None
    key: str | None


def _read_credentials(
    to_token: Annotated[str | None, text_option(metavar="TOKEN", help="Access token for the target, or @FILE.")] = None,
    to_ca: Annotated[
        str | None, text_option(metavar="FILE", help="CA certificate of the target. Default: --ca.")
    ] = None,
    to_cert: Annotated[str | None, text_option(metavar="FILE", help="Client certificate for the target.")] = None,
    to_key: Annotated[str | None, text_option(metavar="FILE", help="Private key for --to-cert.")] = None,
) -> Credentials:
    return Credentials(to_token, to_ca, to_cert, to_key)


NO_CREDENTIALS: Final = _read_credentials()


def with_target_options(command: Callable[..., None]) -> Callable[..., None]:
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


class TargetConnection(NamedTuple):
    url: str | None
    credentials: Credentials = NO_CREDENTIALS


@dataclass(frozen=True, kw_only=True)
class Options:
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
    encryption: str | None = None
    retired_target: str | None = None
