"""Bearer tokens, and other names that must be unique or secret.

A token is 32 random bytes and cannot be guessed. Servers store and show only its SHA-256, from which the token cannot
be computed.
"""

from __future__ import annotations

import base64
import hashlib
import os
import re
import secrets
import string
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.disk import text_files
from raftfs.errors import ConfigError

_PREFIX: Final = "raftfs_"  # by this prefix, secret scanners find tokens in repositories and logs
_BYTES: Final = 32
_S3_LETTERS: Final = string.ascii_letters + string.digits
_UPLOAD_BYTES: Final = 24
_KEY_BYTES: Final = 10
_NAME_DIGITS: Final = 12
SHARE_SECRET: Final = re.compile(r"[A-Za-z0-9_-]{43}")
"""The secret in a link to a shared path."""
_TOKEN: Final = re.compile(rf"{_PREFIX}[A-Za-z0-9_-]{{43}}")


HOLD_PREFIX: Final = "backup-"
"""The prefix of the snapshots that running backups take, so that the history they read is not pruned. A client that may
read everything may take one for up to HOLD_S_MAX."""


def make_token() -> str:
    """Return a new random token."""
    return _PREFIX + secrets.token_urlsafe(_BYTES)


def make_s3_secret() -> str:
    """Return a new secret for an S3 key: 40 letters and digits, as S3 secrets usually have. Requests are signed with it
    and never contain it."""
    return "".join(secrets.choice(_S3_LETTERS) for _ in range(40))


def s3_token(secret: str) -> str:
    """Return the token of an S3 key. Nodes compute it from the secret, and find the key's rights by it."""
    digest = hashlib.sha256(b"raftfs S3 key\0" + secret.encode("ascii")).digest()
    return _PREFIX + base64.urlsafe_b64encode(digest).rstrip(b"=").decode()


def make_share_secret() -> str:
    """Return the random secret of a new link. It is no token: nodes know the two apart by the prefix."""
    return secrets.token_urlsafe(_BYTES)


def share_digest(secret: str) -> bytes | None:
    """Return the SHA-256 (32 bytes) of the secret in a link; None for text that is no such secret."""
    return hashlib.sha256(secret.encode("ascii")).digest() if SHARE_SECRET.fullmatch(secret) else None


def share_name(digest: bytes) -> str:
    """Return the name under which the share with this digest is listed and revoked. For a path that everybody may read,
    the digest is the path's."""
    return digest.hex()[:_NAME_DIGITS]


def open_share_name(path: str) -> str:
    """Return the name of the share by which everybody may read a normal path."""
    return share_name(hashlib.sha256(path.encode()).digest())


def make_upload_name() -> str:
    """Return a name of 32 random characters for an upload. It cannot be guessed, as every client that knows the name
    may write to the upload."""
    return secrets.token_urlsafe(_UPLOAD_BYTES)


def part_name(name: str, number: int) -> str:
    """Return the name of one of several uploads that are sent in one request under ``name``."""
    return f"{name}-{number}"


def make_key() -> str:
    """Return a unique idempotency key. It begins with the time: new keys are added at the end of the index in which
    nodes keep them, instead of all over the disk."""
    return f"{time.time_ns() // 1_000_000:012x}{os.urandom(_KEY_BYTES).hex()}"


def keep_token(path: Path) -> str:
    """Return the token in a file. If the file does not exist, create it with a new token, readable by its owner alone.
    Raises OSError, and ConfigError if the file does not contain text."""
    with suppress(FileExistsError), open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(make_token() + "\n")
    return _saved(path)


def digest_of(token: str) -> bytes | None:
    """Return the SHA-256 (32 bytes) of a token; None for text that is not a token of raftfs, such as a chosen
    password."""
    return hashlib.sha256(token.encode("ascii")).digest() if _TOKEN.fullmatch(token) else None


def anywhere(given: str) -> str:
    """Return a token given as ``@FILE`` with the file's absolute path, for a process in another directory. Others are
    returned unchanged."""
    return f"@{os.path.abspath(given[1:])}" if given.startswith("@") else given


def read_token(given: str) -> str:
    """Return a token that was given by itself, or as ``@`` and the name of the file that contains it. Raises
    ConfigError if it is not valid."""
    found, where = given.strip(), "token"
    if given.startswith("@"):
        where = given[1:]
        try:
            found = _saved(Path(where))
        except OSError as error:
            raise ConfigError(f"the token cannot be read from {where}: {error.strerror}") from None
    if digest_of(found) is None:
        raise ConfigError(
            f"{where} does not contain a raftfs access token: a token begins with raftfs_ and has 50 characters"
        )
    return found


def _saved(path: Path) -> str:
    try:
        return text_files.read(path).strip()
    except text_files.NotText as error:
        raise ConfigError(f"the token cannot be read from {path}: {error}") from None
