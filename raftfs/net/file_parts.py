"""Parts of HTTP bodies that the kernel copies from a file or a socket to a client, without this process reading
them."""

from __future__ import annotations

import asyncio
import errno
import os
import select
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Final

_WAIT_MS_MAX: Final = 10
_waiting: Final = threading.BoundedSemaphore(2)
"""Threads that wait for a client, as a change of threads takes longer than a quick client."""


class Descriptor:
    """An open file or socket, closed when the last reference to it is gone. A thread may still use it for a request
    that was cancelled; if it were closed earlier, its number could already belong to another file."""

    __slots__ = ("fd",)

    def __init__(self, fd: int) -> None:
        self.fd = fd

    def __del__(self) -> None:
        os.close(self.fd)


class LocalPart(ABC):
    """A part of a body that this process has, and that a thread sends. Its methods block."""

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def read(self) -> bytes:
        """Return all bytes of the part. Raises OSError."""

    @abstractmethod
    def _send_some(self, socket: Descriptor, sent: int) -> int:
        """Send some of the bytes after the first ``sent`` ones. Raises OSError."""

    def send(self, socket: Descriptor, sent: int) -> int:
        """Send the bytes after the first ``sent`` ones to a non-blocking socket, until the client does not receive them
        at once.

        Returns the number of bytes that are sent by now. Raises OSError, and ConnectionError if the client closed the
        connection.
        """
        while sent < len(self):
            try:
                sent += self._send_some(socket, sent)
            except BlockingIOError:
                if not _takes_more(socket):
                    break
        return sent


class FilePart(LocalPart):
    """A part of an open file, which the kernel sends: ``size`` bytes from ``start`` on. ``on_damage`` is called, in any
    thread, if they cannot be read."""

    def __init__(self, file: Descriptor, start: int, size: int, on_damage: Callable[[], None]) -> None:
        self._file, self._start, self._size = file, start, size
        self._on_damage = on_damage

    def __len__(self) -> int:
        return self._size

    def read(self) -> bytes:
        try:
            data = os.pread(self._file.fd, self._size, self._start)
            if len(data) != self._size:
                raise _too_short()
        except OSError:
            self._on_damage()
            raise
        return data

    def _send_some(self, socket: Descriptor, sent: int) -> int:
        try:
            step = os.sendfile(socket.fd, self._file.fd, self._start + sent, self._size - sent)
            if step == 0:
                raise _too_short()
        except (BlockingIOError, ConnectionError):
            raise
        except OSError:
            self._on_damage()
            raise
        return step


class MemoryPart(LocalPart):
    """A part in a buffer. If it can be written, it is used again when the next part is asked for."""

    def __init__(self, data: memoryview) -> None:
        self.data = data

    def __len__(self) -> int:
        return len(self.data)

    def read(self) -> bytes:
        return bytes(self.data)

    def _send_some(self, socket: Descriptor, sent: int) -> int:
        return os.write(socket.fd, self.data[sent:])


def _takes_more(socket: Descriptor) -> bool:
    """Wait for a moment until the client has received something; returns False if it has not, or if too many threads
    wait already."""
    if not _waiting.acquire(blocking=False):
        return False
    try:
        poll = select.poll()
        poll.register(socket.fd, select.POLLOUT)
        return bool(poll.poll(_WAIT_MS_MAX))
    finally:
        _waiting.release()


def socket_of(transport: asyncio.Transport) -> Descriptor:
    """Return a duplicate of the socket of a connection without TLS. The event loop does not allow watching its own
    descriptor."""
    return Descriptor(os.dup(transport.get_extra_info("socket").fileno()))


class SocketPart:
    """A part of a body that arrives on another connection: its next ``size`` bytes. The connection has no other reader
    meanwhile.

    With ``silence_s``, the part ends early if that connection is closed or brings nothing for so long; its creator then
    gets the missing bytes from another node.
    """

    def __init__(self, source: Descriptor, size: int, silence_s: float | None = None) -> None:
        self.source, self._size, self.silence_s = source, size, silence_s

    def __len__(self) -> int:
        return self._size

    def shorten(self, missing: int) -> bool:
        """End the part ``missing`` bytes early. Return False if it must not end early."""
        if self.silence_s is None:
            return False
        self._size -= missing
        return True


def _too_short() -> OSError:
    return OSError(errno.EIO, "a data file was truncated while it was being sent")
