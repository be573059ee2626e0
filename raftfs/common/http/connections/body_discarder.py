"""Discards the rest of a rejected request, because closing a socket with unread data resets the connection. The client
would lose the response, and many clients read none before they have sent their whole body."""

import asyncio
import mmap
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Final

from raftfs.limits import BODY_PIECE_BYTES_MAX, LINGER_S_MAX

_REJECTED_BODY_S_MAX: Final = 60.0  # the body of a request that is not admitted is discarded for at most this long


@cache
def _untouched_buffer() -> mmap.mmap:
    return mmap.mmap(-1, BODY_PIECE_BYTES_MAX)


class BodyDiscarder:
    """Counts down ``missing_bytes``. ``on_timeout`` is called if the client pauses or takes too long. ``close`` it at
    the end."""

    def __init__(self, transport: asyncio.Transport, missing_bytes: int, on_timeout: Callable[[], None]) -> None:
        self._transport = transport
        self.missing_bytes = missing_bytes
        self._on_timeout = on_timeout
        self._timer: asyncio.TimerHandle
        self._watch(_REJECTED_BODY_S_MAX)

    def close(self) -> None:
        self._timer.cancel()

    def feed(self, data: bytes) -> bytes:
        """Take received bytes, and return those that follow the body."""
        rest = data[self.missing_bytes :]
        self.missing_bytes -= len(data) - len(rest)
        self._drop_from_socket()
        return rest

    def _drop_from_socket(self) -> None:
        """Let Linux drop the bytes that have arrived, without copying them."""
        transport = self._transport
        if sys.platform != "linux" or not self.missing_bytes or transport.is_closing():
            return
        if transport.get_extra_info("sslcontext") is not None:
            return
        borrowed = transport.get_extra_info("socket")
        sock = socket.socket(borrowed.family, borrowed.type, borrowed.proto, borrowed.fileno())
        size = min(self.missing_bytes, BODY_PIECE_BYTES_MAX)
        try:
            with suppress(OSError):  # nothing has arrived, or the transport finds the same error
                self.missing_bytes -= sock.recv_into(_untouched_buffer(), size, socket.MSG_TRUNC | socket.MSG_DONTWAIT)
        finally:
            sock.detach()

    def _watch(self, left_s: float) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(LINGER_S_MAX, self._check_progress, self.missing_bytes, left_s - LINGER_S_MAX)

    def _check_progress(self, missing_before: int, left_s: float) -> None:
        if self.missing_bytes < missing_before and left_s > 0:
            self._watch(left_s)
        else:
            self._on_timeout()
