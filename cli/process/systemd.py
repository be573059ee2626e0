"""Messages to systemd about a server (``sd_notify(3)``): that it is ready, its state, signs of life, and that it stops.

Each message is a datagram with lines ``KEY=value`` to the socket in ``NOTIFY_SOCKET``. Without this variable, nothing
is sent. A message must never delay the server: if the socket does not accept it at once, it is dropped.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from raftfs.errors import ConfigError

log = logging.getLogger("raftfs.systemd")

_STATUS_S: Final = 1.0  # how often to check for a new state
_EXTENSION_S: Final = 30  # time that a loading server asks for each time
_BEATS: Final = 3  # signs of life within the time after which systemd considers the server hung


class ServiceManager:
    """The connection to the service manager that started this process, if there is one. ``environment`` is that of the
    process."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._socket: socket.socket | None = None
        self._status = ""
        self.watchdog_s = _watchdog_s(environment)
        """The service manager kills the process after this time without a sign of life. None if it has no watchdog."""
        if name := environment.get("NOTIFY_SOCKET"):
            self._socket = _connect(name)

    def ready(self) -> None:
        """Report that the server accepts connections."""
        self._send("READY=1")

    def stopping(self) -> None:
        self._send("STOPPING=1", "STATUS=stopping")

    @contextlib.contextmanager
    def reloading(self) -> Iterator[None]:
        """For the ``with`` block that handles SIGHUP. ``systemctl reload`` waits for its end."""
        self._send("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")
        try:
            yield
        finally:
            self._send("READY=1")

    async def ask_for_time(self, loads: Callable[[], bool], describe: Callable[[], str]) -> None:
        """Until cancelled, ask for more time while a server reads its data (``loads``). Reading much data may take
        longer than its unit allows for a start."""
        while self._socket is not None:
            await asyncio.sleep(_STATUS_S)
            if loads():
                self._send(f"EXTEND_TIMEOUT_USEC={_EXTENSION_S * 1_000_000}", f"STATUS={_describe_safely(describe)}")

    async def keep_informed(self, describe: Callable[[], str]) -> None:
        """Until cancelled, send the state that ``describe`` returns (one line for people) and signs of life. These come
        from the event loop, so they stop if it hangs."""
        if self._socket is None:
            return
        period_s = _STATUS_S if self.watchdog_s is None else min(_STATUS_S, self.watchdog_s / _BEATS)
        while True:
            lines = [] if self.watchdog_s is None else ["WATCHDOG=1"]
            if (status := _describe_safely(describe)) != self._status:
                self._status = status
                lines.append(f"STATUS={status}")
            if lines:
                self._send(*lines)
            await asyncio.sleep(period_s)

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
    except Exception:  # a bug here must not let the watchdog kill a server that works
        log.exception("internal error while building the server's status line")
        return "serving; status unavailable, see the log"


def _connect(name: str) -> socket.socket:
    """Return a socket that is connected to ``name``, a path or an abstract name that begins with ``@``. Raises
    ConfigError."""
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


def _watchdog_s(environment: Mapping[str, str]) -> float | None:
    usec, pid = environment.get("WATCHDOG_USEC", ""), environment.get("WATCHDOG_PID", "")
    if not usec.isdecimal() or int(usec) == 0 or (pid and pid != str(os.getpid())):
        return None
    return int(usec) / 1_000_000
