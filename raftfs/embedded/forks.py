"""Takes a node's file descriptors away from forks of the application, such as the workers of a process pool."""

import _socket
import os
import stat
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from raftfs.common.fork_hooks import after_fork, notice_fork

_DESCRIPTOR_DIRECTORY: Final = "/proc/self/fd" if sys.platform == "linux" else "/dev/fd"


def release(fd: int) -> None:
    """Drop this process's reference to an open file. The number stays taken, because an object may yet close it."""
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, fd, inheritable=False)
    os.close(null)


def list_descriptors() -> dict[int, os.stat_result]:
    found = {}
    for fd in map(int, os.listdir(_DESCRIPTOR_DIRECTORY)):
        with suppress(OSError):  # the descriptor of the listing itself
            found[fd] = os.fstat(fd)
    return found


def is_server_socket(fd: int, addresses: Collection[tuple[str, int]]) -> bool:
    """Return True if ``fd`` listens on one of the TCP ``addresses``, or was accepted there. Not thread-safe."""
    if not stat.S_ISSOCK(os.fstat(fd).st_mode):
        return False
    # A default timeout, or gevent's socket class, would make the socket non-blocking, also for the parent.
    default_timeout = _socket.getdefaulttimeout()
    _socket.setdefaulttimeout(None)
    try:
        sock = _socket.socket(fileno=fd)
    except OSError:  # of a family that has no addresses
        return False
    finally:
        _socket.setdefaulttimeout(default_timeout)
    try:
        if sock.family not in (_socket.AF_INET, _socket.AF_INET6) or sock.type != _socket.SOCK_STREAM:
            return False
        ip, port = sock.getsockname()[:2]
        any_ip = "0.0.0.0" if sock.family == _socket.AF_INET else "::"
        return (ip, port) in addresses or (any_ip, port) in addresses
    finally:
        sock.detach()


class _Handlers:
    """Each is called in every new fork of this process, but not in the forks of those."""

    def __init__(self) -> None:
        self._handlers: set[Callable[[], None]] = set()
        after_fork(self._call_all)

    def add(self, handler: Callable[[], None]) -> None:
        notice_fork()  # or this process would later take its own node for that of its parent
        self._handlers.add(handler)

    def discard(self, handler: Callable[[], None]) -> None:
        notice_fork()
        self._handlers.discard(handler)

    def _call_all(self) -> None:
        while self._handlers:
            self._handlers.pop()()


handlers: Final = _Handlers()
