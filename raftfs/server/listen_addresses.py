"""Detects a node that listens on loopback by accident. Debian and Ubuntu map a machine's own name to 127.0.1.1."""

from raftfs.common.net.addresses import is_ip_address, names_this_machine, split_address
from raftfs.common.net.resolver import RESOLVER
from raftfs.config import NodeConfig


async def find_listen_problem(config: NodeConfig) -> str | None:
    """Describe an advertised name on which the node listens, but at which other machines cannot reach it."""
    advertised = []
    if config.peer_listen is None:
        advertised.append(config.peer_address)
    if config.client_listen is None:
        advertised.append(config.client_address)
    for address in advertised:
        host, _ = split_address(address)
        if is_ip_address(host) or host.rpartition(".")[2] == "localhost":
            continue
        resolved = await RESOLVER.resolve_listen_address(host)
        if all(map(names_this_machine, resolved)):
            return (
                f"listens only on loopback, because {host} resolves to {resolved[0]} on its own machine, so other "
                "machines cannot connect to it"
            )
    return None
