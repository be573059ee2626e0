"""Public-key encryption in the age format (https://age-encryption.org/v1), for the secrets in backups.

A *recipient* is a public key (``age1...``), and an *identity* is its private key (``AGE-SECRET-KEY-1...``). Keys, key
files and encrypted data are interchangeable with those of the ``age`` program. age does not authenticate the sender.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pyrage
from pyrage import x25519

from raftfs.common.disk import fsync, text_files
from raftfs.common.disk.private_files import open_private
from raftfs.common.redaction import Secret, SecretBytes, redact
from raftfs.errors import AlreadyExists, InvalidRequest

_IDENTITY_PREFIX: Final = "AGE-SECRET-KEY-"
_IDENTITY_FILE_BYTES_MAX: Final = 64 * 1024


def check_recipient(text: str) -> str:
    """Return a recipient in its canonical form. Raises InvalidRequest."""
    return str(_parse_recipient(text))


def _parse_recipient(text: str) -> x25519.Recipient:
    if _IDENTITY_PREFIX in text.upper():  # it must not appear in the message, which may be logged
        raise InvalidRequest("a private key was given as a recipient: use its public key, which starts with age1")
    try:
        return x25519.Recipient.from_str(text.strip())
    except pyrage.RecipientError:
        raise InvalidRequest(
            f"{text!r} is not an age public key (age1...): create one with `raftfs backup keygen FILE`"
        ) from None


def encrypt(data: bytes, recipients: Sequence[str]) -> bytes:
    """Encrypt data so that the identity of any of the recipients can decrypt it. Raises InvalidRequest."""
    data = redact(data)
    encrypted: bytes = pyrage.encrypt(data, [_parse_recipient(text) for text in recipients])
    return encrypted


class Identities:
    """The private keys of an identity file, which has one key per line, and comments that start with ``#``."""

    def __init__(self, path: Path) -> None:
        """Raises InvalidRequest, OSError."""
        self.path = path
        with path.open("rb") as file:
            try:
                text = Secret(text_files.decode(file.read(_IDENTITY_FILE_BYTES_MAX)))
            except text_files.NotTextError as error:
                raise InvalidRequest(f"{path} is not an age identity file: {error}") from None
        lines = [Secret(line.strip()) for line in map(Secret, text.splitlines())]
        try:
            self._keys = [x25519.Identity.from_str(line) for line in lines if line and not line.startswith("#")]
        except pyrage.IdentityError:
            self._keys = []
        if not self._keys:
            raise InvalidRequest(
                f"{path} is not an age identity file: it must contain unencrypted keys that start with "
                f"{_IDENTITY_PREFIX}1, as `raftfs backup keygen` and `age-keygen` write them"
            )

    @property
    def recipients(self) -> list[str]:
        return [str(key.to_public()) for key in self._keys]

    def decrypt(self, encrypted: bytes) -> bytes:
        """Raises InvalidRequest if none of the keys fits, or the data was altered."""
        try:
            data: bytes = SecretBytes(pyrage.decrypt(encrypted, self._keys))
        except pyrage.DecryptError as error:
            raise InvalidRequest(f"cannot decrypt with the identity file {self.path}: {error}") from None
        return data


def create_identity_file(path: Path) -> str:
    """Write a new private key to a file that only its owner can read, and return the public key. Raises AlreadyExists,
    OSError."""
    identity = x25519.Identity.generate()
    recipient = str(identity.to_public())
    try:
        file = open_private(path, "xb")
    except FileExistsError:
        raise AlreadyExists(
            f"{path} already exists, and may be the only key to a backup: choose another name", outcome="not_applied"
        ) from None
    try:
        with file:
            file.write(f"# public key: {recipient}\n{identity}\n".encode())
            file.flush()
            fsync.sync_data(file.fileno(), path)
    except OSError:
        path.unlink(missing_ok=True)
        raise
    fsync.sync_directory(path.absolute().parent)
    return recipient
