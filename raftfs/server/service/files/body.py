"""Reads a request body into buffers, and checks its length."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import TypeAlias

from raftfs import limits
from raftfs.errors import IncompleteBody, InvalidRequest, TooLarge
from raftfs.net.buffers import new_buffer

BodySource: TypeAlias = bytes | AsyncIterator[bytes]
"""A complete body in memory, or a stream of its pieces."""


class UploadBody:
    """A request body that carries a file's bytes from offset ``start``, with the declared ``length``, if any. ``size``
    (None if unknown; at most ``size_max``) is the file offset of its end; ``position``, of the next read."""

    def __init__(
        self, content: BodySource, length: int | None, *, start: int = 0, size_max: int = limits.FILE_BYTES_MAX
    ) -> None:
        self._in_memory = content if isinstance(content, bytes) else None
        self._pieces = _as_stream(content) if isinstance(content, bytes) else content
        self.size_max = size_max
        self.start = self.position = start
        self.size = None if length is None else start + length
        self._unread = self._received = memoryview(b"")
        self._read_timeout: asyncio.Timeout | None = None
        self._stopped = False
        self.filled = 0  # bytes read by the last call of fill(), even if it failed
        self.ended = False  # the last byte has been received

    def __repr__(self) -> str:
        return f"<UploadBody, at byte {self.position} of {self.size}>"

    def limit_size(self, size_max: int) -> None:
        """Lower the limit on the file size. Raise TooLarge if the body is known to exceed it."""
        self.size_max = size_max
        if (size := max(self.size or 0, self.position)) > size_max:
            raise TooLarge(
                f"this request would make the file {size} bytes long, at most {size_max} are allowed",
                outcome="not_applied",
            )

    async def read_head(self, max_bytes: int) -> bytes:
        """Read at most the first ``max_bytes + 1`` bytes, to find out whether the whole body fits ``max_bytes``."""
        if self._in_memory is not None and len(self._in_memory) <= max_bytes:
            self.ended = True
            self._advance_and_check_length(len(self._in_memory))
            return self._in_memory
        buffer = memoryview(bytearray(self.next_read_size(max_bytes) + 1))
        return bytes(buffer[: await self.fill(buffer)])

    async def read_all(self) -> bytes | memoryview:
        """Read a whole body of known length, without a copy if it is in memory. Raises like ``fill``. After
        IncompleteBody, ``rewound`` still has the bytes that were received."""
        assert self.size is not None
        if self._in_memory is not None:
            return await self.read_head(len(self._in_memory))
        self._received = new_buffer(self.size - self.position)
        await self.fill(self._received)
        await self.require_end_of_body()
        return self._received

    def rewound(self, error: IncompleteBody) -> UploadBody:
        """Return a body that repeats a failed ``read_all``: it yields the bytes received, and then raises ``error``."""

        async def pieces() -> AsyncIterator[bytes]:
            yield bytes(self._received[: self.filled])
            raise error

        return UploadBody(pieces(), self.size, size_max=self.size_max)

    def next_read_size(self, max_bytes: int) -> int:
        """Return ``max_bytes``, or fewer if the body is known to end sooner."""
        return max_bytes if self.size is None else min(max_bytes, max(self.size - self.position, 0))

    async def fill(self, buffer: memoryview, is_overdue: Callable[[], bool] | None = None) -> int:
        """Fill the buffer and return the number of bytes read. A short read means that the body has ``ended``, or that
        ``is_overdue`` returned True after some bytes were read.

        Raises IncompleteBody if the body ends before its declared length or was interrupted, InvalidRequest if it
        exceeds that length, and TooLarge if the file exceeds its size limit.
        """
        self.filled = 0
        while self.filled < len(buffer):
            if not self._unread and not await self._try_receive_piece():
                break
            part = self._unread[: len(buffer) - self.filled]
            buffer[self.filled : self.filled + len(part)] = part
            self._unread = self._unread[len(part) :]
            self.filled += len(part)
            if is_overdue is not None and is_overdue():
                break
        self._advance_and_check_length(self.filled)
        return self.filled

    async def require_end_of_body(self) -> None:
        if not self.ended and (self._unread or await self._try_receive_piece()):
            self._advance_and_check_length(len(self._unread))

    def interrupt(self) -> None:
        """Make the running or the next ``fill`` raise IncompleteBody."""
        self._stopped = True
        if self._read_timeout is not None:
            self._read_timeout.reschedule(asyncio.get_running_loop().time())

    async def _try_receive_piece(self) -> bool:
        """Wait for the next non-empty piece. Return False at the end of the body."""
        while not self.ended:
            try:
                async with asyncio.timeout(None) as self._read_timeout:
                    if self._stopped:
                        raise TimeoutError
                    self._unread = memoryview(await anext(self._pieces))
            except StopAsyncIteration:
                self.ended = True
            except TimeoutError:
                taken = self.position + self.filled - self.start
                raise IncompleteBody(
                    f"another request took over this upload after {taken} bytes", outcome="not_applied"
                ) from None
            finally:
                self._read_timeout = None
            if self._unread:
                return True
        return False

    def _advance_and_check_length(self, amount: int) -> None:
        self.position += amount
        self.limit_size(self.size_max)
        if self.size is not None and self.position > self.size:
            raise InvalidRequest(
                f"the request body is longer than its declared {self.size - self.start} bytes", outcome="not_applied"
            )
        if self.ended and self.size is not None and self.position < self.size:
            raise IncompleteBody(
                f"the request body ended after {self.position - self.start} of its declared {self.size - self.start} "
                "bytes",
                outcome="not_applied",
            )


async def _as_stream(content: bytes) -> AsyncIterator[bytes]:
    yield content
