"""Bearer tokens, and other identifiers that must be unique or secret.

A token consists of 32 random bytes. Servers store and show only its SHA-256 digest.
"""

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

from raftfs.common.disk import text_files
from raftfs.common.redaction import redact
from raftfs.errors import ConfigError
lazy from raftfs.common.disk.private_files import create_durably

_TOKEN_PREFIX: Final = "raftfs_"  # lets secret scanners find tokens in repositories and logs
_SECRET_BYTES: Final = 32
_S3_SECRET_ALPHABET: Final = string.ascii_letters + string.digits
CHOSEN_S3_SECRET: Final = re.compile(r"[ -~]{8,128}")
"""The format of an S3 secret key that a user chose."""
CHOSEN_S3_SECRET_RULE: Final = "the secret of an S3 key must have 8 to 128 printable ASCII characters"
TOKEN_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._@!#$&+^~-]{0,62}")
"""The name of a token, user or service account, and so an S3 access key ID, in the newest data format."""
TOKEN_NAME_RULE: Final = "must be 1 to 63 letters, digits and . _ @ - ! # $ & + ^ ~, starting with a letter, digit or _"
_UPLOAD_NAME_BYTES: Final = 24
_KEY_RANDOM_BYTES: Final = 10
_SHARE_NAME_DIGITS: Final = 12
SHARE_SECRET: Final = re.compile(r"[A-Za-z0-9_-]{43}")
"""The format of the secret in a share link."""
_TOKEN_PATTERN: Final = re.compile(rf"{_TOKEN_PREFIX}[A-Za-z0-9_-]{{43}}")
_JWT_PATTERN: Final = re.compile(r"[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*")

HOLD_PREFIX: Final = "backup-"
"""The name prefix of the snapshots with which a running backup protects its history from pruning. A client that can
read everything may create one for up to HOLD_S_MAX."""


def make_token() -> str:
    return _TOKEN_PREFIX + secrets.token_urlsafe(_SECRET_BYTES)


def make_s3_secret() -> str:
    """Return a new S3 secret key in the usual form: 40 letters and digits. It signs requests, but is never sent."""
    return "".join(secrets.choice(_S3_SECRET_ALPHABET) for _ in range(40))


def s3_token(secret: str, key_id: str | None = None) -> str:
    """Derive the token of an S3 key, by which nodes look up the key's permissions. Pass ``key_id`` if a user chose the
    secret: it may be short or shared with another key, so it must not be a credential by itself."""
    secret = redact(secret)
    text = redact(f"raftfs S3 key\0{secret}" if key_id is None else f"raftfs chosen S3 key\0{key_id}\0{secret}")
    digest = hashlib.sha256(text.encode()).digest()
    return _TOKEN_PREFIX + base64.urlsafe_b64encode(digest).rstrip(b"=").decode()


def make_share_secret() -> str:
    """Return a random secret for a new share link. Nodes distinguish it from a token by the missing prefix."""
    return secrets.token_urlsafe(_SECRET_BYTES)


def share_digest(secret: str) -> bytes | None:
    """Return the SHA-256 digest of a share link's secret, or None if the text does not have that format."""
    secret = redact(secret)
    return hashlib.sha256(secret.encode("ascii")).digest() if SHARE_SECRET.fullmatch(secret) else None


def share_name(digest: bytes) -> str:
    """Return the name by which a share is listed and revoked. A public share uses the digest of its path."""
    return digest.hex()[:_SHARE_NAME_DIGITS]


def public_share_name(path: str) -> str:
    """Return the name of the share that makes a normalised path readable by everyone."""
    return share_name(hashlib.sha256(path.encode()).digest())


def policy_share_name(path: str) -> str:
    """Return the name of the share that holds the policy of the bucket at a normalized path."""
    return f"policy-{public_share_name(path)}"


def make_upload_name() -> str:
    """Return a random upload name of 32 characters. It must be unguessable: anyone who knows it can write to it."""
    return secrets.token_urlsafe(_UPLOAD_NAME_BYTES)


def part_name(name: str, number: int) -> str:
    """Return the name of upload ``number`` in a request that carries several uploads under the base ``name``."""
    return f"{name}-{number}"


def make_key() -> str:
    """Return a unique idempotency key. It starts with a timestamp, so that nodes append new keys to the end of their
    index instead of scattering writes across the disk."""
    return f"{time.time_ns() // 1_000_000:012x}{os.urandom(_KEY_RANDOM_BYTES).hex()}"


def read_or_create_token(path: Path) -> str:
    """Return the token in a file, first creating the file with a new token and mode 0600 if it does not exist. Raises
    OSError if it cannot be created, and ConfigError if it cannot be read."""
    with suppress(FileExistsError):
        create_durably(path, redact(f"{make_token()}\n".encode()))
    return read_secret_file(path, "token")


def digest_of(token: str) -> bytes | None:
    """Return the SHA-256 digest of a token, or None if the text is not a raftfs token (a password, for example)."""
    return hashlib.sha256(token.encode("ascii")).digest() if _TOKEN_PATTERN.fullmatch(token) else None


def absolute_token_reference(given: str) -> str:
    """Make the path in ``@FILE`` absolute, so that it works from any directory. Return a literal token unchanged."""
    given = redact(given)
    return f"@{os.path.abspath(given[1:])}" if given.startswith("@") else given


def read_token(given: str) -> str:
    """Return a token that is given literally or as ``@FILE``. Raises ConfigError if it is invalid."""
    given = redact(given)
    token = redact(given.strip())
    where = "token"
    if given.startswith("@"):
        where = given[1:]
        token = read_secret_file(Path(where), "token")
    if digest_of(token) is None:
        raise ConfigError(
            f"{where} does not contain a raftfs access token: a token begins with raftfs_ and has 50 characters"
        )
    return token


def read_jwt(given: str) -> str:
    """Return a JWT that is given literally or as ``@FILE``. Raises ConfigError if it does not look like one."""
    given = redact(given)
    text = read_secret_file(Path(given[1:])) if given.startswith("@") else given
    jwt = redact(text.strip())
    if not _JWT_PATTERN.fullmatch(jwt):
        where = given[1:] if given.startswith("@") else "jwt (RAFTFS_JWT)"
        raise ConfigError(
            f"{where} does not contain a JWT, which has three parts separated by dots; to name a file, write @FILE"
        )
    return jwt


def read_secret_file(path: Path, noun: str = "secret") -> str:
    """Return the text of a file that holds a password, without the whitespace around it. Raises ConfigError."""
    try:
        return redact(text_files.read(path).strip())
    except (OSError, text_files.NotTextError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"the {noun} cannot be read from {path}: {reason}") from None
