"""Allocates free loopback ports, and never gives the same port to two processes that use this module.

A free port may be taken before a server listens on it, or while the server restarts. Each process therefore reserves a
range of ports for its lifetime. The reservation is an abstract Unix socket: its name can be bound only once per network
namespace, and the kernel releases it however the process exits.
"""

import errno
import random
import socket
import threading
from collections import deque

from raftfs.common.fork_hooks import after_fork, notice_fork
from raftfs.errors import ConfigError

HOST = "127.0.0.1"
PORTS_PER_BLOCK = 20
_PORTS_PER_RANGE = 20 * PORTS_PER_BLOCK
# Below Linux's ephemeral port range, so that an outgoing connection cannot occupy one of these ports.
_RANGE_STARTS = range(10_000, 32_000, _PORTS_PER_RANGE)

_lock = threading.Lock()
_blocks = deque[int]()
"""The first port of each block that this process has reserved, with the most recently allocated one last."""
after_fork(_blocks.clear)


def is_port_free(port: int) -> bool:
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
    """Return the first of ``PORTS_PER_BLOCK`` consecutive free ports. Raise ConfigError if there are none.

    No other process gets these ports while this one lives, and this process reuses them only after its other blocks.
    """
    notice_fork()
    with _lock:
        while True:
            for _ in range(len(_blocks)):
                _blocks.rotate(-1)
                if all(is_port_free(_blocks[-1] + offset) for offset in range(PORTS_PER_BLOCK)):
                    return _blocks[-1]
            _blocks.extendleft(_reserve_port_range())


def free_ports(count: int) -> list[int]:
    """Return ``count`` free ports, at most ``PORTS_PER_BLOCK``, with the guarantees of ``free_block``."""
    first = free_block()
    return list(range(first, first + count))


def _reserve_port_range() -> range:
    """Reserve a range of ports, and return the first port of each of its blocks."""
    for first in random.sample(_RANGE_STARTS, len(_RANGE_STARTS)):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as holder:
            try:
                holder.bind(f"\0raftfs-ports-{first}")
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    continue
                raise
            holder.detach()  # the kernel closes it when the process ends
            return range(first, first + _PORTS_PER_RANGE, PORTS_PER_BLOCK)
    raise ConfigError(
        f"found no {PORTS_PER_BLOCK} consecutive free ports between {_RANGE_STARTS.start} and {_RANGE_STARTS.stop}"
    )
