"""The options shared by all client commands (endpoints, credentials, timeout, read consistency), and the connection
that uses them. Each option is declared once, and its value is stored here instead of being passed to the command."""

from __future__ import annotations

import errno
import functools
import inspect
import os
import socket
import sys
from collections.abc import Awaitable, Callable
from copy import copy
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, TypeVar, get_args

import typer

from raftfs.client import environment
from raftfs_cli.arguments import revisions
from raftfs_cli.process.startup import importing_client
from raftfs_cli.terminal.output import START_ONE, Json, json_wanted, say

if TYPE_CHECKING:
    from raftfs.client import AsyncClient

T = TypeVar("T")
Level = Literal["linearizable", "bounded", "stale"]

GROUP: Final = "Connection"


_FRESHNESS: Final = ("consistency", "max_staleness", "revision", "at")
_chosen: dict[str, Any] = {}
"""The values of the shared options on the current command line, by option name."""


def forget() -> None:
    _chosen.clear()


def choose(endpoints: list[str]) -> None:
    """Use these endpoints from now on. An empty list selects those from the environment, or the default."""
    _chosen["endpoint"] = endpoints


def _keep_option(context: typer.Context, option: typer.CallbackParam, value: Any) -> Any:
    """Record an option given on the command line. The last occurrence wins, before or after the command name."""
    source = context.get_parameter_source(str(option.name))
    if source is not None and source.name == "COMMANDLINE":
        _chosen[str(option.name)] = value
    return value


def _option(*names: str, help: str, metavar: str | None = None, group: str | None = None) -> Any:
    return typer.Option(*names, metavar=metavar, callback=_keep_option, help=help, rich_help_panel=group)


def _connecting(
    endpoint: Annotated[
        list[str] | None,
        _option(
            "--endpoint", "-e", metavar="URL", group=GROUP,
            help="URL of a frontend or of any node; repeatable. "
            "Default: RAFTFS_ENDPOINTS (comma-separated), or http://127.0.0.1:7400.",
        ),
    ] = None,
    token: Annotated[
        str | None,
        _option(
            "--token", metavar="TOKEN", group=GROUP,
            help="Access token, or @FILE to read it from a file. Prefer @FILE, because other local users can see "
            "command-line arguments. Default: RAFTFS_TOKEN.",
        ),
    ] = None,
    ca: Annotated[
        str | None,
        _option(
            "--ca", metavar="FILE", group=GROUP,
            help="CA certificate (PEM) for verifying HTTPS servers. Default: RAFTFS_CA, or the system's trusted CAs.",
        ),
    ] = None,
    cert: Annotated[
        str | None,
        _option(
            "--cert", metavar="FILE", group=GROUP,
            help="Client certificate (PEM). Needed if the server requires mutual TLS. Default: RAFTFS_CERT.",
        ),
    ] = None,
    key: Annotated[
        str | None,
        _option(
            "--key", metavar="FILE", group=GROUP,
            help="Private key (PEM), if it is not in the --cert file. Default: RAFTFS_KEY.",
        ),
    ] = None,
    timeout: Annotated[
        float | None, _option("--timeout", metavar="SECONDS", group=GROUP, help="Timeout, with retries (default 30).")
    ] = None,
    direct: Annotated[
        bool,
        _option(
            "--direct/--no-direct", group=GROUP,
            help="Bypass the frontend when possible. Large transfers and frequent requests then go directly to the "
            "nodes, if those are reachable.",
        ),
    ] = True,
) -> None: ...  # fmt: skip


def _printing(json: Json = False) -> None: ...


def _reading(
    consistency: Annotated[
        Level,
        _option(
            "--consistency", metavar="LEVEL",
            help="Read consistency: linearizable (sees all completed writes), bounded (at most --max-staleness old) "
            "or stale (any age; works without a quorum).",
        ),
    ] = "linearizable",
    max_staleness: Annotated[
        float | None, _option("--max-staleness", metavar="SECONDS", help="Maximum age for --consistency bounded.")
    ] = None,
    revision: Annotated[
        str | None, _option("--revision", metavar="REVISION", help="Read from this revision number or snapshot name.")
    ] = None,
    at: Annotated[
        str | None,
        _option("--at", metavar="TIME", help=f"Read the files as of {revisions.AT_VALUES}."),
    ] = None,
) -> None: ...  # fmt: skip


def asking(command: Callable[..., None]) -> Callable[..., None]:
    """Add --json and the connection options to a command."""
    return _with_options(command, _printing, _connecting, change=_shorten)


def reading(command: Callable[..., None]) -> Callable[..., None]:
    """Like ``with_client_options``, plus the consistency and revision options that ``read_options`` returns."""
    return _with_options(command, _reading, _printing, _connecting, change=_shorten)


def connecting(command: Callable[..., None]) -> Callable[..., None]:
    """Add the connection options with their full help text, as ``raftfs --help`` shows them."""
    return _with_options(command, _connecting)


def accepting(command: Any) -> Callable[..., None]:
    """Make any command accept --json and the connection options, without listing them in its --help."""
    return _with_options(command, _printing, _connecting, change=_hide)


def _with_options(
    command: Callable[..., None],
    *declared: Callable[..., None],
    change: Callable[[Any], None] | None = None,
) -> Callable[..., None]:
    own = inspect.signature(command, eval_str=True).parameters
    offered = [one for options in declared for one in inspect.signature(options, eval_str=True).parameters.values()]
    added = {one.name: _changed(one, change) if change else one for one in offered if one.name not in own}
    if not added:
        return command

    @functools.wraps(command)
    def run(**given: Any) -> None:
        command(**{name: value for name, value in given.items() if name not in added})

    run.__signature__ = inspect.Signature([*own.values(), *added.values()])  # type: ignore[attr-defined]
    run.__annotations__ = command.__annotations__ | {name: one.annotation for name, one in added.items()}
    return run


def _changed(parameter: inspect.Parameter, change: Callable[[Any], None]) -> inspect.Parameter:
    kind, option = get_args(parameter.annotation)
    option = copy(option)
    change(option)
    return parameter.replace(annotation=Annotated[kind, option])


def _shorten(option: Any) -> None:
    """Reduce the help of a connection option to its first sentence. ``raftfs --help`` shows the full text."""
    if option.rich_help_panel == GROUP:
        option.help = option.help.partition(". ")[0].removesuffix(".") + "."
        option.show_default = False


def _hide(option: Any) -> None:
    option.hidden = True


@accepting
def group() -> None:
    """Accept the options for connections between the name of a group and that of its command."""


def freshness() -> dict[str, Any]:
    """Return the consistency and revision options as keyword arguments for the client's read methods."""
    return {name: value for name, value in _chosen.items() if name in _FRESHNESS}


def endpoints() -> list[str]:
    return [part.strip() for value in _chosen.get("endpoint", ()) for part in value.split(",") if part.strip()]


def to_repeat() -> list[str]:
    """Return the global options except --endpoint, as arguments that ``raftfs shell`` adds to each command."""
    valued = {name: str(value) for name, value in _chosen.items() if name not in ("endpoint", "direct")}
    words = [word for name, value in valued.items() for word in (f"--{name}", value)]
    words += ["--json"] if json_wanted() else []
    return [*words, "--no-direct"] if _chosen.get("direct") is False else words


def options() -> dict[str, Any]:
    """Return the connection options as keyword arguments for ``AsyncClient``."""
    chosen = {name: value for name, value in _chosen.items() if name not in ("endpoint", "timeout", *_FRESHNESS)}
    if "timeout" in _chosen:
        chosen["deadline_s"] = _chosen["timeout"]
    return {"endpoints": endpoints() or None, **chosen}


def _lacks_local_server() -> bool:
    """Return True if no endpoint is configured and nothing is listening at the default local address."""
    if endpoints() or os.environ.get(environment.ENDPOINTS_VARIABLE):
        return False
    host, _, port = environment.ENDPOINT_DEFAULT.rpartition("/")[2].partition(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == errno.ECONNREFUSED


def run(work: Callable[[AsyncClient], Awaitable[T]], *, talks: bool = True) -> T:
    """Connect, run ``work`` and return its result. With ``show_hint``, tell a terminal user immediately if the default
    local server is down, because ``work`` may retry for a while."""
    if talks and sys.stderr.isatty() and _lacks_local_server():
        say(f"no server is listening at {environment.ENDPOINT_DEFAULT} yet; {START_ONE}")

    with importing_client():
        from raftfs.client import AsyncClient
        from raftfs_cli.process import termination

    async def session() -> T:
        async with AsyncClient(**options()) as client:
            if "at" in _chosen or "revision" in _chosen:
                _chosen["revision"] = await revisions.resolve(client, _chosen.get("revision"), _chosen.pop("at", None))
            return await work(client)

    return termination.run(session())
