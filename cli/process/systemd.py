"""systemd notifications (``sd_notify(3)``): readiness, status, watchdog pings and shutdown.

Each is a datagram of ``KEY=value`` lines to ``NOTIFY_SOCKET``; nothing is sent if that variable is unset. A
notification must never block the server, so it is dropped if the socket cannot accept it immediately.
"""

import asyncio
import contextlib
import logging
import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Final, Self

from raftfs.errors import ConfigError

log = logging.getLogger("raftfs.systemd")

_POLL_S: Final = 1.0  # how often to check for a new status
_EXTRA_TIME_S: Final = 30  # requested repeatedly while a server loads its data
_PINGS_PER_TIMEOUT: Final = 3


class SystemdNotifier:
    """Sends notifications to the service manager that started this process, if there is one."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._socket: socket.socket | None = None
        self._status = ""
        self.watchdog_s = _watchdog_timeout_s(environment)
        """The service manager kills the process after this long without a ping. None if there is no watchdog."""
        if name := environment.get("NOTIFY_SOCKET"):
            self._socket = _connect_notify_socket(name)

    @classmethod
    def for_worker(cls, supervisor: socket.socket, watchdog_s: float) -> Self:
        """Return a notifier that reports to a supervisor instead, on a connected datagram socket."""
        notifier = cls({})
        notifier._socket = supervisor
        notifier.watchdog_s = watchdog_s
        return notifier

    def notify_ready(self) -> None:
        self._send("READY=1")

    def notify_stopping(self) -> None:
        self._send("STOPPING=1", "STATUS=stopping")

    def notify_reloading(self) -> None:
        """``systemctl reload`` waits for the next ``notify_ready``."""
        self._send("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")

    @contextlib.contextmanager
    def reloading(self) -> Iterator[None]:
        """Report a reload for the duration of the block."""
        self.notify_reloading()
        try:
            yield
        finally:
            self.notify_ready()

    async def extend_timeout(self, is_loading: Callable[[], bool], describe: Callable[[], str]) -> None:
        """Keep extending systemd's start timeout while the server loads its data, which can take longer than that."""
        while self._socket is not None:
            await asyncio.sleep(_POLL_S)
            if is_loading():
                self._send(f"EXTEND_TIMEOUT_USEC={_EXTRA_TIME_S * 1_000_000}", f"STATUS={_describe_safely(describe)}")

    async def send_status_and_pings(self, describe: Callable[[], str]) -> None:
        """Send status changes and watchdog pings until cancelled. The pings stop if the event loop hangs."""
        if self._socket is None:
            return
        period_s = _POLL_S if self.watchdog_s is None else min(_POLL_S, self.watchdog_s / _PINGS_PER_TIMEOUT)
        while True:
            self.send_status_and_ping(_describe_safely(describe))
            await asyncio.sleep(period_s)

    def send_status_and_ping(self, status: str) -> None:
        """Send ``status`` if it has changed, and a ping if there is a watchdog."""
        lines = [] if self.watchdog_s is None else ["WATCHDOG=1"]
        if status != self._status:
            self._status = status
            lines.append(f"STATUS={status}")
        if lines:
            self._send(*lines)

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _send(self, *lines: str) -> None:
        if self._socket is None:
            return
        try:
            self._socket.send("\n".join(lines).encode())
        except OSError as error:
            log.warning("could not send %s to the service manager: %s", lines[0], error.strerror)


def _describe_safely(describe: Callable[[], str]) -> str:
    try:
        return describe()
    except Exception:  # a bug here must not make the watchdog kill a healthy server
        log.exception("internal error while building the server's status line")
        return "serving; status unavailable, see the log"


def _connect_notify_socket(name: str) -> socket.socket:
    """Connect to ``name``, a socket path or an abstract name that starts with ``@``. Raises ConfigError."""
    if name[0] not in "/@":
        raise ConfigError(f"NOTIFY_SOCKET={name} is neither a path nor an abstract name (@...)")
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    connection.setblocking(False)
    try:
        connection.connect("\0" + name[1:] if name.startswith("@") else name)
    except OSError as error:
        connection.close()
        raise ConfigError(f"NOTIFY_SOCKET={name}: {error.strerror or error}") from error
    return connection


def _watchdog_timeout_s(environment: Mapping[str, str]) -> float | None:
    usec, pid = environment.get("WATCHDOG_USEC", ""), environment.get("WATCHDOG_PID", "")
    if not usec.isdecimal() or int(usec) == 0 or (pid and pid != str(os.getpid())):
        return None
    return int(usec) / 1_000_000
