"""The personal keys of the person who is signed in: ``token ... --personal``, and its alias ``key``."""

from pathlib import Path
from typing import Annotated

import typer

from raftfs.common.disk.private_files import fill_durably
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.credentials import grants_text, parse_expiry, reserving_secret_file
from raftfs_cli.terminal import output

app = typer.Typer(help="Manage your personal keys for WebDAV, mounts and S3 programs.")


@app.command()
@connection.with_client_options
def create(
    label: Annotated[str, typer.Argument(metavar="LABEL", help="What the key is for, such as laptop. No spaces.")],
    grants: Annotated[
        list[str] | None,
        typer.Argument(metavar="[ROLE:PATH...]", help="Permissions. Default: all those of your session."),
    ] = None,
    s3: Annotated[bool, typer.Option("--s3", help="Create an S3 access key instead of a token.")] = False,
    file: Annotated[
        Path | None,
        typer.Option(
            "--secret-to",
            "--file",
            metavar="FILE",
            help="Save the key to this new file, readable only by you, instead of printing it.",
        ),
    ] = None,
    expires: Annotated[
        str | None, typer.Option(metavar="TIME", help="Expire after this time at the latest, such as 12h or 30d.")
    ] = None,
) -> None:
    """Create a personal key, after `raftfs login`. It is shown only once, and stays valid for as long as you sign in
    regularly."""
    expires_s = parse_expiry(expires)
    with reserving_secret_file(file):
        key = connection.run_with_client(
            lambda client: client.auth.create_key(label, grants or [], expires_s=expires_s, s3=s3)
        )
        lines = [f"AWS_ACCESS_KEY_ID={key.name}", f"AWS_SECRET_ACCESS_KEY={key.secret}"] if s3 else [key.secret]
        if file is None:
            output.result(key, *lines)
            return
        fill_durably(file, "".join(f"{line}\n" for line in lines).encode())
    fields = key.model_dump(exclude={"secret"}) | {"file": str(file)}
    output.result(fields, f"created personal key {key.name} (saved in {file})")


@app.command("list")
@connection.with_client_options
def list_keys() -> None:
    """List your personal keys."""
    found = connection.run_with_client(lambda client: client.auth.list_keys())
    rows = [
        (one.name, one.label, "S3 key" if one.s3 else "token", grants_text(one), output.local_time(one.expires_ms))
        for one in found
    ]
    output.result(found, *output.align_columns([("NAME", "LABEL", "TYPE", "PERMISSIONS", "EXPIRES"), *rows]))


@app.command()
@connection.with_client_options
def revoke(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name as in `raftfs token list --personal`.")],
) -> None:
    """Revoke one of your personal keys."""
    connection.run_with_client(lambda client: client.auth.revoke_key(name))
    output.result({"revoked": [name]}, f"{name}: revoked")
