"""Zero-copy sending: the kernel copies from a file or another socket directly to a client's socket."""

import asyncio
import fcntl
import logging
import os
import socket
import sys
from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from raftfs.common.http.dispatcher import slow_client_error
from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.file_parts import Descriptor, LocalPart, SocketPart, socket_of
from raftfs.common.thread_pool import to_thread
from raftfs.errors import Unavailable
from raftfs.limits import RESPONSE_IDLE_S_MAX, SLOW_CLIENT_BLOCK_BYTES

_log = logging.getLogger(__name__)

_PIPE_BYTES: Final = 1024 * 1024  # the largest pipe that an unprivileged process may create


class _Pipe(NamedTuple):
    read_end: Descriptor
    write_end: Descriptor


class ZeroCopySender:
    """Sends body parts with sendfile and splice. The connection must have neither TLS nor unsent buffered data.

    splice needs a pipe between the two sockets. Only a fast client gets one, because all pipes of a user share a quota.
    The bytes for other clients are copied in small blocks.
    """

    def __init__(self, transport: asyncio.Transport, pace: ClientPace) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket = socket_of(transport)
        self._pace = pace
        pace.on_slow = self._give_up_pipe
        self._pipe: _Pipe | None = None
        self._piped_bytes = 0
        self._unsent = memoryview(b"")  # empty while there are bytes in the pipe

    async def send(self, part: LocalPart | SocketPart) -> int:
        """Send one part, and return the number of bytes sent. Raises ConnectionError if the client has disconnected,
        and Unavailable if the source cannot be read or the client stalls for RESPONSE_IDLE_S_MAX."""
        if isinstance(part, SocketPart):
            await self._relay(part)
            return len(part)
        try:
            while True:
                before = part.sent_bytes
                await to_thread(part.send, self._socket)
                self._pace.record(part.sent_bytes - before)
                if part.is_finished:
                    return part.sent_bytes
                await self._wait_writable()
        except ConnectionError:
            raise
        except OSError as error:
            raise Unavailable(f"a chunk of the file is no longer readable: {error}") from error

    def abort(self) -> None:
        """End the connection after a failure. Aborting the transport is not enough: the error's traceback may keep the
        duplicate of its socket open until the next garbage collection, and the client would wait that long."""
        connection = socket.socket(fileno=self._socket.fd)
        with suppress(OSError):  # the client has already disconnected
            connection.shutdown(socket.SHUT_RDWR)
        connection.detach()

    async def _relay(self, part: SocketPart) -> None:
        left = len(part)
        while left:
            try:
                received = self._receive(part.source, left)
            except BlockingIOError:
                if await part.wait_readable():
                    continue
                received = 0
            except OSError:
                received = 0
            if received == 0:
                part.truncate(left)
                return
            left -= received
            while self._piped_bytes or self._unsent:
                try:
                    self._pace.record(self._send_received())
                except BlockingIOError:
                    await self._wait_writable()
            await asyncio.sleep(0)  # yield to other tasks, however fast both connections are

    def _receive(self, source: Descriptor, size_max: int) -> int:
        """Take bytes from the source, and return how many. Raises OSError."""
        if not self._pace.is_fast:
            block_bytes = SLOW_CLIENT_BLOCK_BYTES if self._pace.is_slow else 2 * SLOW_CLIENT_BLOCK_BYTES
            self._unsent = memoryview(os.read(source.fd, min(size_max, block_bytes)))
            return len(self._unsent)
        self._pipe = self._pipe or _create_pipe()
        self._piped_bytes = _splice(source, self._pipe.write_end, size_max)
        return self._piped_bytes

    def _send_received(self) -> int:
        if self._pipe is not None and self._piped_bytes:
            sent = _splice(self._pipe.read_end, self._socket, self._piped_bytes)
            self._piped_bytes -= sent
        else:
            sent = os.write(self._socket.fd, self._unsent)
            self._unsent = self._unsent[sent:]
        return sent

    def _give_up_pipe(self) -> None:
        if self._pipe is not None and self._piped_bytes:
            self._unsent = memoryview(os.read(self._pipe.read_end.fd, self._piped_bytes))
            assert len(self._unsent) == self._piped_bytes, "one read empties a pipe"
        self._pipe = None
        self._piped_bytes = 0

    async def _wait_writable(self) -> None:
        ready = asyncio.Event()
        self._loop.add_writer(self._socket.fd, ready.set)
        try:
            async with asyncio.timeout(RESPONSE_IDLE_S_MAX):
                with self._pace:
                    await ready.wait()
        except TimeoutError:
            raise slow_client_error() from None
        finally:
            self._loop.remove_writer(self._socket.fd)


def _splice(source: Descriptor, target: Descriptor, size_max: int) -> int:
    if sys.platform != "linux":
        raise NotImplementedError("``Peer.supports_zero_copy`` is False")
    return os.splice(source.fd, target.fd, size_max, flags=os.SPLICE_F_NONBLOCK | os.SPLICE_F_MOVE)


def _create_pipe() -> _Pipe:
    if sys.platform != "linux":
        raise NotImplementedError
    read_end, write_end = map(Descriptor, os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK))
    # By default, the pipes of a user other than root hold 64 MiB in total. A small pipe is only slower.
    try:
        fcntl.fcntl(write_end.fd, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
    except PermissionError:
        _log_small_pipe_once()
    return _Pipe(read_end, write_end)


@cache
def _log_small_pipe_once() -> None:
    _log.info("some downloads take more CPU time, because fs.pipe-user-pages-soft or fs.pipe-max-size limits pipes")
