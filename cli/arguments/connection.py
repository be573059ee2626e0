"""The options shared by all client commands (endpoints, credentials, timeout, read consistency), and the connection
that uses them. Each option is declared once, and its value is stored here instead of being passed to the command."""

import errno
import functools
import inspect
import os
import socket
import sys
from collections.abc import Awaitable, Callable
from copy import copy
from typing import Annotated, Any, Final, Literal, get_args

import typer

from raftfs import limits
from raftfs.client import environment
from raftfs.client.connections import CREDENTIAL_FIELDS
from raftfs.common.redaction import redact
from raftfs_cli import selection
from raftfs_cli.arguments import revisions
from raftfs_cli.arguments.amounts import timeout_parser
from raftfs_cli.process.startup import gc_paused
from raftfs_cli.terminal.output import DEV_UP_HINT, Json, is_json_mode, say
lazy from raftfs.client import AsyncClient

ConsistencyLevel = Literal["linearizable", "bounded", "stale"]

HEADING: Final = "Connection"


_READ_OPTIONS: Final = ("consistency", "max_staleness", "revision", "at")
_values: Final = selection.options


def clear_recorded_options() -> None:
    _values.clear()
    selection.clear_paths()


def set_endpoints(endpoints: list[str]) -> None:
    """Use these endpoints from now on. An empty list selects those from the environment, or the default."""
    _values["endpoint"] = endpoints
    selection.clear_paths()


def _record_option(context: typer.Context, option: typer.CallbackParam, value: Any) -> Any:
    """Record an option given on the command line, before or after the command name."""
    if option.name == "token":
        value = redact(value)
    source = context.get_parameter_source(str(option.name))
    if source is not None and source.name == "COMMANDLINE":
        if option.name == "endpoint" and not "".join(value).replace(",", "").strip():  # it would select another cluster
            raise typer.BadParameter("must not be empty; check for an unset shell variable")
        if option.name == "connection" and _values.get("connection", value) != value:
            raise typer.BadParameter(f"both {_values['connection']} and {value} are given, but only one can be used")
        _values[str(option.name)] = value
    return value


def _recorded_option(*names: str, help: str, metavar: str | None = None, group: str | None = None, **more: Any) -> Any:
    return typer.Option(*names, metavar=metavar, callback=_record_option, help=help, rich_help_panel=group, **more)


def _declare_connection_options(
    connection: Annotated[
        str | None,
        _recorded_option(
            "--connection",
            "-c",
            metavar="NAME",
            group=HEADING,
            help="A saved connection. Default: RAFTFS_CONNECTION or, without RAFTFS_ENDPOINTS, the one chosen with "
            "`raftfs connection use`.",
        ),
    ] = None,
    endpoint: Annotated[
        list[str] | None,
        _recorded_option(
            "--endpoint",
            "-e",
            metavar="URL",
            group=HEADING,
            help="URL of a frontend or of any node; repeatable. "
            "Default: RAFTFS_ENDPOINTS (comma-separated), or http://127.0.0.1:7400.",
        ),
    ] = None,
    token: Annotated[
        str | None,
        _recorded_option(
            "--token",
            metavar="TOKEN",
            group=HEADING,
            help="Access token, or @FILE to read it from a file. Prefer @FILE, because other local users can see "
            "command-line arguments. Default: RAFTFS_TOKEN.",
        ),
    ] = None,
    ca: Annotated[
        str | None,
        _recorded_option(
            "--ca",
            metavar="FILE",
            group=HEADING,
            help="CA certificate (PEM) for verifying HTTPS servers. Default: RAFTFS_CA, or the system's trusted CAs.",
        ),
    ] = None,
    cert: Annotated[
        str | None,
        _recorded_option(
            "--cert",
            metavar="FILE",
            group=HEADING,
            help="Client certificate (PEM). Needed if the server requires mutual TLS. Default: RAFTFS_CERT.",
        ),
    ] = None,
    key: Annotated[
        str | None,
        _recorded_option(
            "--key",
            metavar="FILE",
            group=HEADING,
            help="Private key (PEM), if it is not in the --cert file. Default: RAFTFS_KEY.",
        ),
    ] = None,
    timeout: Annotated[
        float | None,
        _recorded_option(
            "--timeout",
            metavar="SECONDS",
            group=HEADING,
            parser=timeout_parser(),
            help="Timeout, with retries (default 30). Without it, most commands give up after 3 seconds if no server "
            "responds at all.",
        ),
    ] = None,
    direct: Annotated[
        bool,
        _recorded_option(
            "--direct/--no-direct",
            group=HEADING,
            help="Bypass the frontend when possible. Large transfers and frequent requests then go directly to the "
            "nodes, if those are reachable.",
        ),
    ] = True,
) -> None: ...


def _declare_json_option(json: Json = False) -> None: ...


def _declare_read_options(
    consistency: Annotated[
        ConsistencyLevel,
        _recorded_option(
            "--consistency",
            metavar="LEVEL",
            help="Read consistency: linearizable (sees all completed writes), bounded (at most --max-staleness old) "
            "or stale (any age; works without a quorum).",
        ),
    ] = "linearizable",
    max_staleness: Annotated[
        float | None,
        _recorded_option(
            "--max-staleness", metavar="SECONDS", parser=timeout_parser(), help="Maximum age for --consistency bounded."
        ),
    ] = None,
    revision: Annotated[
        str | None,
        _recorded_option("--revision", metavar="REVISION", help="Read from this revision number or snapshot name."),
    ] = None,
    at: Annotated[
        str | None,
        _recorded_option("--at", metavar="TIME", help=f"Read the files as of {revisions.AT_HELP}."),
    ] = None,
) -> None: ...


def with_client_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add --json and the connection options to a command."""
    return _add_options_to_command(command, _declare_json_option, _declare_connection_options, change=_shorten_help)


def with_read_options(command: Callable[..., None]) -> Callable[..., None]:
    """Like ``with_client_options``, plus the consistency and revision options that ``read_option_kwargs`` returns."""
    return _add_options_to_command(
        command, _declare_read_options, _declare_json_option, _declare_connection_options, change=_shorten_help
    )


def with_connection_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the connection options with their full help text, as ``raftfs help connection`` shows them."""
    return _add_options_to_command(command, _declare_connection_options)


def with_hidden_options(command: Any) -> Callable[..., None]:
    """Make any command accept --json and the connection options, without listing them in its --help."""
    return _add_options_to_command(command, _declare_json_option, _declare_connection_options, change=_hide_from_help)


def _add_options_to_command(
    command: Callable[..., None], *declared: Callable[..., None], change: Callable[[Any], None] | None = None
) -> Callable[..., None]:
    own = inspect.signature(command, eval_str=True).parameters
    offered = [one for options in declared for one in inspect.signature(options, eval_str=True).parameters.values()]
    added = {
        one.name: _copy_with_changed_option(one, change) if change else one for one in offered if one.name not in own
    }
    if not added:
        return command
    if "connection" in added and any(map(_has_short_option_c, own.values())):
        added["connection"] = _copy_with_changed_option(added["connection"], _remove_short_name)

    @functools.wraps(command)
    def run(**given: Any) -> None:
        if "token" in given:
            given["token"] = redact(given["token"])
        command(**{name: value for name, value in given.items() if name not in added})

    run.__signature__ = inspect.Signature([*own.values(), *added.values()])  # type: ignore[attr-defined]
    run.__annotations__ = command.__annotations__ | {name: one.annotation for name, one in added.items()}
    return run


def _copy_with_changed_option(parameter: inspect.Parameter, change: Callable[[Any], None]) -> inspect.Parameter:
    kind, option = get_args(parameter.annotation)
    option = copy(option)
    change(option)
    return parameter.replace(annotation=Annotated[kind, option])


def _has_short_option_c(parameter: inspect.Parameter) -> bool:
    """Return True if a command's own option is named ``-c``, as --config is."""
    return any("-c" in (getattr(part, "param_decls", None) or ()) for part in get_args(parameter.annotation))


def _remove_short_name(option: Any) -> None:
    option.param_decls = tuple(name for name in option.param_decls if name != "-c")


def _shorten_help(option: Any) -> None:
    """Reduce the help of a connection option to its first sentence. ``raftfs help connection`` shows the full text."""
    if option.rich_help_panel == HEADING:
        option.help = option.help.partition(". ")[0].removesuffix(".") + "."
        option.show_default = False


def _hide_from_help(option: Any) -> None:
    option.hidden = True


@with_hidden_options
def group_callback() -> None:
    """Accept the connection options between a command group's name and its subcommand."""


def file_option_kwargs() -> dict[str, Any]:
    """Return the read options that were given, as arguments for a read of one file. Call it in ``run_with_client``."""
    return {name: value for name, value in _values.items() if name in _READ_OPTIONS}


def read_option_kwargs() -> dict[str, Any]:
    """Like ``file_option_kwargs``, for listings, to which any ``revision`` is a point in time."""
    return {"revision" if name == "at" else name: value for name, value in file_option_kwargs().items()}


def endpoints() -> list[str]:
    return selection.endpoints()


def global_options_as_arguments() -> list[str]:
    """Return the global options except --endpoint, as arguments that ``raftfs shell`` adds to each command."""
    valued = {name: str(value) for name, value in _values.items() if name not in ("endpoint", "direct")}
    words = [f"--{name}={value}" for name, value in valued.items()]
    words += ["--json"] if is_json_mode() else []
    return [*words, "--no-direct"] if _values.get("direct") is False else words


def client_kwargs() -> dict[str, Any]:
    """Return the keyword arguments for the ``AsyncClient`` of the cluster that the paths and the options select."""
    return client_kwargs_for(selection.other_connection())


def client_kwargs_for(name: str | None) -> dict[str, Any]:
    """Return the keyword arguments for the ``AsyncClient`` of a connection, or of the current cluster for None. Only
    the current cluster gets the credentials in the options."""
    if not selection.is_current(name):
        return {"endpoints": None, "connection": name, **transport_kwargs()}
    fields: tuple[str, ...] = ("connection", *CREDENTIAL_FIELDS)
    given = {field: _values[field] for field in fields if field in _values}
    return {"endpoints": endpoints() or None, **given, **transport_kwargs()}


def wait_for_first_contact() -> None:
    """Wait the whole default timeout for a server that has not responded yet, as an unattended command should."""
    _values.setdefault("timeout", limits.CLIENT_DEADLINE_S_DEFAULT)


def transport_kwargs() -> dict[str, Any]:
    """Return the keyword arguments for ``AsyncClient`` that apply to any cluster."""
    chosen = {}
    if "timeout" in _values:
        chosen["deadline_s"] = _values["timeout"]
    if "direct" in _values:
        chosen["direct"] = _values["direct"]
    return chosen


def _is_default_server_down() -> bool:
    """Return True if no endpoint is configured and nothing is listening at the default local address."""
    if endpoints() or os.environ.get(environment.ENDPOINTS_VARIABLE) or selection.selected_connection():
        return False
    host, _, port = environment.ENDPOINT_DEFAULT.rpartition("/")[2].partition(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == errno.ECONNREFUSED


def run_with_client[T](work: Callable[[AsyncClient], Awaitable[T]], *, show_hint: bool = True) -> T:
    """Connect, run ``work`` and return its result. With ``show_hint``, tell a terminal user immediately if the default
    local server is down, because ``work`` may retry for a while."""
    if show_hint and sys.stderr.isatty() and _is_default_server_down():
        say(f"no server is listening at {environment.ENDPOINT_DEFAULT} yet; {DEV_UP_HINT}")

    with gc_paused():
        from raftfs.client import AsyncClient
        from raftfs_cli.process import termination

    async def session() -> T:
        async with AsyncClient(**client_kwargs()) as client:
            # Unlike a program, a command never blocks its renewals, so a killed `put -` need not keep its space.
            client._transport.written_file_idle_s = limits.PRIVATE_UPLOAD_IDLE_S
            revision = _values.pop("revision", None)
            at = _values.pop("at", None)
            consistency = _values.get("consistency", "linearizable")
            _values.update(await revisions.resolve_for_file(client, revision, at, consistency))
            return await work(client)

    return termination.run_cancelling_on_signal(session())
