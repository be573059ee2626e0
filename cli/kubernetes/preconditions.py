"""The parts of the check before an upgrade that send no request to the cluster."""

import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from raftfs.common.net import certificates
from raftfs.config import FrontendConfig, NodeConfig
from raftfs.errors import Conflict

KUBERNETES_CONNECT_S: Final = 5.0  # an upgrade check without credentials waits this long for each member's port


def validate_configs(node_config: Path | None, node_id: str, frontend_config: Path | None) -> None:
    """Raise ConfigError if a server of this release would reject its configuration, and Conflict if the members were
    renamed."""
    if node_config is not None:
        _require_same_name(NodeConfig.load(node_config, id=node_id))
    if frontend_config is not None:
        FrontendConfig.load(frontend_config)


def _require_same_name(config: NodeConfig) -> None:
    """Under another name, no member would respond to the check, and the upgrade would delete all their pods."""
    if config.peer_tls is None or not config.peer_tls.cert.exists():
        return
    names = certificates.read(config.peer_tls.cert)[0].names
    if config.id not in names:
        raise Conflict(
            f"the members' certificate is not for {config.id}, but for {', '.join(names)}. Check secretName; an "
            "installed release cannot change its name, nameOverride or fullnameOverride"
        )


def require_first_installation(endpoints: Sequence[str]) -> str:
    """Return why an upgrade may proceed although the members' Secret is missing, or raise Conflict. Argo CD runs the
    check before its first sync too, which may be what creates the Secret."""
    for endpoint in endpoints:
        url = urlsplit(endpoint)
        try:
            socket.create_connection((url.hostname, url.port or 443), KUBERNETES_CONNECT_S).close()
        except OSError:
            continue
        raise Conflict(
            f"a member runs at {endpoint}, but the Secret with the members' certificate does not exist. Check "
            "secretName, or create the Secrets before the upgrade"
        )
    return "neither the members nor their Secret exist yet, so this is the first installation"
