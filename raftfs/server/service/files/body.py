"""The body of a request, read into buffers of a chosen size, with its length checked."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TypeAlias

from raftfs import limits
from raftfs.errors import IncompleteBody, InvalidRequest, TooLarge

Content: TypeAlias = bytes | AsyncIterator[bytes]
"""A whole body that is in memory already, or its pieces as they arrive."""


class Body:
    """The bytes of a file from offset ``start`` on, as a request brings them. ``length``: the announced length, None if
    unknown.

    ``size`` and ``total`` are offsets in the file: ``size`` is where the body will end (None if unknown), at most
    ``size_max``; ``total`` is how far it was read, start <= total.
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
        self.filled = 0  # bytes that the last call of fill() got, even if it failed
        self.ended = False  # True once the last byte was received

    def __repr__(self) -> str:
        return f"<Body, at byte {self.total} of {self.size}>"

    def bound(self, size_max: int) -> None:
        """Lower the limit for the file's size. Raises TooLarge if the body is known to exceed it."""
        self.size_max = size_max
        if (size := max(self.size or 0, self.total)) > size_max:
            raise TooLarge(
                f"this request would make the file {size} bytes long, at most {size_max} are allowed",
                outcome="not_applied",
            )

    async def head(self, most: int) -> bytes:
        """Return the first bytes: the whole body if it has at most ``most`` bytes, else one more than that. Raises as
        ``fill``."""
        if self._whole is not None and len(self._whole) <= most:
            self.ended = True
            self._advance(len(self._whole))
            return self._whole
        buffer = memoryview(bytearray(self.room(most) + 1))
        return bytes(buffer[: await self.fill(buffer)])

    def room(self, most: int) -> int:
        """Return the size of a buffer for the next bytes: ``most``, or less if the body is known to end earlier."""
        return most if self.size is None else min(most, max(self.size - self.total, 0))

    async def fill(self, buffer: memoryview) -> int:
        """Fill the buffer and return how many bytes it got: fewer than its length only at the body's end, where
        ``ended`` is set.

        Raises IncompleteBody if the body ends before its announced length or was stopped, InvalidRequest if it goes on
        after that length, TooLarge if the file gets too long.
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
        """Check that no byte follows the announced length."""
        if not self.ended and (self._unread or await self._receive()):
            self._advance(len(self._unread))

    def stop(self) -> None:
        """Stop waiting for bytes: the running or next ``fill`` raises IncompleteBody."""
        self._stopped = True
        if self._reading is not None:
            self._reading.reschedule(asyncio.get_running_loop().time())

    async def _receive(self) -> bool:
        """Wait for the next piece that is not empty; False at the body's end."""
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
