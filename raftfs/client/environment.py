"""The environment variables that configure a client, and the default endpoint."""

from __future__ import annotations

from typing import Final

ENDPOINTS_VARIABLE: Final = "RAFTFS_ENDPOINTS"
CA_VARIABLE: Final = "RAFTFS_CA"
CERT_VARIABLE: Final = "RAFTFS_CERT"
KEY_VARIABLE: Final = "RAFTFS_KEY"
TOKEN_VARIABLE: Final = "RAFTFS_TOKEN"
JWT_VARIABLE: Final = "RAFTFS_JWT"
LEASE_VARIABLE: Final = "RAFTFS_LEASE"
"""Set by ``raftfs lease run``: all writes of the client are conditional on holding this lease."""
ENDPOINT_DEFAULT: Final = "http://127.0.0.1:7400"
