"""Reads a request body into buffers, and checks its length."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TypeAlias

from raftfs import limits
from raftfs.errors import IncompleteBody, InvalidRequest, TooLarge

Content: TypeAlias = bytes | AsyncIterator[bytes]
"""A complete body in memory, or a stream of its pieces."""


class Body:
    """A request body that carries a file's bytes from offset ``start``. ``length`` is its declared length, if known.

    ``size`` and ``position`` are file offsets: where the body will end (None if unknown; at most ``size_max``), and how
    far it has been read.
    """

    def __init__(
        self, content: Content, length: int | None, *, start: int = 0, size_max: int = limits.FILE_BYTES_MAX
    ) -> None:
        self._whole = content if isinstance(content, bytes) else None
        self._pieces = _pieces(content) if isinstance(content, bytes) else content
        self.size_max = size_max
        self.start = self.total = start
        self.size = None if length is None else start + length
        self._unread = memoryview(b"")
        self._reading: asyncio.Timeout | None = None
        self._stopped = False
        self.filled = 0  # bytes read by the last call of fill(), even if it failed
        self.ended = False  # the last byte has been received

    def __repr__(self) -> str:
        return f"<Body, at byte {self.total} of {self.size}>"

    def bound(self, size_max: int) -> None:
        """Lower the limit on the file size. Raise TooLarge if the body is known to exceed it."""
        self.size_max = size_max
        if (size := max(self.size or 0, self.total)) > size_max:
            raise TooLarge(
                f"this request would make the file {size} bytes long, at most {size_max} are allowed",
                outcome="not_applied",
            )

    async def head(self, most: int) -> bytes:
        """Read at most the first ``max_bytes + 1`` bytes, to find out whether the whole body fits ``max_bytes``."""
        if self._whole is not None and len(self._whole) <= most:
            self.ended = True
            self._advance(len(self._whole))
            return self._whole
        buffer = memoryview(bytearray(self.room(most) + 1))
        return bytes(buffer[: await self.fill(buffer)])

    def room(self, most: int) -> int:
        """Return ``max_bytes``, or fewer if the body is known to end sooner."""
        return most if self.size is None else min(most, max(self.size - self.total, 0))

    async def fill(self, buffer: memoryview) -> int:
        """Fill the buffer and return the number of bytes read. A short read means that the body has ``ended``.

        Raises IncompleteBody if the body ends before its declared length or was interrupted, InvalidRequest if it
        exceeds that length, and TooLarge if the file exceeds its size limit.
        """
        self.filled = 0
        while self.filled < len(buffer):
            if not self._unread and not await self._receive():
                break
            part = self._unread[: len(buffer) - self.filled]
            buffer[self.filled : self.filled + len(part)] = part
            self._unread = self._unread[len(part) :]
            self.filled += len(part)
        self._advance(self.filled)
        return self.filled

    async def finish(self) -> None:
        """Raise an error if any byte follows the declared length."""
        if not self.ended and (self._unread or await self._receive()):
            self._advance(len(self._unread))

    def stop(self) -> None:
        """Make the running or the next ``fill`` raise IncompleteBody."""
        self._stopped = True
        if self._reading is not None:
            self._reading.reschedule(asyncio.get_running_loop().time())

    async def _receive(self) -> bool:
        """Wait for the next non-empty piece. Return False at the end of the body."""
        while not self.ended:
            try:
                async with asyncio.timeout(None) as self._reading:
                    if self._stopped:
                        raise TimeoutError
                    self._unread = memoryview(await anext(self._pieces))
            except StopAsyncIteration:
                self.ended = True
            except TimeoutError:
                taken = self.total + self.filled - self.start
                raise IncompleteBody(
                    f"another request took over this upload after {taken} bytes", outcome="not_applied"
                ) from None
            finally:
                self._reading = None
            if self._unread:
                return True
        return False

    def _advance(self, amount: int) -> None:
        self.total += amount
        self.bound(self.size_max)
        if self.size is not None and self.total > self.size:
            raise InvalidRequest(
                f"the request body is longer than its declared {self.size - self.start} bytes", outcome="not_applied"
            )
        if self.ended and self.size is not None and self.total < self.size:
            raise IncompleteBody(
                f"the request body ended after {self.total - self.start} of its declared {self.size - self.start} "
                "bytes",
                outcome="not_applied",
            )


async def _pieces(whole: bytes) -> AsyncIterator[bytes]:
    yield whole
