"""``raftfs connection``: save the addresses and credentials of clusters under names."""

import os
from typing import Annotated, Any, Final

import typer

from raftfs.client import connections, environment, stored_sessions
from raftfs.client.connections import CREDENTIAL_FIELDS, Connection, SavedConnections
from raftfs.common.net.tokens import absolute_token_reference
from raftfs.errors import AlreadyExists, ConfigError, NotFound, RaftfsError, Unauthorized
from raftfs_cli import selection
from raftfs_cli.provisioning import connection_file
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.options import resolve_endpoints
lazy from raftfs_cli.arguments.connection import transport_kwargs
lazy from raftfs_cli.process import termination

app = typer.Typer(
    help="""Save a cluster's address and credentials under a name.

    Use a connection as NAME:/PATH, with -c NAME, or as the default. A command uses the first of these: NAME: in a path,
    -c or --endpoint, RAFTFS_CONNECTION, RAFTFS_ENDPOINTS, `raftfs connection use`, http://127.0.0.1:7400.

    A connection ignores RAFTFS_TOKEN, RAFTFS_JWT, RAFTFS_CA, RAFTFS_CERT and RAFTFS_KEY, which may belong to another
    cluster. Connections are saved in raftfs/connections.toml in your configuration directory (~/.config), or in
    RAFTFS_CONFIG_DIR if that is set.
    """
)

_URLS_HELP: Final = "URL of a frontend or of any node. Separate several with commas."

_Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the connection.")]
_Ca = Annotated[str | None, typer.Option("--ca", metavar="FILE", help="CA certificate (PEM) of the servers.")]
_Cert = Annotated[str | None, typer.Option("--cert", metavar="FILE", help="Client certificate (PEM).")]
_Key = Annotated[str | None, typer.Option("--key", metavar="FILE", help="Private key (PEM), if not in --cert.")]
_Token = Annotated[
    str | None,
    typer.Option("--token", metavar="TOKEN", help="Access token, or @FILE to read it from that file on each use."),
]
_Jwt = Annotated[str | None, typer.Option("--jwt", metavar="@FILE", help="A workload's JWT, instead of a token.")]
_NoCheck = Annotated[bool, typer.Option("--no-check", help="Save the connection without testing it.")]


@app.command()
def create(
    name: _Name,
    urls: Annotated[str, typer.Argument(metavar="URL", help=_URLS_HELP)],
    token: _Token = None,
    jwt: _Jwt = None,
    ca: _Ca = None,
    cert: _Cert = None,
    key: _Key = None,
    no_check: _NoCheck = False,
    json: output.Json = False,
) -> None:
    """Test a connection, and save it.

    Without a token or certificate, sign in afterwards with `raftfs -c NAME login`.
    """
    if not connections.is_valid_name(name):
        raise typer.BadParameter(
            "use two or more letters, digits, - and _, starting with a letter; raftfs, http, https and s3 are reserved",
            param_hint="NAME",
        )
    new = Connection(name, _parse_urls(urls), **_parse_credentials(token=token, jwt=jwt, ca=ca, cert=cert, key=key))
    _require_unused(connections.load(), name)
    _validate(new, should_connect=not no_check)
    with connection_file.editing() as saved:
        _require_unused(saved, name)
        saved.by_name[name] = new
    output.result(_describe(new, saved), f"created connection {name}; try `raftfs ls {name}:/`")


@app.command("list")
def list_(json: output.Json = False) -> None:
    """List the connections. A * marks the default."""
    saved = connections.load()
    found = sorted(saved.by_name.values())
    rows = [(f"{one.name} *" if one.name == saved.default else one.name, ",".join(one.endpoints)) for one in found]
    lines = ["no connections; save one with `raftfs connection create NAME URL`"]
    if rows:
        lines = output.format_table(("NAME", "ENDPOINTS"), rows)
    output.result({"connections": [_describe(one, saved) for one in found]}, *lines)


@app.command()
def show(
    name: Annotated[str | None, typer.Argument(metavar="[NAME]", help="Default: the one that commands use.")] = None,
    json: output.Json = False,
) -> None:
    """Show a connection, without its secrets."""
    if name is None:
        name = selection.current_connection()
    if name is None:
        urls = ",".join(selection.endpoints()) or os.environ.get(environment.ENDPOINTS_VARIABLE)
        raise NotFound(f"no connection is selected: commands use {urls or environment.ENDPOINT_DEFAULT}")
    saved = connections.load()
    fields = _describe(_find(saved, name), saved)
    shown = fields | {"endpoints": ",".join(fields["endpoints"]), "default": "yes" if fields["default"] else "no"}
    rows = [(field.replace("_", " "), value) for field, value in shown.items() if value is not None]
    output.result(fields, *output.align_columns(rows))


@app.command("set")
def set_(
    name: _Name,
    urls: Annotated[str | None, typer.Argument(metavar="[URL]", help=_URLS_HELP)] = None,
    token: _Token = None,
    jwt: _Jwt = None,
    ca: _Ca = None,
    cert: _Cert = None,
    key: _Key = None,
    unset: Annotated[
        list[str] | None, typer.Option(metavar="FIELD", help="Remove token, jwt, ca, cert or key. Repeatable.")
    ] = None,
    no_check: _NoCheck = False,
    json: output.Json = False,
) -> None:
    """Change a connection, and test it.

    If all URLs are new, they may belong to another cluster, so repeat or remove the token and the certificate.
    """
    if unknown := sorted(set(unset or ()) - set(CREDENTIAL_FIELDS)):
        raise typer.BadParameter(f"{unknown[0]} is not one of {', '.join(CREDENTIAL_FIELDS)}", param_hint="--unset")
    changes: dict[str, Any] = dict.fromkeys(unset or ())
    if "cert" in changes or cert is not None:
        changes["key"] = None
    if token is not None or jwt is not None:
        changes |= {"token": None, "jwt": None}
    changes |= _parse_credentials(token=token, jwt=jwt, ca=ca, cert=cert, key=key)
    old = _find(connections.load(), name)
    if urls is not None:
        changes["endpoints"] = _parse_urls(urls)
        _reject_inherited_credentials(old, changes)
    if not changes:
        raise typer.BadParameter("specify a URL or an option to change")
    new = old._replace(saved_by=None, **changes)
    _validate(new, should_connect=not no_check)
    with connection_file.editing() as saved:
        saved.by_name[name] = new
    output.result(_describe(new, saved), f"changed connection {name}")


@app.command()
def use(
    name: Annotated[str | None, typer.Argument(metavar="[NAME]", help="Name of the connection.")] = None,
    none: Annotated[bool, typer.Option("--none", help="Have no default connection.")] = False,
    json: output.Json = False,
) -> None:
    """Make a connection the default of your commands and Python programs."""
    if none == (name is not None):
        raise typer.BadParameter("specify either NAME or --none")
    with connection_file.editing() as saved:
        saved.default = None if name is None else _find(saved, name).name
    output.result({"default": name}, "there is no default connection" if none else f"the default connection is {name}")
    for variable in (environment.CONNECTION_VARIABLE, environment.ENDPOINTS_VARIABLE):
        if name is not None and os.environ.get(variable) and not output.is_json_mode():
            output.say(f"raftfs: {variable} is set, and takes precedence: unset it to use the default")


@app.command()
def delete(name: _Name, json: output.Json = False) -> None:
    """Delete a connection and its stored session from this machine.

    Nothing changes in the cluster. To revoke the session too, first run `raftfs -c NAME logout`.
    """
    lines = [f"deleted connection {name}"]
    with connection_file.editing() as saved:
        del saved.by_name[_find(saved, name).name]
        if saved.default == name:
            saved.default = None
            lines.append("there is no default connection now")
    for session in stored_sessions.load_all():
        if session.connection == name:
            stored_sessions.delete(session)
    output.result({"deleted": name}, *lines)


def _find(saved: SavedConnections, name: str) -> Connection:
    try:
        return saved.require(name)
    except ConfigError as error:
        raise NotFound(error.detail) from None


def _require_unused(saved: SavedConnections, name: str) -> None:
    """A connection that was saved automatically may be replaced."""
    if name in saved.by_name and saved.by_name[name].saved_by is None:
        raise AlreadyExists(f"the connection {name} already exists: change it with `raftfs connection set`")


def _parse_urls(urls: str) -> tuple[str, ...]:
    return resolve_endpoints(urls)


def _parse_credentials(**given: str | None) -> dict[str, str]:
    """Return the options that were given, with absolute paths."""
    if misplaced := selection.credential_options():  # they belong to the current cluster, as in `raftfs shell`
        raise typer.BadParameter(f"{misplaced[0]} must come after the name of the connection")
    if given["token"] is not None and given["jwt"] is not None:
        raise typer.BadParameter("--token cannot be combined with --jwt")
    found = {}
    for field, value in given.items():
        if value is None:
            continue
        if not value:
            raise typer.BadParameter("must not be empty; check for an unset shell variable", param_hint=f"--{field}")
        found[field] = absolute_token_reference(value) if field in ("token", "jwt") else os.path.abspath(value)
    return found


def _reject_inherited_credentials(old: Connection, changes: dict[str, Any]) -> None:
    if set(changes["endpoints"]) & set(old.endpoints):
        return
    for field in ("token", "jwt", "cert"):
        if getattr(old, field) is not None and field not in changes:
            raise typer.BadParameter(
                f"the new URL may belong to another cluster: pass --{field} again, or --unset {field}"
            )


def _validate(new: Connection, *, should_connect: bool) -> None:
    """Raise an error if the credentials are malformed or, with ``should_connect``, if the connection does not work."""
    client = AsyncClient(connection=new, **transport_kwargs())

    async def identify() -> None:
        async with client:
            await client.auth.whoami()

    if not should_connect:
        return
    try:
        termination.run_cancelling_on_signal(identify())
    except RaftfsError as error:
        if isinstance(error, Unauthorized) and new.token is None and new.jwt is None:
            output.say(f"raftfs: this cluster requires a token or a sign-in: run `raftfs -c {new.name} login`")
            return
        error.detail += "; nothing was saved (--no-check skips this test)"
        raise


def _describe(connection: Connection, saved: SavedConnections) -> dict[str, Any]:
    fields = connection._asdict()
    fields["default"] = connection.name == saved.default
    for secret in ("token", "jwt"):
        if fields[secret] is not None and not fields[secret].startswith("@"):
            fields[secret] = "(hidden)"
    return fields
