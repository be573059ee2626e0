"""Detects whether a client that has stopped sending is still waiting for its response.

A closed connection looks like a half-closed one until the server sends data, which a closed one answers with a reset.
Every response starts with the same bytes, so those are sent early, one at a time, while the request is being handled.
"""

import asyncio
import select
import sys
from collections.abc import Iterable
from typing import Any, Final, cast

READ_METHODS: Final = frozenset({"GET", "HEAD", "PROPFIND"})
"""Methods that are cancelled when the client disconnects. Writes run to completion: a retry may look up the outcome."""

_POLLRDHUP: Final = 0x2000  # Linux's value, which some builds of Python do not define
_RESPONSE_PREFIX: Final = b"HTTP/1."
_FIRST_DELAY_S: Final = 0.05
_BACKOFF_FACTOR: Final = 1.5


class _DisconnectProbeTransport:
    """A transport that detects a disconnect by sending the start of the response early, and omits those bytes later."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._sent_bytes = 0
        self._timer: asyncio.TimerHandle | None = None  # None once the response has started
        self._schedule_probe()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _schedule_probe(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(
            _FIRST_DELAY_S * _BACKOFF_FACTOR**self._sent_bytes, self._probe
        )

    def _probe(self) -> None:
        if self._sent_bytes < len(_RESPONSE_PREFIX) and not self._transport.is_closing():
            self._transport.write(_RESPONSE_PREFIX[self._sent_bytes : self._sent_bytes + 1])
            self._sent_bytes += 1
            self._schedule_probe()

    def write(self, data: bytes) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer, data = None, data[self._sent_bytes :]
        self._transport.write(data)

    def writelines(self, pieces: Iterable[bytes]) -> None:
        self.write(b"".join(pieces))


def wrap_with_disconnect_probe(transport: asyncio.Transport) -> asyncio.Transport:
    """Wrap the transport of a half-closed connection, so that a disconnected client is soon reported as a lost
    connection. The next write must be the start of a response."""
    return cast(asyncio.Transport, _DisconnectProbeTransport(transport))


def has_stopped_sending(transport: asyncio.Transport) -> bool:
    """Return True if the client has closed at least its side of the connection. On Linux, this works even if the
    transport is paused, or has not yet read the data before the end."""
    if transport.is_closing():
        return True
    sock = transport.get_extra_info("socket")
    if sys.platform != "linux" or sock is None:
        return False
    poll = select.poll()
    poll.register(sock.fileno(), _POLLRDHUP)
    return bool(poll.poll(0))
