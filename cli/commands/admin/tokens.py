"""``raftfs token``: create, list and revoke access tokens, and show the caller's permissions."""

import os
import sys
from functools import partial
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

from raftfs.common.disk import text_files
from raftfs.common.disk.private_files import fill_durably
from raftfs.common.redaction import redact
from raftfs.common.wording import plural
from raftfs.errors import ConfigError, Forbidden, RaftfsError
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin import personal_keys
from raftfs_cli.commands.admin.credentials import (
    grants_text,
    parse_expiry,
    public_shares_among,
    report_public_shares,
    reserving_secret_file,
)
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.common.net.tokens import digest_of, read_or_create_token, read_secret_file
lazy from raftfs.models import ShareEntry, TokenEntry, Whoami
lazy from raftfs.models.sign_in import Binding

app = typer.Typer(help="Manage access tokens, S3 access keys and permissions.")


@app.command()
def generate(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="Token file, created readable only by you.")],
    json: output.Json = False,
) -> None:
    """Generate a token in FILE, unless the file exists, and print its SHA-256 digest for root_tokens in the node
    configuration."""
    _, digest = _load_or_create_token(file)
    output.result({"file": str(file), "sha256": digest}, digest)


_Grants = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[ROLE:PATH...]",
        help="Permissions on PATH and its contents. ROLE is reader, writer, admin, or a list of actions: "
        "get,list,put,delete for an application, put for uploads only, reader,put,delete for backups that cannot "
        "delete versions. Without any, the token can only read the cluster status, and a personal key has all "
        "permissions of your session.",
    ),
]
_SecretTo = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE", help="Save the secret to this new file, readable only by you, instead of printing it."
    ),
]
_SecretFrom = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="Use the secret in this file (- for standard input): one from `raftfs token generate`, or any with --s3.",
    ),
]
_SecretVariable = Annotated[
    str | None, typer.Option(metavar="VARIABLE", help="With --s3: use the secret in this environment variable.")
]
_Certificate = Annotated[
    bool,
    typer.Option("--certificate", help="Instead of creating a token, authorize client certificates issued for NAME."),
]
_S3 = Annotated[
    bool,
    typer.Option("--s3", help="Create an S3 access key with the ID NAME, and print its secret unless you specify one."),
]
_Personal = Annotated[
    bool,
    typer.Option(
        "--personal",
        help="After `raftfs login`, create a personal key with the label NAME, for WebDAV, mounts and S3 programs. "
        "It stays valid for as long as you sign in regularly.",
    ),
]


@app.command()
@connection.with_client_options
def create(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the client, for the audit log.")],
    grants: _Grants = None,
    secret_to: _SecretTo = None,
    secret_from: _SecretFrom = None,
    secret_env: _SecretVariable = None,
    certificate: _Certificate = False,
    s3: _S3 = False,
    personal: _Personal = False,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="If NAME exists, revoke it and its service accounts in the same step. "
            "Its share links stay if only the secret changes.",
        ),
    ] = False,
    expires: Annotated[
        str | None, typer.Option(metavar="TIME", help="Expire after this time, such as 90s, 15m, 12h or 30d.")
    ] = None,
    rate: Annotated[
        int, typer.Option(metavar="N", min=0, help="Rate limit in requests per second per node; 0 means no limit.")
    ] = 0,
    issuer: Annotated[
        bool,
        typer.Option("--issuer", help="Let the tokens that this one creates outlive it and exceed its rate limit."),
    ] = False,
) -> None:
    """Create an access token or an S3 access key, or authorize a client certificate. The secret is shown only once.
    It expires no later than your own token and shares its rate limit, unless yours is an issuer."""
    secrets = {"--secret-to": secret_to, "--secret-from": secret_from, "--secret-env": secret_env}
    _reject_conflicting_secrets([option for option, value in secrets.items() if value is not None], certificate, s3)
    if certificate and (s3 or replace):
        raise typer.BadParameter("cannot be combined with --s3 or --replace", param_hint="--certificate")
    if personal:
        if secret_from or secret_env or certificate or replace or rate or issuer:
            raise typer.BadParameter(
                "can be combined only with --s3, --expires and --secret-to", param_hint="--personal"
            )
        personal_keys.create(label=name, grants=grants, s3=s3, file=secret_to, expires=expires)
        return
    expires_s = parse_expiry(expires)
    given = read_s3_secret(secret_from, secret_env) if s3 else _read_token(secret_from)

    wanted = _NewCredential(name, grants or [], given, expires_s, rate, certificate, s3, replace, issuer)
    with reserving_secret_file(secret_to):
        secret, has_auth = connection.run_with_client(partial(_register, wanted))
        if secret_to is not None:
            fill_durably(secret_to, f"{secret}\n".encode())
    _print_created(wanted, secret, secret_to, has_auth=has_auth)
    _warn_if_auth_disabled(has_auth)


def _reject_conflicting_secrets(options: list[str], certificate: bool, s3: bool) -> None:
    """``options``: those on the command line that say where the secret comes from or goes to."""
    if "--secret-env" in options and not s3:
        raise typer.BadParameter("requires --s3", param_hint="--secret-env")
    if options and certificate:
        raise typer.BadParameter("cannot be combined with --certificate, which creates no token", param_hint=options[0])
    if len(options) > 1:
        raise typer.BadParameter(f"cannot be combined with {options[0]}", param_hint=options[1])


def _read_token(file: Path | None) -> str | None:
    text = read_s3_secret(file, None)
    if text is None:
        return None
    if digest_of(text.strip()) is None:
        raise ConfigError(f"{file} does not contain a raftfs token: create one with `raftfs token generate FILE`")
    return redact(text.strip())


class _NewCredential(NamedTuple):
    name: str
    grants: list[str]
    secret: str | None  # None: generate it
    expires_s: float | None
    rate: int
    is_certificate: bool
    is_s3: bool
    replace: bool
    is_issuer: bool


async def _register(wanted: _NewCredential, client: AsyncClient) -> tuple[str | None, bool]:
    """Return the credential's secret, if it has one, and whether the cluster has access control."""
    has_auth = await _has_access_control(client)  # first, because the caller may replace its own token
    accounts = []
    if wanted.replace:
        accounts = [one.name for one in await client.admin.tokens.list() if one.parent == wanted.name]
    secret = None
    if wanted.is_certificate:
        await client.admin.tokens.allow_certificate(
            wanted.name, wanted.grants, expires_s=wanted.expires_s, requests_per_s=wanted.rate, issuer=wanted.is_issuer
        )
    else:
        secret = redact(
            await client.admin.tokens.create(
                wanted.name,
                wanted.grants,
                token=wanted.secret,
                expires_s=wanted.expires_s,
                requests_per_s=wanted.rate,
                s3=wanted.is_s3,
                replace=wanted.replace,
                issuer=wanted.is_issuer,
            )
        )
    if accounts:
        output.say(f"raftfs: replacing {wanted.name} revokes its service accounts: {', '.join(accounts)}")
    if has_auth and not output.is_json_mode():
        await _report_inherited_limits(client, wanted.name, wanted.expires_s, wanted.rate)
    return secret, has_auth


def _print_created(wanted: _NewCredential, secret: str | None, file: Path | None, *, has_auth: bool) -> None:
    kind = "S3 key" if wanted.is_s3 else "token"
    where = {}
    if secret is None:
        shown = f"authorized client certificates for {wanted.name}"
    elif file is not None:
        where["file"] = str(file)
        shown = f"created {kind} {wanted.name} (saved in {file})"
    elif wanted.secret is not None:
        shown = f"created {kind} {wanted.name}"
    else:
        where["secret" if wanted.is_s3 else "token"] = secret
        shown = secret
    output.result({"name": wanted.name, "grants": wanted.grants, **where, "access_control": has_auth}, shown)


async def _report_inherited_limits(client: AsyncClient, name: str, expires_s: float | None, rate: int) -> None:
    try:
        found = [one for one in await client.admin.tokens.list() if one.name == name]
    except RaftfsError as error:  # the new secret must be printed in any case
        output.say(f"raftfs: cannot check whether {name} inherits an expiry or a rate limit: {error.detail}")
        return
    for token in found:
        if token.expires_ms is not None and _is_shorter(token.expires_ms - token.created_ms, expires_s):
            output.say(
                f"raftfs: {name} cannot outlive its creator, so it expires {output.local_time(token.expires_ms)}"
            )
        if token.requests_per_s != rate:
            output.say(f"raftfs: {name} shares its creator's limit of {token.requests_per_s} requests per second")


def _is_shorter(lifetime_ms: int, requested_s: float | None) -> bool:
    return requested_s is None or lifetime_ms < round(requested_s * 1000)


@app.command("list")
@connection.with_client_options
def list_tokens(
    people: Annotated[
        bool, typer.Option("--people", help="Instead, list the sessions and personal keys of single sign-on.")
    ] = False,
    person: Annotated[str | None, typer.Option(metavar="PROVIDER:SUB", help="Like --people, for one person.")] = None,
    descendants_of: Annotated[
        str | None,
        typer.Option(
            metavar="CREATOR", help="List only what this token or person:PROVIDER:SUB created, also through others."
        ),
    ] = None,
    personal: Annotated[bool, typer.Option("--personal", help="Instead, list your own personal keys.")] = False,
) -> None:
    """List the tokens and certificates that you have permission to revoke."""
    if personal:
        if people or person is not None or descendants_of is not None:
            raise typer.BadParameter("cannot be combined with other filters", param_hint="--personal")
        personal_keys.list_keys()
        return
    people = people or person is not None

    async def work(client: AsyncClient) -> tuple[list[TokenEntry], bool]:
        return await (
            client.admin.tokens.list_person(person) if people else client.admin.tokens.list()
        ), await _has_access_control(client)

    found, has_auth = connection.run_with_client(work)
    if descendants_of is not None:
        found = [one for one in found if descendants_of in one.ancestors]
    rows = [
        (
            one.name,
            _type_text(one),
            grants_text(one),
            output.utc_date(one.created_ms),
            output.utc_date(one.expires_ms),
            one.requests_per_s or "unlimited",
            output.format_local_time_or_dash(one.last_used_ms or 0),
            person_text(one) if people else creator_text(one),
        )
        for one in found
    ]
    headings = (
        "NAME",
        "TYPE",
        "PERMISSIONS",
        "CREATED",
        "EXPIRES",
        "REQUESTS/S",
        "LAST USED",
        "PERSON" if people else "CREATOR",
    )
    output.result(found, *output.align_columns([headings, *rows], right=[5]))
    _warn_if_auth_disabled(has_auth)


@app.command()
@connection.with_client_options
def revoke(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="[NAME...]", help="Names as in `raftfs token list`.")
    ] = None,
    person: Annotated[
        str | None,
        typer.Option(metavar="PROVIDER:SUB", help="Instead, revoke all sessions, keys and links of this person."),
    ] = None,
    tokens: Annotated[
        bool, typer.Option("--tokens", help="With --person: also revoke the ordinary tokens that the person created.")
    ] = False,
    shares: Annotated[
        bool, typer.Option("--shares", help="Also revoke the public shares and bucket policies that it created.")
    ] = False,
    descendants: Annotated[
        bool,
        typer.Option(
            "--descendants",
            help="Also revoke the tokens, keys, shares and bindings that it created, directly or through others.",
        ),
    ] = False,
    personal: Annotated[bool, typer.Option("--personal", help="NAME is one of your own personal keys.")] = False,
) -> None:
    """Revoke tokens and certificates with their share links, effective from the next request. Use --descendants if a
    token was stolen; it also works after the token has been revoked. Files with the ACL public-read stay public: find
    them with `raftfs find --public`, and make them private with `raftfs share revoke-acls`."""
    if personal:
        if not names or len(names) > 1 or person is not None or tokens or shares or descendants:
            raise typer.BadParameter("takes one NAME and no other option", param_hint="--personal")
        personal_keys.revoke(name=names[0])
        return
    if person is not None:
        if names:
            raise typer.BadParameter("cannot be combined with NAME", param_hint="--person")
        _revoke_person(person, shares, tokens, descendants)
        return
    if not names or tokens:
        raise typer.BadParameter("--tokens requires --person" if tokens else "specify the NAME of a token, or --person")
    if descendants:
        _revoke_with_descendants(names)
    else:
        _revoke_tokens(names, shares)


def _revoke_with_descendants(names: list[str]) -> None:
    async def work(name: str, client: AsyncClient) -> dict[str, list[str]]:
        found = await _list_descendants(name, client)
        await client.admin.tokens.revoke(name, descendants=True)
        return found

    revoked = {name: connection.run_with_client(partial(work, name)) for name in names}
    lines = []
    for name, found in revoked.items():
        lines.append(f"{name}: revoked, with its descendants")
        lines += [f"  {kind}: {' '.join(listed)}" for kind, listed in found.items() if listed]
    output.result({"revoked": names, "descendants": revoked}, *lines)


async def _list_descendants(name: str, client: AsyncClient) -> dict[str, list[str]]:
    is_admin = any((one.role, one.prefix) == ("admin", "/") for one in (await client.auth.whoami()).grants)
    bindings = await client.admin.bindings.list() if is_admin else []
    return {
        "tokens": [one.name for one in await client.admin.tokens.list() if name in one.ancestors and one.name != name],
        "shares": [one.name for one in await client.shares.list() if name in one.ancestors],
        "bindings": [one.name for one in bindings if name in one.ancestors],
    }


def _revoke_tokens(names: list[str], with_public: bool) -> None:
    async def work(name: str, client: AsyncClient) -> list[ShareEntry]:
        found = await client.shares.list(token=name)
        await client.admin.tokens.revoke(name, shares=with_public)
        return found

    # Checked first, because the caller may revoke its own token.
    has_auth = connection.run_with_client(_has_access_control)
    tokens = [] if output.is_json_mode() else connection.run_with_client(_list_tokens_if_permitted)
    revoked: dict[str, list[ShareEntry]] = {}
    kept: dict[str, list[ShareEntry]] = {}
    for name in names:
        found = connection.run_with_client(partial(work, name))
        revoked[name] = [one for one in found if with_public or one.type == "link"]
        kept[name] = [] if with_public else public_shares_among(found)
    fields = {
        "revoked": names,
        "revoked_shares": [one.name for found in revoked.values() for one in found],
        "kept_shares": [one.name for found in kept.values() for one in found],
    }
    suffixes = {name: f", with {plural(len(found), 'share')}" if found else "" for name, found in revoked.items()}
    output.result(fields, *(f"{name}: revoked{suffix}" for name, suffix in suffixes.items()))
    for name, found in kept.items():
        report_public_shares(name, found)
        left = [one for one in tokens if name in one.ancestors and not revoked.keys() & {one.name, one.parent}]
        if left:
            output.say(
                f"raftfs: {plural(len(left), 'token')} created by {name} can still be used. "
                f"If it was stolen, run: raftfs token revoke --descendants {name}"
            )
    _warn_if_auth_disabled(has_auth)


def _revoke_person(person: str, shares: bool, tokens: bool, descendants: bool) -> None:
    async def work(client: AsyncClient) -> list[ShareEntry]:
        found = [] if shares or descendants else public_shares_among(await client.shares.list())
        await client.admin.tokens.revoke_person(person, shares=shares, tokens=tokens, descendants=descendants)
        return [one for one in found if f"person:{person}" in one.ancestors or one.maker == person]

    kept = connection.run_with_client(work)
    extras = {"shares": shares, "tokens": tokens, "descendants": descendants}
    revoked = ["sessions", "personal keys", "links", *(name for name, is_set in extras.items() if is_set)]
    fields = {"person": person, "revoked": revoked, "kept_shares": [one.name for one in kept]}
    output.result(fields, f"{person}: revoked {', '.join(revoked)}")
    report_public_shares(person, kept)


async def _list_tokens_if_permitted(client: AsyncClient) -> list[TokenEntry]:
    try:
        return await client.admin.tokens.list()
    except Forbidden:
        return []


@app.command()
@connection.with_client_options
def whoami() -> None:
    """Show your authenticated name and your permissions."""
    found = connection.run_with_client(lambda client: client.auth.whoami())
    name = person_text(found) or found.name or "anonymous (access control is disabled)"
    lines = [f"{name}: {grants_text(found)}"]
    if found.kind is not None:
        lines.append(f"{found.kind.replace('_', ' ')} {found.name}, expires {output.local_time(found.expires_ms)}")
    output.result(found, *lines)


async def _has_access_control(client: AsyncClient) -> bool:
    return (await client.auth.whoami()).name is not None


def _warn_if_auth_disabled(has_auth: bool) -> None:
    if not has_auth and not output.is_json_mode():
        output.say(
            "raftfs: this cluster runs without access control: every client has full access, and tokens, keys "
            "and certificates are not enforced until you add an [auth] section to the configuration of every node"
        )


def _load_or_create_token(file: Path) -> tuple[str, str]:
    """Return the token in ``file`` and its SHA-256 in hex. If the file is missing, create it with a new token."""
    token = read_or_create_token(file)
    digest = digest_of(token)
    if digest is None:
        raise ConfigError(
            f"{file} does not contain a raftfs token: specify a file that does not exist yet to generate one"
        )
    return token, digest.hex()


def read_s3_secret(file: Path | None, variable: str | None) -> str | None:
    """Return the secret that the user chose, if any. Arguments are visible to other users, so none holds a secret."""
    if variable is not None:
        if variable not in os.environ:
            raise ConfigError("the variable of --secret-env is not set: specify its name, without $, and export it")
        return redact(os.environ[variable])
    if file == Path("-"):
        text_files.set_detected_encoding(sys.stdin)
        return redact(sys.stdin.readline().strip())
    return redact(None if file is None else read_secret_file(file))


def person_text(principal: TokenEntry | Whoami) -> str:
    """Return the owner of a session or personal key. The display name alone could pose as someone else."""
    return f"{principal.display_name} ({principal.person})" if principal.display_name else principal.person or ""


def creator_text(credential: TokenEntry | Binding) -> str:
    creator = "root token" if credential.creator == "root:root" else credential.creator or "unknown"
    return creator if credential.imported_by is None else f"{creator} (imported by {credential.imported_by})"


def _type_text(token: TokenEntry) -> str:
    status = " (disabled)" if token.disabled else ""
    if token.parent is not None:
        return f"key of {token.parent}{status}"
    if token.policies is not None:
        return f"user{status}"
    text = (token.kind or token.type).replace("_", " ")
    return f"{text} (issuer)" if token.issuer else text
