"""The personal keys of the person who is signed in: ``token ... --personal``."""

from pathlib import Path

from raftfs.common.disk.private_files import fill_durably
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.credentials import grants_text, parse_expiry, reserving_secret_file
from raftfs_cli.terminal import output


def create(label: str, grants: list[str] | None, *, s3: bool, file: Path | None, expires: str | None) -> None:
    """Create a key, and print it or save it in ``file``. It stays valid for as long as its owner signs in regularly."""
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


def list_keys() -> None:
    found = connection.run_with_client(lambda client: client.auth.list_keys())
    rows = [
        (one.name, one.label, "S3 key" if one.s3 else "token", grants_text(one), output.local_time(one.expires_ms))
        for one in found
    ]
    output.result(found, *output.align_columns([("NAME", "LABEL", "TYPE", "PERMISSIONS", "EXPIRES"), *rows]))


def revoke(name: str) -> None:
    connection.run_with_client(lambda client: client.auth.revoke_key(name))
    output.result({"revoked": [name]}, f"{name}: revoked")
