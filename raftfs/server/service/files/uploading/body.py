"""Reads a request body into buffers, and checks its length."""

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TypeAlias

from raftfs import limits
from raftfs.common.net.spool import Spool
from raftfs.errors import IncompleteBody, InvalidRequest, TooLarge

BodySource: TypeAlias = bytes | AsyncIterator[bytes]
"""A complete body in memory, or a stream of its pieces."""


class UploadBody:
    """A request body that carries a file's bytes from offset ``start``, with the declared ``length``, if any. ``size``
    (None if unknown; at most ``size_max``) is the file offset of its end; ``position``, of the next read."""

    def __init__(
        self, content: BodySource, length: int | None, *, start: int = 0, size_max: int = limits.FILE_BYTES_MAX
    ) -> None:
        self.in_memory = content if isinstance(content, bytes) else None
        self._pieces = _as_stream(content) if isinstance(content, bytes) else content
        self.size_max = size_max
        self.start = self.position = start
        self.size = None if length is None else start + length
        self._unread = memoryview(b"")
        self._read_timeout: asyncio.Timeout | None = None
        self._stopped = False
        self._error: IncompleteBody | None = None  # raised after the unread bytes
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
        if self.in_memory is not None and len(self.in_memory) <= max_bytes:
            self.ended = True
            self._advance_and_check_length(len(self.in_memory))
            return self.in_memory
        head = bytearray()
        while len(head) <= max_bytes and (piece := await self._read_until(self.start + max_bytes + 1)):
            head += piece
        return bytes(head)

    def unread(self, data: bytes | memoryview, error: IncompleteBody | None = None) -> None:
        """Put back the bytes that were read last. ``error``: the failure that followed them, which is repeated too."""
        self._unread = memoryview(b"".join([data, self._unread]))
        self.position -= len(data)
        self.ended = False
        self._error = error

    def next_read_size(self, max_bytes: int) -> int:
        """Return ``max_bytes``, or fewer if the body is known to end sooner."""
        return max_bytes if self.size is None else min(max_bytes, max(self.size - self.position, 0))

    async def fill(self, spool: Spool, size: int, should_stop: Callable[[], bool]) -> None:
        """Read until the spool has ``size`` bytes, the body has ``ended``, or ``should_stop`` returns True after some
        bytes were read.

        Raises IncompleteBody if the body ends before its declared length or was interrupted, InvalidRequest if it
        exceeds that length, and TooLarge if the file exceeds its size limit.
        """
        read = partial(self._read_until, self.position + size - spool.end)
        while spool.end < size and not (spool.end and should_stop()) and await spool.receive(read):
            pass

    async def _read_until(self, stop: int) -> memoryview:
        """Return the next bytes before the file offset ``stop``, or none at the end of the body."""
        if not self._unread:
            await self._try_receive_piece()
        piece = self._unread[: stop - self.position]
        self._unread = self._unread[len(piece) :] or memoryview(b"")  # an empty view would retain the bytes
        self._advance_and_check_length(len(piece))
        return piece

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
        if self._error is not None:
            raise self._error
        while not self.ended:
            try:
                async with asyncio.timeout(None) as self._read_timeout:
                    if self._stopped:
                        raise TimeoutError
                    self._unread = memoryview(await anext(self._pieces))
            except StopAsyncIteration:
                self.ended = True
            except TimeoutError:
                taken = self.position - self.start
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
