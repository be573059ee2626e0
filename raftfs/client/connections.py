"""Named connections: the addresses and credentials of clusters, saved in the user's configuration directory.

A connection supplies its address and its credentials together. Must never happen: its credentials are sent to another
address, or those in the environment are sent to its address.
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy import tomllib

from raftfs.client import environment
from raftfs.errors import ConfigError
lazy from raftfs.common.disk import text_files

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_-]+")  # a single letter is a drive on Windows
_URL_SCHEMES: Final = ("raftfs", "http", "https", "s3")
CREDENTIAL_FIELDS: Final = ("ca", "cert", "key", "token", "jwt")


class Connection(NamedTuple):
    """A cluster's URLs and credentials, as in the arguments of ``Client``. ``saved_by`` is the command that saved it
    automatically and may replace it, or None for a user's own connection."""

    name: str
    endpoints: tuple[str, ...]
    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    token: str | None = None
    jwt: str | None = None
    saved_by: str | None = None

    def __repr__(self) -> str:
        return f"<Connection {self.name} to {', '.join(self.endpoints)}>"

    def __sentry_repr__(self) -> str:
        return repr(self)  # see ``Redacted``


class SavedConnections:
    """The contents of the connections file. ``default`` is the name that ``raftfs connection use`` has chosen."""

    def __init__(self) -> None:
        self.by_name: dict[str, Connection] = {}
        self.default: str | None = None

    def require(self, name: str) -> Connection:
        """Return a connection. Raises ConfigError."""
        if name in self.by_name:
            return self.by_name[name]
        advice = "save it with `raftfs connection create`"
        if self.by_name:
            advice = f"the saved ones are {', '.join(sorted(self.by_name))}"
        raise ConfigError(f"there is no connection named {name!r}: {advice}")


def is_valid_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None and name.lower() not in _URL_SCHEMES


def is_saved(name: str) -> bool:
    """Return True if a connection has this name. Raises ConfigError."""
    return is_valid_name(name) and name in load().by_name


def select(endpoints: str | Iterable[str] | None, name: str | None) -> Connection | None:
    """Return the connection that a client with these arguments uses, or None if it uses URLs. Raises ConfigError."""
    if name is not None:
        if endpoints is not None:
            raise ConfigError(f"the connection {name} has its own endpoints: specify a connection or URLs, not both")
        return load().require(name)
    if isinstance(endpoints, str) and is_valid_name(endpoints):
        return load().by_name.get(endpoints)
    if endpoints is not None:
        return None
    if name := os.environ.get(environment.CONNECTION_VARIABLE):
        return load().require(name)
    if os.environ.get(environment.ENDPOINTS_VARIABLE):
        return None
    saved = load()
    return None if saved.default is None else saved.require(saved.default)


def file_path() -> Path:
    """Return the path of the connections file. Raises RuntimeError if the user has no home directory."""
    return environment.config_directory() / "connections.toml"


def load() -> SavedConnections:
    """Read the connections file, if there is one. Raises ConfigError if it is unreadable or invalid, because a command
    must not fall back to another cluster."""
    try:
        path = file_path()
    except RuntimeError:
        return SavedConnections()
    if not os.path.lexists(path):  # also for a service whose HOME is another user's
        return SavedConnections()
    try:
        return _parse_file(tomllib.loads(text_files.read(path)))
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"cannot read the connections in {path}: {reason}") from None


def _parse_file(document: dict[str, Any]) -> SavedConnections:
    """Raises ValueError."""
    saved = SavedConnections()
    default = document.pop("default", None)
    tables = document.pop("connections", {})
    if document:
        raise ValueError(f"unknown key {min(document)}")
    if not isinstance(default, str | None) or not isinstance(tables, dict):
        raise ValueError("default must be a name, and connections a table")
    saved.default = default
    saved.by_name = {name: _parse_connection(name, table) for name, table in tables.items()}
    return saved


def _parse_connection(name: str, table: object) -> Connection:
    """Raises ValueError."""
    if not is_valid_name(name) or not isinstance(table, dict):
        raise ValueError(f"{name!r} is not a valid connection")
    endpoints = table.pop("endpoints", None)
    if not (isinstance(endpoints, list) and endpoints and all(isinstance(url, str) for url in endpoints)):
        raise ValueError(f"{name}: endpoints must be a list of URLs")
    for field, value in table.items():
        if field not in (*CREDENTIAL_FIELDS, "saved_by"):
            raise ValueError(f"{name}: unknown key {field}")
        if not isinstance(value, str) or not value:
            raise ValueError(f"{name}: {field} must be a non-empty string")
    return Connection(name, tuple(endpoints), **table)
