"""Zero-copy sending: the kernel copies from a file or another socket directly to a client's socket."""

from __future__ import annotations

import asyncio
import fcntl
import os
import sys
from contextlib import suppress
from typing import Final

from raftfs.errors import Unavailable
from raftfs.http.dispatcher import slow_client_error
from raftfs.limits import BODY_IDLE_S_MAX
from raftfs.net.file_parts import Descriptor, LocalPart, SocketPart, socket_of

_PIPE_BYTES: Final = 1024 * 1024  # the largest pipe that an unprivileged process may create


class ZeroCopySender:
    """Sends body parts with sendfile and splice. The connection must have neither TLS nor unsent buffered data."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket = socket_of(transport)
        # (read end, write end); splice needs a pipe between two sockets.
        self._pipe: tuple[Descriptor, Descriptor] | None = None

    async def send(self, part: LocalPart | SocketPart) -> None:
        """Send one part. Raises ConnectionError if the client has disconnected, and Unavailable if the source cannot be
        read or the client stalls for BODY_IDLE_S_MAX."""
        if isinstance(part, SocketPart):
            await self._splice(part)
            return
        try:
            sent = await asyncio.to_thread(part.send, self._socket, 0)
            while sent < len(part):
                await self._wait_writable()
                sent = await asyncio.to_thread(part.send, self._socket, sent)
        except ConnectionError:
            raise
        except OSError as error:
            raise Unavailable(f"a chunk of the file is no longer readable: {error}") from error

    async def _splice(self, part: SocketPart) -> None:
        if sys.platform != "linux":
            raise NotImplementedError("``Peer.supports_zero_copy`` is False")
        flags = os.SPLICE_F_NONBLOCK | os.SPLICE_F_MOVE
        read_end, write_end = self._pipe = self._pipe or _create_pipe()
        left = len(part)
        while left:
            try:
                piped = os.splice(part.source.fd, write_end.fd, left, flags=flags)
            except BlockingIOError:
                if await self._wait_readable(part.source, part.silence_s):
                    continue
                piped = 0
            except OSError as error:
                if not part.try_truncate(left):
                    raise _truncated_response_error(left) from error
                return
            if piped == 0:
                if not part.try_truncate(left):
                    raise _truncated_response_error(left)
                return
            left -= piped
            while piped:
                try:
                    piped -= os.splice(read_end.fd, self._socket.fd, piped, flags=flags)
                except BlockingIOError:
                    await self._wait_writable()
            await asyncio.sleep(0)  # yield to other tasks, however fast both connections are

    async def _wait_readable(self, source: Descriptor, silence_s: float | None) -> bool:
        """Wait until ``source`` has data. Return False if none arrives within ``silence_s``."""
        ready = asyncio.Event()
        self._loop.add_reader(source.fd, ready.set)
        try:
            async with asyncio.timeout(silence_s):
                return await ready.wait()
        except TimeoutError:
            return False
        finally:
            self._loop.remove_reader(source.fd)

    async def _wait_writable(self) -> None:
        ready = asyncio.Event()
        self._loop.add_writer(self._socket.fd, ready.set)
        try:
            async with asyncio.timeout(BODY_IDLE_S_MAX):
                await ready.wait()
        except TimeoutError:
            raise slow_client_error() from None
        finally:
            self._loop.remove_writer(self._socket.fd)


def _create_pipe() -> tuple[Descriptor, Descriptor]:
    if sys.platform != "linux":
        raise NotImplementedError
    read_end, write_end = map(Descriptor, os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK))
    # By default, the pipes of a user other than root hold 64 MiB in total. A small pipe is only slower.
    with suppress(PermissionError):
        fcntl.fcntl(write_end.fd, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
    return read_end, write_end


def _truncated_response_error(missing_bytes: int) -> Unavailable:
    return Unavailable(f"the response from a node was cut off: {missing_bytes} bytes are missing")
