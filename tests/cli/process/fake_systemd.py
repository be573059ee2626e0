"""Receives the notifications that a server sends to systemd."""

import socket
from collections.abc import Callable

WAIT_S_MAX = 60.0


class FakeSystemd:
    """The receiving end of the notification socket."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind("\0" + name[1:] if name.startswith("@") else name)

    def receive(self, timeout_s: float = WAIT_S_MAX) -> list[str]:
        """Return the lines of the next datagram. Raises TimeoutError."""
        self._socket.settimeout(timeout_s)
        return self._socket.recv(65536).decode().splitlines()

    def receive_until(self, matches: Callable[[str], bool], timeout_s: float = WAIT_S_MAX) -> str:
        """Return the first matching line. Raises TimeoutError if no datagram arrives for ``timeout_s``."""
        while True:
            for line in self.receive(timeout_s):
                if matches(line):
                    return line

    def close(self) -> None:
        self._socket.close()
