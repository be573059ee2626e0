"""``raftfs share``: share links for people without a token, and publicly readable paths."""

import math
import sys
from typing import Annotated
from urllib.parse import urlsplit

import typer

from raftfs import limits
from raftfs.common.amounts import DAY_S, accept_minutes, parse_duration
from raftfs.common.disk import text_files
from raftfs.common.net.addresses import names_this_machine
from raftfs.common.redaction import redact
from raftfs.errors import ConfigError
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
from raftfs_cli.terminal.public_access import advise_ending, name_sources
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import ShareEntry

app = typer.Typer(help="Manage share links and public paths, which give read access without a token.")

_Expires = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Expire after this time, such as 12h or 30d (at most 365d). Default: 7d.",
    ),
]
_Password = Annotated[
    bool, typer.Option("--password", help="Protect the link with a password, read from the terminal or standard input.")
]
_Public = Annotated[
    bool,
    typer.Option(
        "--public", help="Instead of a secret link, allow anonymous read access to PATH and its contents until revoked."
    ),
]
_NoListing = Annotated[
    bool, typer.Option("--no-listing", help="With --public, allow reading single files only, and reveal no names.")
]


@app.command()
@connection.with_client_options
def create(
    path: Annotated[str, store_paths.path_argument(help="A file or directory.")],
    expires: _Expires = None,
    password: _Password = False,
    public: _Public = False,
    no_listing: _NoListing = False,
) -> None:
    """Create a share link, which gives people without an access token read access to a file or directory. The link is
    shown only once."""
    if no_listing and not public:
        raise typer.BadParameter("requires --public", param_hint="--no-listing")
    if public and password:
        raise typer.BadParameter("a public share cannot have a password", param_hint="--password")
    expires_s = _parse_expiry(expires)
    secret = redact(_read_password() if password else None)

    async def work(client: AsyncClient) -> tuple[str, ShareEntry]:
        return await client.shares._create_share(path, expires_s, secret, public, not no_listing)

    link, entry = connection.run_with_client(work)
    output.result({"link": link, "path": path, "expires_ms": entry.expires_ms}, link)
    _warn_about_limitations(link, entry, expires_s or (math.inf if public else limits.SHARE_S_DEFAULT))


@app.command("list")
@connection.with_client_options
def list_shares() -> None:
    """List the shares that you have permission to delete."""
    _print_shares(connection.run_with_client(lambda client: client.shares.list()))


@app.command()
@connection.with_client_options
def delete(
    share: Annotated[
        str, typer.Argument(help="The share's link, name or path. A path also loses the ACL public-read.")
    ],
) -> None:
    """Revoke a share link or a public path. The files stay."""
    if not share.startswith(("http://", "https://")):  # a link; a share's name has no colon
        share = store_paths.to_store_path(share)
    connection.run_with_client(lambda client: client.shares.delete(share))
    output.result({"revoked": share}, f"{share}: revoked")
    if share.startswith("/"):
        _warn_if_still_public(share)


@app.command()
@connection.with_client_options
def revoke_acls(path: Annotated[str, store_paths.path_argument(help="A file or directory.")]) -> None:
    """Remove the ACL public-read from every file and directory key at or below PATH."""
    count = connection.run_with_client(lambda client: client.shares._remove_acls(path))
    output.result({"path": path, "revoked_acls": count}, f"{path}: ACLs revoked: {count:,}")
    _warn_if_still_public(path)


def _warn_if_still_public(path: str) -> None:
    """Name the shares, policies and ACLs above or below the path that the command does not touch."""
    access = connection.run_with_client(lambda client: client.shares._explain_if_permitted(path, search_s=0))
    if access is not None and access.in_effect:
        verb = "remains" if len(access.in_effect) == 1 else "remain"
        output.say(f"raftfs: {name_sources(access.in_effect)} {verb}; {advise_ending(access.in_effect, access.path)}")


def _warn_about_limitations(link: str, entry: ShareEntry, requested_s: float) -> None:
    is_shortened = entry.expires_ms is not None and (entry.expires_ms - entry.created_ms + 1) / 1000 < requested_s
    if is_shortened and not output.is_json_mode():
        output.say(f"raftfs: this share expires with your token, at {output.local_time(entry.expires_ms)}")
    if names_this_machine(urlsplit(link).hostname or "") and not output.is_json_mode():
        output.say(
            "raftfs: this link works only on this host; to share it, use an --endpoint that other hosts can reach"
        )


def _print_shares(shares: list[ShareEntry]) -> None:
    rows = [
        (
            one.name,
            _describe_access(one),
            one.maker or "",
            output.utc_date(one.created_ms),
            output.utc_date(one.expires_ms),
            one.path,
        )
        for one in shares
    ]
    table = output.format_table(("NAME", "ACCESS", "CREATOR", "CREATED", "EXPIRES", "PATH"), rows)
    output.result({"shares": shares}, *table)


def _describe_access(entry: ShareEntry) -> str:
    if entry.type == "link":
        return "password" if entry.password else "link"
    return "bucket policy" if entry.policy else "public" if entry.listing else "public, no listing"


def _parse_expiry(text: str | None) -> float | None:
    if text is None:
        return None
    with parsing_option("--expires"):
        found = parse_duration(text, on_bare_m=accept_minutes)  # an early expiry ends access, and loses nothing
    if not found or found > limits.SHARE_S_MAX:
        days = limits.SHARE_S_MAX // DAY_S
        raise typer.BadParameter(
            f"{text!r} is not a duration of at most {days}d, such as 12h or 30d", param_hint="--expires"
        )
    return found


def _read_password() -> str:
    if sys.stdin.isatty():
        return str(typer.prompt("Password", hide_input=True, confirmation_prompt=True, err=True))
    text_files.set_detected_encoding(sys.stdin)
    line = sys.stdin.readline().strip()
    if not line:
        raise ConfigError("--password expects the password on standard input, but the input is empty")
    return line
