"""``raftfs binding``: map the claims of identity providers to permissions."""

import json
import re
from typing import Annotated

import typer

from raftfs.errors import AlreadyExists
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.credentials import grants_text
from raftfs_cli.commands.admin.tokens import creator_text
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.models.sign_in import Binding, RejectedSignIn

app = typer.Typer(help="Grant permissions to the groups, people and workloads of identity providers.")


@app.command()
@connection.with_client_options
def create(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the binding.")],
    match: Annotated[
        str,
        typer.Argument(
            metavar="PROVIDER:CLAIM=VALUE",
            help="Whom it applies to, such as company:groups=staff. The claim must equal VALUE, or be a list that "
            "contains it. CLAIM^=PREFIX matches the start of a value.",
        ),
    ],
    grants: Annotated[
        list[str],
        typer.Argument(metavar="ROLE:PATH...", help="Permissions: the role reader, writer or admin on PATH."),
    ],
    others: Annotated[
        list[str] | None,
        typer.Option(
            "--and",
            metavar="CLAIM=VALUE",
            help="Another condition that must hold, such as event_name=push or ref^=refs/tags/v. Can be repeated.",
        ),
    ] = None,
    trust_claims: Annotated[
        bool,
        typer.Option(
            "--trust-claims",
            help="Allow a name or address such as upn, because people cannot change it at this provider.",
        ),
    ] = False,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="If NAME exists, change it. This revokes the sessions and personal keys that depend on it.",
        ),
    ] = False,
) -> None:
    """Create a binding. It applies from each person's next sign-in."""
    parts = re.fullmatch(r"([^:=]+):([^=]+=.+)", match)
    if parts is None:
        raise typer.BadParameter(f"{match!r} is not PROVIDER:CLAIM=VALUE, such as company:groups=staff")
    provider, first = parts.groups()
    conditions = [first, *(others or ())]

    async def work(client: AsyncClient) -> Binding:
        if not replace and any(one.name == name for one in await client.admin.bindings.list()):
            raise AlreadyExists(f"the binding {name} exists: use --replace to change it", outcome="not_applied")
        known = [one.name for one in await client.auth.providers()]
        created = await client.admin.bindings.create(
            name, provider, grants=grants, conditions=conditions, trust_claims=trust_claims
        )
        if provider not in known and not output.is_json_mode():  # the nodes may be configured later
            output.say(f"raftfs: no identity provider is named {provider}; configured: {', '.join(known) or 'none'}")
        return created

    found = connection.run_with_client(work)
    output.result(found, f"{name}: {_match_text(found)} gets {grants_text(found)}")
    _print_warnings(found)


@app.command("list")
@connection.with_client_options
def list_bindings() -> None:
    """List the bindings."""
    found = connection.run_with_client(lambda client: client.admin.bindings.list())
    rows = [(one.name, _match_text(one), grants_text(one), creator_text(one)) for one in found]
    output.result(found, *output.align_columns([("NAME", "MATCH", "PERMISSIONS", "CREATOR"), *rows]))
    for binding in found:
        _print_warnings(binding)


@app.command()
@connection.with_client_options
def delete(name: Annotated[str, typer.Argument(metavar="NAME", help="Name as in `raftfs binding list`.")]) -> None:
    """Delete a binding, and revoke the sessions and personal keys that depend on it."""
    connection.run_with_client(lambda client: client.admin.bindings.delete(name))
    output.result({"deleted": name}, f"{name}: deleted")


@app.command()
@connection.with_client_options
def rejections(
    person: Annotated[
        str | None, typer.Argument(metavar="PERSON", help="Show only this PROVIDER:SUB or display name.")
    ] = None,
) -> None:
    """Show the latest rejected sign-ins, with their reasons and the claims that bindings can use.

    Each node remembers its latest rejections until it restarts. Claims are shown only if the provider has signed them.
    """
    found = connection.run_with_client(lambda client: client.admin.bindings.rejections())
    if person is not None:
        found.rejections = [one for one in found.rejections if person in (one.person, one.display_name)]
    lines = [line for one in found.rejections for line in _rejection_lines(one)]
    output.result(found, *(lines or ["no rejected sign-ins"]))
    if found.unreachable and not output.is_json_mode():
        output.say(f"raftfs: warning: no response from {', '.join(found.unreachable)}, so some may be missing")


def _rejection_lines(rejection: RejectedSignIn) -> list[str]:
    origin = f"{output.local_time(rejection.time_ms)}  {rejection.node}  {rejection.provider or '-'}"
    lines = [f"{origin}  {rejection.reason}"]
    for name, values in rejection.claims.items():
        lines.append(f"  {name} = {', '.join(json.dumps(value, ensure_ascii=False) for value in values)}")
    if rejection.truncated:
        lines.append("  (some values were too long to keep)")
    return lines


def _match_text(binding: Binding) -> str:
    return f"{binding.provider}:{' and '.join(map(str, binding.conditions))}"


def _print_warnings(binding: Binding) -> None:
    if not output.is_json_mode():
        for warning in binding.warnings:
            output.say(f"raftfs: warning: binding {binding.name}: {warning}")
