"""Builds the desired state of ``raftfs serve`` from environment variables and an optional apply file."""

import os
from pathlib import Path
from typing import Final

from raftfs.common.net.tokens import TOKEN_NAME, TOKEN_NAME_RULE, read_secret_file
from raftfs.errors import ConfigError
from raftfs.interfaces.s3.protocol.request import is_bucket_name
from raftfs_cli.provisioning.apply_file import ApplyFile, DirectorySpec, KeySpec, load_apply_file

_KEY: Final = "RAFTFS_S3_KEY"
_SECRET: Final = "RAFTFS_S3_SECRET"
_BUCKETS: Final = "RAFTFS_BUCKETS"


def load_desired_state(apply_file: Path | None) -> tuple[ApplyFile, str | None]:
    """Return what the file and the variables describe together, and the ID of the variables' key. Raises
    ConfigError."""
    wanted = ApplyFile() if apply_file is None else load_apply_file(apply_file)
    key = _load_key(is_required=apply_file is None)
    if key is not None:
        if key.id in wanted.credential_names:
            raise ConfigError(f"both {_KEY} and {apply_file} define the key {key.id}: remove one of them")
        wanted.keys.append(key)
    for name in _read_variable(_BUCKETS).replace(",", " ").split():
        if not is_bucket_name(name):
            raise ConfigError(f"{_BUCKETS}: {name!r} is not a bucket name; separate names with commas: uploads,logs")
        if all(other.path != f"/{name}" for other in wanted.directories):
            wanted.directories.append(DirectorySpec(path=f"/{name}"))
    return wanted, None if key is None else key.id


def _load_key(*, is_required: bool) -> KeySpec | None:
    values = {name: _read_variable(name) for name in (_KEY, _SECRET)}
    if not is_required and not any(values.values()):
        return None
    if missing := [name for name, value in values.items() if not value]:
        raise ConfigError(
            f"{' and '.join(missing)} must be set, because there is no default key: choose an access key ID and a "
            "secret of at least 8 characters (MinIO's MINIO_ROOT_USER and MINIO_ROOT_PASSWORD), or use --apply FILE"
        )
    if not TOKEN_NAME.fullmatch(values[_KEY]):
        raise ConfigError(f"{_KEY} {TOKEN_NAME_RULE}")
    file = os.environ.get(f"{_SECRET}_FILE") or None
    key = KeySpec(id=values[_KEY], grants=["admin:/"], secret_file=file, secret_env=None if file else _SECRET)
    key.load_secret(Path())
    return key


def _read_variable(name: str) -> str:
    """Return the value of a variable, or the contents of the file that ``NAME_FILE`` names; empty if neither is set."""
    value, file = os.environ.get(name, ""), os.environ.get(f"{name}_FILE")
    if value and file:
        raise ConfigError(f"both {name} and {name}_FILE are set: remove one of them")
    return read_secret_file(Path(file)) if file else value
