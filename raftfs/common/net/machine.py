"""Evidence that two processes run on the same machine. It only guides routing, and never grants access."""

import hashlib
from functools import cache
from pathlib import Path

from raftfs.common.net.addresses import names_this_machine


def is_local_connection(remote_address: str, own_address: str) -> bool:
    """Return True if a connection between these IP addresses does not leave the machine."""
    return bool(remote_address) and (remote_address == own_address or names_this_machine(remote_address))


@cache
def kernel_id() -> str | None:
    """Return an ID that all containers on a machine share, although each has its own address. It is None outside of
    Linux, and in a sandbox that hides /proc/sys."""
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_bytes()
    except OSError:
        return None
    return hashlib.sha256(b"raftfs kernel " + boot_id).hexdigest()[:16]  # anyone can request it from a node
