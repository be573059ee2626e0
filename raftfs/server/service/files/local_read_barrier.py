"""The node's response to a gateway that is about to read the node's files (docs/design/local-reads.md)."""

import os
import secrets
from typing import Final

import msgspec

from raftfs.server.state.commands import Grant
from raftfs.server.state.storage.wal_checksums import WalPosition

_PROCESS_NONCE: Final = secrets.token_hex(8)  # process IDs repeat across containers


class LocalReadBarrier(msgspec.Struct, frozen=True):
    """``position`` includes every write that was acknowledged before the request was sent."""

    release: str
    process: str  # see ``process_name``
    run: str  # changes whenever the node opens its database, and with it the meaning of positions
    leader_url: str
    position: WalPosition
    grants: dict[str, list[Grant]]  # by key; only for keys that are valid and have no rate limit
    verifies_once: bool  # the node has ``verify = "once"``


def process_name() -> str:
    return f"{os.getpid()}-{_PROCESS_NONCE}"
