"""What the host part of a ``raftfs://`` URL means: the name of a saved connection, or else one or more servers.

Must never happen: an unknown name selects the default cluster, or a connection's credentials are sent to a host.
"""

import os
import re
from collections.abc import Mapping
from typing import Any, Final

from fsspec.utils import stringify_path
from yarl import URL

from raftfs.client import connections, environment
from raftfs.client.connections import Connection
from raftfs.client.options import Options, mark_connection_as_implicit, resolve_endpoints
from raftfs.errors import ConfigError

SCHEME: Final = "raftfs://"
PORT_DEFAULT: Final = 7400


class DirectoryPath(str):
    """The path of a URL that ends with a slash, without that slash. ``fsspec.open`` strips a URL before it calls the
    filesystem, which must not create a file at such a path."""

    __slots__ = ()


def names_directory(path: object) -> bool:
    return isinstance(path, DirectoryPath) or stringify_path(path).endswith("/")


def host_of(url: str) -> str:
    """Return the host part of a URL, which is empty for ``raftfs:///path`` and for a plain path."""
    return url.removeprefix(SCHEME).partition("/")[0] if url.startswith(SCHEME) else ""


def with_ports(host: str) -> str:
    """Add the default port to each of the comma-separated servers that has none."""
    return ",".join(part if re.search(r":\d+$", part) else f"{part}:{PORT_DEFAULT}" for part in host.split(","))


def select_cluster(host: str, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the client's argument that selects the cluster, given its other ``settings``. Raises ConfigError."""
    given = settings.get("connection")
    if given is not None:
        name = given.name if isinstance(given, Connection) else given
        if name != host:
            raise ConfigError(f"the URL specifies {host}, and `connection` is {name}: use only one of them")
        return {"connection": given}
    if (saved := _find_connection(host)) is not None:
        return {"connection": mark_connection_as_implicit(saved)}
    certificates = (
        settings.get("ca"),
        settings.get("cert"),
        os.environ.get(environment.CA_VARIABLE),
        os.environ.get(environment.CERT_VARIABLE),
    )
    scheme = "https" if any(certificates) else "http"
    return {"endpoints": [f"{scheme}://{server}" for server in with_ports(host).split(",")]}


def require_same_cluster(host: str, options: Options) -> None:
    """Raise ConfigError unless ``host`` names one of the servers in ``options``, directly or as a connection."""
    saved = _find_connection(host)
    if saved is None:
        own = {f"{url.host_subcomponent}:{url.port}" for url in map(URL, options.endpoints)}
        if own.isdisjoint(with_ports(host).lower().split(",")):
            raise ConfigError(
                f"the URL specifies the server {host}, but this filesystem uses {', '.join(options.endpoints)}: use "
                "fsspec.url_to_fs for another cluster, or raftfs:///PATH for this one"
            )
    elif set(resolve_endpoints(saved.endpoints)).isdisjoint(options.endpoints):
        raise ConfigError(
            f"the URL specifies the connection {host}, but this filesystem uses {', '.join(options.endpoints)}: "
            f"use fsspec.filesystem('raftfs', connection={host!r})"
        )


def _find_connection(host: str) -> Connection | None:
    """Return None if ``host`` means servers."""
    if host == "localhost" or not connections.is_valid_name(host):  # a name has no port, dot or comma
        return None
    return connections.load().by_name.get(host)
