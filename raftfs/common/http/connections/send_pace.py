"""Keeps little of a streamed response in the buffers of its connection, until the client has proved to be fast.

Linux lets a socket queue megabytes. A thousand slow clients would use up the memory that all TCP connections of the
machine share, and each would seem to accept nothing for minutes.
"""

import asyncio
from typing import Final

from raftfs.common.net.client_pace import ClientPace
from raftfs.common.net.sockets import limit_unsent_bytes
from raftfs.limits import CHUNK_BYTES, SLOW_CLIENT_BLOCK_BYTES, WRITE_SLICE_BYTES

UNSENT_BYTES_MAX: Final = 128 * 1024  # in the socket of a response, until its client has proved to be fast


class SendPace(ClientPace):
    """The pace of one response of ``size`` bytes, if known. ``close`` it at the end."""

    def __init__(self, transport: asyncio.Transport, size: int | None) -> None:
        super().__init__()
        self._transport = transport
        self._fast_bytes = 0  # accepted since the client was last found slow
        self._is_limited = False
        self._limit_buffers(size is None or size > WRITE_SLICE_BYTES)

    def slice_bytes(self) -> int:
        """Return how much to write at once. The buffers of a TLS connection grow to that size, and never shrink."""
        return SLOW_CLIENT_BLOCK_BYTES if self._is_limited else WRITE_SLICE_BYTES

    def record(self, size: int) -> None:
        super().record(size)
        self._fast_bytes = self._fast_bytes + size if self.is_fast else 0
        # A frontend or gateway accepts the first megabyte at once, even if its own client is slow.
        if self._fast_bytes >= CHUNK_BYTES // 2:
            self._limit_buffers(False)

    def close(self) -> None:
        self.on_slow = None
        self._limit_buffers(False)

    def _limit_buffers(self, is_limited: bool) -> None:
        if is_limited == self._is_limited or self._transport.is_closing():
            return
        self._is_limited = is_limited
        if self._transport.get_extra_info("sslcontext") is not None:
            self._transport.set_write_buffer_limits(SLOW_CLIENT_BLOCK_BYTES if is_limited else None)
        if (sock := self._transport.get_extra_info("socket")) is not None:
            limit_unsent_bytes(sock, UNSENT_BYTES_MAX if is_limited else 0)
