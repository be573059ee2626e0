"""Finds out whether a client that has stopped sending still waits for its response.

A client that has closed its connection looks like one that has only shut down its sending side. They differ once the
server sends: the first responds with a reset. Every response begins with the same bytes, so these are sent ahead, one
at a time, while the request is still being processed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final, cast

READ_METHODS: Final = frozenset({"GET", "HEAD", "PROPFIND"})
"""Requests that are cancelled when their client has gone. Writes are completed, as a retry may look up the outcome."""

_PREFIX: Final = b"HTTP/1."
_FIRST_DELAY_S: Final = 0.05
_BACKOFF: Final = 1.5


class _ProbingTransport:
    """Wraps a transport, sends ``_PREFIX`` ahead, and omits what it has sent from the next response."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._sent = 0
        self._timer: asyncio.TimerHandle | None = None  # None once the response has begun
        self._schedule()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _schedule(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_FIRST_DELAY_S * _BACKOFF**self._sent, self._probe)

    def _probe(self) -> None:
        if self._sent < len(_PREFIX) and not self._transport.is_closing():
            self._transport.write(_PREFIX[self._sent : self._sent + 1])
            self._sent += 1
            self._schedule()

    def write(self, data: bytes) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer, data = None, data[self._sent :]
        self._transport.write(data)

    def writelines(self, pieces: Iterable[bytes]) -> None:
        self.write(b"".join(pieces))


def probing(transport: asyncio.Transport) -> asyncio.Transport:
    """Return a replacement for the transport of a half-closed connection on which the next bytes begin a response. If
    the client has gone, the connection is soon reported as lost."""
    return cast(asyncio.Transport, _ProbingTransport(transport))
