"""Finds configuration values that are valid but probably unintended. A server only logs them, because it may have run
with them for a long time; ``node check`` and ``frontend check`` reject them."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

lazy from raftfs.common.net.addresses import NEEDS_BRACKETS, is_port_only, lacks_brackets, wrong_address
lazy from raftfs.config import FrontendConfig, NodeConfig

_SHELL_EXPANSION: Final = re.compile(r"^~|\$\{?[A-Za-z_]")


def find_node_warnings(config: NodeConfig) -> list[str]:
    found = [*_path_warnings(config)]
    for provider in config.auth.providers if config.auth else ():
        found += _path_warnings(provider, f"provider {provider.name}: ")
    for member in config.members:
        found += _address_warnings(f"peer of {member.id}", member.peer)
        found += _url_warnings(f"url of {member.id}", member.url)
        # With client_listen there is usually a reverse proxy, which may serve the API under a path prefix.
        if config.client_listen is None and urlsplit(member.url).path.strip("/"):
            found.append(
                f"url of {member.id}: {member.url} includes a path, but a node serves its API at the root: remove "
                "everything after the port"
            )
    if config.peer_listen is not None:
        found += _address_warnings("peer_listen", config.peer_listen)
    setting = "client_listen" if config.client_listen else f"url of {config.id}"
    return found + _address_warnings(setting, config.client_address)


def find_frontend_warnings(config: FrontendConfig) -> list[str]:
    urls = [problem for url in config.nodes for problem in _url_warnings("nodes", url)]
    return [*_path_warnings(config), *_address_warnings("listen", config.listen), *urls]


def _path_warnings(config: object, table: str = "") -> Iterator[str]:
    for name in getattr(type(config), "model_fields", ()):
        value = getattr(config, name)
        if isinstance(value, Path):
            if _SHELL_EXPANSION.search(str(value)) and not os.path.exists(value):
                yield f"{table}{name}: {value} is used literally (~ and $ are not expanded): use an absolute path"
        else:
            yield from _path_warnings(value, f"{table}{name}.")


def _address_warnings(what: str, address: str) -> list[str]:
    if is_port_only(address):  # the configuration accepts this only as an address to listen on
        return []
    problem = wrong_address(address)
    return [] if problem is None else [f"{what}: {problem}"]


def _url_warnings(what: str, url: str) -> list[str]:
    return [f"{what}: {url} {NEEDS_BRACKETS}"] if lacks_brackets(url) else []
