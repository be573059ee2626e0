"""Finds free ports on loopback, and never gives the same one to two processes that use this module.

A free port may be taken before a server listens on it, or while the server restarts. So each process reserves a whole
range of ports for its lifetime, and takes ports from there. The reservation is an abstract Unix socket: its name can
only be bound once in a network namespace, and the kernel releases it when the process ends for whatever reason.
"""

from __future__ import annotations

import errno
import os
import random
import socket
import threading
from collections import deque

from raftfs.errors import ConfigError

HOST = "127.0.0.1"
BLOCK_PORTS = 20
_RANGE_PORTS = 20 * BLOCK_PORTS
# Below the range from which Linux takes the ports of outgoing connections, which could otherwise occupy one.
_RANGES = range(10_000, 32_000, _RANGE_PORTS)

_lock = threading.Lock()
_blocks = deque[int]()
"""The first port of each block that this process has reserved. The one that was handed out last is at the end."""
os.register_at_fork(after_in_child=_blocks.clear)


def is_free(port: int) -> bool:
    """Return True if a server could listen on this port of loopback now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
            probe.listen(1)
        except OSError as error:
            if error.errno in (errno.EADDRINUSE, errno.EACCES):
                return False
            raise
        return True


def free_block() -> int:
    """Return the first of BLOCK_PORTS consecutive free ports.

    No other process gets them while this one lives, and this one gets them again only after all its other blocks.
    Raises ConfigError if there are none.
    """
    with _lock:
        while True:
            for _ in range(len(_blocks)):
                _blocks.rotate(-1)
                if all(is_free(_blocks[-1] + offset) for offset in range(BLOCK_PORTS)):
                    return _blocks[-1]
            _blocks.extendleft(_take_range())


def free_ports(count: int) -> list[int]:
    """Return ``count`` free ports, at most BLOCK_PORTS, with the promises of ``free_block``."""
    first = free_block()
    return list(range(first, first + count))


def _take_range() -> range:
    """Reserve a range of ports, and return the first port of each of its blocks."""
    for first in random.sample(_RANGES, len(_RANGES)):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as holder:
            try:
                holder.bind(f"\0raftfs-ports-{first}")
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    continue
                raise
            holder.detach()  # the kernel closes it when the process ends
            return range(first, first + _RANGE_PORTS, BLOCK_PORTS)
    raise ConfigError(f"found no {BLOCK_PORTS} consecutive free ports between {_RANGES.start} and {_RANGES.stop}")
