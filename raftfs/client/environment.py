"""The environment variables that configure a client, and the default endpoint."""

import os
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability

CONNECTION_VARIABLE: Final = "RAFTFS_CONNECTION"
CONFIG_DIR_VARIABLE: Final = "RAFTFS_CONFIG_DIR"
ENDPOINTS_VARIABLE: Final = "RAFTFS_ENDPOINTS"
CA_VARIABLE: Final = "RAFTFS_CA"
CERT_VARIABLE: Final = "RAFTFS_CERT"
KEY_VARIABLE: Final = "RAFTFS_KEY"
TOKEN_VARIABLE: Final = "RAFTFS_TOKEN"
JWT_VARIABLE: Final = "RAFTFS_JWT"
LEASE_VARIABLE: Final = "RAFTFS_LEASE"
"""Set by ``raftfs lease run``: all writes of the client are conditional on holding this lease."""
ENDPOINT_DEFAULT: Final = "http://127.0.0.1:7400"

CLUSTER_VARIABLES: Final = (
    CONNECTION_VARIABLE,
    CONFIG_DIR_VARIABLE,
    ENDPOINTS_VARIABLE,
    CA_VARIABLE,
    CERT_VARIABLE,
    KEY_VARIABLE,
    TOKEN_VARIABLE,
    JWT_VARIABLE,
)
"""All variables that select a cluster or hold credentials."""


def config_directory() -> Path:
    """Return the directory of the user's connections and sessions. Raises RuntimeError without a home directory."""
    if found := os.environ.get(CONFIG_DIR_VARIABLE):
        return Path(found)
    return portability.config_directory() / "raftfs"
