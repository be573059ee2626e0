"""Which cluster a command line selects: by ``NAME:`` in its paths, by its options, or by default.

The *current* cluster is the one that the options and the environment select. Paths without a connection's name refer to
it, and so do --token and the TLS options.
"""

import os
from typing import Any, Final, NamedTuple

from raftfs.client import connections, environment
from raftfs.errors import InvalidPath, InvalidRequest

URI_PREFIX: Final = "raftfs:"

options: Final[dict[str, Any]] = {}
"""The values of the shared options on the command line, by option name."""

_path_connections: Final[set[str | None]] = set()
"""The connections of the command's store paths. None stands for the current cluster."""

_second_connections: Final[set[str | None]] = set()
"""Likewise, for the target of a command that uses two clusters."""


class StoreLocation(NamedTuple):
    """A path in the store of a saved connection or, if ``connection`` is None, of the current cluster."""

    connection: str | None
    path: str


def parse_location(word: str) -> StoreLocation | None:
    """Parse ``raftfs:/a``, the fsspec form ``raftfs:///a``, or ``NAME:/a`` for a saved name. Return None if ``word``
    has no such prefix. Raises InvalidPath if it includes a server name, and ConfigError."""
    name, colon, path = word.partition(":")
    is_current = name + colon == URI_PREFIX
    if not is_current and not (colon and connections.is_saved(name)):
        return None
    if path.startswith("///"):
        path = path[2:]
    elif path.startswith("//"):
        raise InvalidPath(
            f"{word} includes a server name: write the path as {name}:/PATH, and select the server with --endpoint"
        )
    elif not path.startswith("/"):
        path = f"/{path}"
    return StoreLocation(None if is_current else name, path)


def add_path(connection: str | None) -> None:
    """Record that the command has a path in this connection's store, or in the current one."""
    _path_connections.add(connection)


def add_second_cluster(connection: str | None) -> None:
    """Record the target of a copy between clusters, for which the command creates a second client."""
    _second_connections.add(connection)


def clear_paths() -> None:
    _second_connections.clear()
    _path_connections.clear()


def endpoints() -> list[str]:
    return [part.strip() for value in options.get("endpoint", ()) for part in value.split(",") if part.strip()]


def credential_options() -> list[str]:
    """Return the options with credentials that the command line has, such as ``--token``."""
    return [f"--{name}" for name in connections.CREDENTIAL_FIELDS if name in options]


def current_connection() -> str | None:
    """Return the name of the current cluster's connection, or None if URLs select it. Raises ConfigError."""
    found = connections.select(endpoints() or None, options.get("connection"))
    return None if found is None else found.name


def pin_current_cluster() -> None:
    """Turn the current cluster into an option, so that a later ``raftfs connection use`` has no effect on it."""
    if (name := current_connection()) is not None:
        options["connection"] = name
    elif not endpoints():
        options["endpoint"] = [os.environ.get(environment.ENDPOINTS_VARIABLE) or environment.ENDPOINT_DEFAULT]


def is_current(connection: str | None) -> bool:
    return connection is None or connection == current_connection()


def other_connection() -> str | None:
    """Return the connection that the paths name, or None if they refer to the current cluster. Raises InvalidRequest if
    they refer to several clusters, or if the credentials in the options would be sent to another one."""
    others = sorted(name for name in _path_connections if name is not None and not is_current(name))
    if not others:
        return None
    if len(_path_connections) > 1:
        second = others[1] if len(others) > 1 else current_connection() or "the current cluster"
        raise InvalidRequest(
            f"the paths refer to both {others[0]} and {second}, but this command works within one cluster: start each "
            "path with the same NAME:, or copy between clusters with `raftfs cp` or `raftfs sync`"
        )
    given = credential_options()
    if given and not any(map(is_current, _second_connections)):
        raise InvalidRequest(
            f"{given[0]} applies to the current cluster, not to {others[0]}: add `--connection {others[0]}` to use it "
            "there"
        )
    return others[0]


def selected_connection() -> str | None:
    """Return the name of the connection that the command uses, or None if it uses URLs."""
    return other_connection() or current_connection()


def is_selected(connection: str | None) -> bool:
    """Return True if a connection, or the current cluster for None, is the one that the command uses."""
    other = other_connection()
    return is_current(connection) if other is None else connection == other


def child_environment() -> dict[str, str]:
    """Return the variables with which a program that the command runs uses the same connection."""
    name = selected_connection()
    return {} if name is None else {environment.CONNECTION_VARIABLE: name}
