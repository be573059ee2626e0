"""Reads little more than the head of an upload that will probably have to wait.

The event loop reads up to 256 KiB at once, which a queued request would hold for seconds. A body that stays in the
socket is not copied either if it is rejected.
"""

import asyncio
from typing import Final

_READ_BYTES: Final = 4 * 1024


class ShortRead(asyncio.BufferedProtocol):
    """Replaces the protocol of an idle connection without TLS for one read."""

    def __init__(self, transport: asyncio.Transport, protocol: asyncio.Protocol) -> None:
        self._transport = transport
        self._protocol = protocol
        self._buffer = bytearray()

    def get_buffer(self, sizehint: int) -> bytearray:
        self._buffer = bytearray(_READ_BYTES)  # only now, because thousands of connections may be idle
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        switch_protocol(self._transport, self._protocol)
        self._protocol.data_received(bytes(self._buffer[:nbytes]))

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)


def switch_protocol(transport: asyncio.Transport, protocol: asyncio.BaseProtocol) -> None:
    """uvloop chooses between buffered and ordinary reads only when it starts reading."""
    transport.pause_reading()
    transport.set_protocol(protocol)
    transport.resume_reading()
