"""The sessions that ``raftfs login`` stores in the user's configuration directory, one file for each cluster and
named connection.

A session is used only with the URLs at which its owner signed in, and only while the same cluster responds there.
"""

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from raftfs.client import environment
from raftfs.common.disk.private_files import replace_private
from raftfs.common.net.tokens import digest_of
from raftfs.common.redaction import RedactedDict
from raftfs.errors import ConfigError


class StoredSession(NamedTuple):
    """``cluster`` is the cluster's identity, and ``cert`` the client certificate that was used to sign in, if any.
    A session with a ``connection`` applies only to the connection of that name, as another may be another identity."""

    cluster: str
    endpoints: list[str]
    cert: str | None
    token: str
    connection: str | None = None

    def __repr__(self) -> str:
        return f"<StoredSession for {', '.join(self.endpoints)}>"

    def __sentry_repr__(self) -> str:
        return repr(self)  # see ``Redacted``

    def applies_to(self, endpoints: Iterable[str], cert: str | None, connection: str | None = None) -> bool:
        """A token overrides a certificate, so a client with another certificate must not send the session."""
        if self.connection not in (None, connection):
            return False
        return set(endpoints) <= set(self.endpoints) and cert in (None, self.cert)


def load_all() -> list[StoredSession]:
    """Return the stored sessions, without those that are unreadable or corrupt."""
    try:
        files = sorted(_directory().glob("*.json"))
    except OSError, RuntimeError:  # RuntimeError: the user has no home directory
        return []
    return [session for file in files if (session := _load(file)) is not None]


def save(session: StoredSession) -> None:
    """Store a session in place of the earlier one of its cluster and connection. Raises ConfigError."""
    try:
        file = _file(session)
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_private(file, json.dumps(session._asdict()).encode())
    except (OSError, RuntimeError) as error:
        raise ConfigError(f"cannot save the session: {error}; set XDG_CONFIG_HOME to a writable directory") from error


def delete(session: StoredSession) -> None:
    _file(session).unlink(missing_ok=True)


def _directory() -> Path:
    return environment.config_directory() / "sessions"


def _file(session: StoredSession) -> Path:
    owner = session.cluster if session.connection is None else f"{session.cluster}\0{session.connection}"
    return _directory() / f"{hashlib.sha256(owner.encode()).hexdigest()[:32]}.json"  # a server chose the identity


def _load(file: Path) -> StoredSession | None:
    try:
        fields = RedactedDict({"connection": None} | json.loads(file.read_bytes()))
        session = StoredSession(*(fields[name] for name in StoredSession._fields))
        is_valid = all(isinstance(text, str) for text in (session.cluster, *session.endpoints))
        return session if is_valid and digest_of(session.token) else None
    except OSError, LookupError, RecursionError, TypeError, ValueError:
        return None
