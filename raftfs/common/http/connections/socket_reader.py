"""Reads a long request body in larger pieces than the event loop's transport, which copies at most 256 KB at a time.

Each piece costs CPU time in every layer that it passes, and the most where it is handed to a thread.
"""

import asyncio
import os
import time
from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from raftfs.limits import BODY_PIECE_BYTES_MAX, BODY_READ_AHEAD_BYTES_MAX, WRITE_SLICE_BYTES

LARGE_PIECE_BODIES_MAX: Final = 4  # per process; the pieces of further bodies have at most BODY_READ_AHEAD_BYTES_MAX

_QUICK_HANDLER_S: Final = 0.1  # for one piece

_readers_with_large_pieces: Final = WeakSet["SocketReader"]()
"""A handler retains its last piece while its client stalls, so few may exceed BODY_READ_AHEAD_BYTES_MAX."""


class SocketReader:
    """Reads from the socket of a transport that has no TLS. The pieces grow while their handler takes them quickly.
    They stay small if it relays them over a slow link, where each one counts as progress. ``close`` it at the end."""

    def __init__(self, transport: asyncio.Transport, clock: Callable[[], float] = time.monotonic) -> None:
        self._transport = transport
        self._clock = clock
        self.piece_bytes = WRITE_SLICE_BYTES
        self._delivered_s = 0.0

    def record_delivery(self, size: int, *, is_last: bool) -> None:
        """Record that the handler has taken a piece, from this reader or from the transport."""
        self._delivered_s = self._clock()
        if size <= BODY_READ_AHEAD_BYTES_MAX and not is_last:
            _readers_with_large_pieces.discard(self)

    def adapt_piece_size(self) -> None:
        """Call this when the handler asks for its next piece."""
        if self._clock() - self._delivered_s < _QUICK_HANDLER_S:
            self._grow_pieces()
        else:
            self.piece_bytes = WRITE_SLICE_BYTES

    def read(self, size_max: int) -> bytes:
        """Return bytes that have already arrived, or none. The transport must be paused. It finds the end of the
        connection itself when it is resumed."""
        if self._transport.is_closing():  # the descriptor may already belong to another file
            return b""
        try:
            return os.read(self._transport.get_extra_info("socket").fileno(), min(self.piece_bytes, size_max))
        except OSError:
            return b""

    def _grow_pieces(self) -> None:
        self.piece_bytes = min(2 * self.piece_bytes, BODY_PIECE_BYTES_MAX)
        if self.piece_bytes <= BODY_READ_AHEAD_BYTES_MAX or self in _readers_with_large_pieces:
            return
        # Only a few, because a handler retains its last piece while its client stalls.
        if len(_readers_with_large_pieces) < LARGE_PIECE_BODIES_MAX:
            _readers_with_large_pieces.add(self)
        else:
            self.piece_bytes = BODY_READ_AHEAD_BYTES_MAX

    def close(self) -> None:
        _readers_with_large_pieces.discard(self)
