"""Parts of HTTP bodies that the kernel copies from a file or socket to a client, bypassing this process."""

import asyncio
import errno
import os
import select
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final, TypeAlias

WaitLimit: TypeAlias = Callable[[], AbstractAsyncContextManager[object]]
"""Returns a context for one wait for data, which raises TimeoutError if the source is silent for too long."""

_POLL_MS_MAX: Final = 10
_polling_threads: Final = threading.BoundedSemaphore(2)
"""Limits the threads that wait for a client. Waiting briefly for a fast client is cheaper than switching threads."""


class Descriptor:
    """A file descriptor that is closed when its last reference is dropped. A thread may still be using it for a
    cancelled request; if it were closed earlier, its number could be reused for another file."""

    __slots__ = ("fd",)

    def __init__(self, fd: int) -> None:
        self.fd = fd

    def __del__(self) -> None:
        os.close(self.fd)


class LocalPart(ABC):
    """A part of a body that is available locally. ``read`` and ``send`` block, so they must run in a thread.

    Its producer may ``revoke`` it while it waits for a slow client. The part then ends after ``sent_bytes``, and the
    producer's next part continues there.
    """

    sent_bytes = 0
    _is_revoked = False

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def read(self) -> bytes:
        """Return all bytes of the part. Raises OSError."""

    @abstractmethod
    def _send_some(self, socket: Descriptor, sent: int) -> int:
        """Send some bytes from offset ``sent`` on, and return how many. Raises OSError."""

    @property
    def is_finished(self) -> bool:
        return self._is_revoked or self.sent_bytes >= len(self)

    def revoke(self) -> None:
        self._is_revoked = True

    def send(self, socket: Descriptor) -> None:
        """Continue sending to a non-blocking socket, until the part ends or the client stalls. Raises OSError, or
        ConnectionError if the client has disconnected."""
        while not self.is_finished:
            try:
                self.sent_bytes += self._send_some(socket, self.sent_bytes)
            except BlockingIOError:
                if not _wait_briefly_for_writable(socket):
                    break


class FilePart(LocalPart):
    """A body part of ``size`` bytes from offset ``start`` of an open file, sent with sendfile. ``on_corruption`` is
    called, from any thread, if the bytes cannot be read."""

    def __init__(self, file: Descriptor, start: int, size: int, on_corruption: Callable[[], None]) -> None:
        self._file, self._start, self._size = file, start, size
        self._on_corruption = on_corruption

    def __len__(self) -> int:
        return self._size

    def read(self) -> bytes:
        try:
            data = os.pread(self._file.fd, self._size, self._start)
            if len(data) != self._size:
                raise _truncated_file_error()
        except OSError:
            self._on_corruption()
            raise
        return data

    def _send_some(self, socket: Descriptor, sent: int) -> int:
        try:
            step = os.sendfile(socket.fd, self._file.fd, self._start + sent, self._size - sent)
            if step == 0:
                raise _truncated_file_error()
        except BlockingIOError, ConnectionError:
            raise
        except OSError:
            self._on_corruption()
            raise
        return step


class MemoryPart(LocalPart):
    """A body part in memory. Revoking it frees the memory."""

    def __init__(self, data: memoryview) -> None:
        self._data = data
        self._size = len(data)

    def __len__(self) -> int:
        return self._size

    def read(self) -> bytes:
        return bytes(self._data)

    def revoke(self) -> None:
        super().revoke()
        self._data = memoryview(b"")

    def _send_some(self, socket: Descriptor, sent: int) -> int:
        return os.write(socket.fd, self._data[sent:])


def _wait_briefly_for_writable(socket: Descriptor) -> bool:
    """Poll until the socket is writable. Return False on timeout, or if too many threads are already polling."""
    if not _polling_threads.acquire(blocking=False):
        return False
    try:
        poll = select.poll()
        poll.register(socket.fd, select.POLLOUT)
        return bool(poll.poll(_POLL_MS_MAX))
    finally:
        _polling_threads.release()


def socket_of(transport: asyncio.Transport) -> Descriptor:
    """Duplicate the socket of a non-TLS transport, because the event loop forbids watching the original descriptor."""
    return Descriptor(os.dup(transport.get_extra_info("socket").fileno()))


class SocketPart:
    """A body part that consists of the next ``size`` bytes of the socket ``source``, which must have no other reader.

    The part ends early when ``source`` closes or exceeds ``wait_limit``. The code that created the part must check its
    length afterwards, and either fetch the missing bytes from another node or raise an error.
    """

    def __init__(self, source: Descriptor, size: int, wait_limit: WaitLimit) -> None:
        self.source = source
        self._size = size
        self._wait_limit = wait_limit

    def __len__(self) -> int:
        return self._size

    async def wait_readable(self) -> bool:
        """Wait until ``source`` has data. Return False if none arrives in time."""
        loop = asyncio.get_running_loop()
        ready = asyncio.Event()
        loop.add_reader(self.source.fd, ready.set)
        try:
            async with self._wait_limit():
                return await ready.wait()
        except TimeoutError:
            return False
        finally:
            loop.remove_reader(self.source.fd)

    def truncate(self, missing: int) -> None:
        """Shorten the part by ``missing`` bytes."""
        self._size -= missing


def _truncated_file_error() -> OSError:
    return OSError(errno.EIO, "a data file was truncated while it was being sent")
