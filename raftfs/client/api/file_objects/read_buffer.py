"""The bytes or text that an open file has received and not yet returned."""

import sys
from collections import deque
from collections.abc import Awaitable, Callable
from typing import AnyStr


class ReadBuffer[AnyStr: (bytes, str)]:
    """A queue of pieces, which are joined only when they are taken, so that reading takes linear time.

    ``receive(wanted)`` returns the next piece, of any length, or an empty one at the end of the file. ``wanted`` is
    the length that is known to be needed.
    """

    def __init__(self, newline: AnyStr) -> None:
        self._newline: AnyStr = newline
        self._empty: AnyStr = newline[:0]
        self._pieces: deque[AnyStr] = deque()  # each has unread data
        self._start = 0  # of the unread data in the first piece
        self.length = 0  # of all unread data

    def append(self, piece: AnyStr) -> None:
        if piece:
            self._pieces.append(piece)
            self.length += len(piece)

    def clear(self) -> None:
        self._pieces.clear()
        self._start = 0
        self.length = 0

    def take(self, size: int) -> AnyStr:
        """Remove and return the first ``size`` items, or all if there are fewer."""
        parts = []
        while size > 0 and self._pieces:
            piece = self._pieces[0]
            part = piece[self._start : self._start + size]
            parts.append(part)
            size -= len(part)
            self.length -= len(part)
            self._start += len(part)
            if self._start == len(piece):
                self._pieces.popleft()
                self._start = 0
        return self._empty.join(parts)

    def take_short_line(self) -> AnyStr:
        """Take the next line if it ends before the first piece does, as most do. Otherwise take nothing."""
        if not self._pieces:
            return self._empty
        piece = self._pieces[0]
        start = self._start
        stop = piece.find(self._newline, start, -1) + 1
        if not stop:
            return self._empty
        self._start = stop
        self.length -= stop - start
        return piece[start:stop]

    async def read(self, size: int | None, receive: Callable[[int], Awaitable[AnyStr]]) -> AnyStr:
        if size is None or size < 0:
            size = sys.maxsize
        while self.length < size and (piece := await receive(size - self.length)):
            self.append(piece)
        return self.take(size)

    async def readline(self, size: int | None, receive: Callable[[int], Awaitable[AnyStr]]) -> AnyStr:
        if size is None or size < 0:
            size = sys.maxsize
        length = 0  # of the line, as far as it has been searched
        index = 0
        start = self._start
        while length < size:
            if index == len(self._pieces):
                if not (received := await receive(1)):
                    break
                self.append(received)
            piece = self._pieces[index]
            found = piece.find(self._newline, start, start + size - length)
            if found >= 0:
                return self.take(length + found + 1 - start)
            length += len(piece) - start
            index += 1
            start = 0
        return self.take(size)
