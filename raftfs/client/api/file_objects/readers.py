"""The files that ``AsyncClient`` opens for reading. A reader sees the version that was current when it was opened.

A call first receives all the data that it needs into a ``ReadBuffer``, and then takes it without another ``await``. So
a call that is cancelled or fails leaves the data in the buffer, and the position unchanged.
"""

import codecs
import io
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import AnyStr, Self

from raftfs import limits
from raftfs.client.api.file_objects.open_files import OpenFile
from raftfs.client.api.file_objects.read_buffer import ReadBuffer
from raftfs.client.http.download import Download, PinnedVersion
from raftfs.client.http.read_holds import ReadHolds
from raftfs.client.http.transport import Transport
from raftfs.models import Entry

_READAHEAD_GROWTH = 4  # factor by which the request size grows during sequential reads
_DECODED_BYTES_MIN = 64 * 1024


class AsyncReader(OpenFile):
    """A file opened for reading bytes. ``async for`` iterates over its lines. A call that is cancelled or fails loses
    no data: the next one starts at the same position."""

    def __init__(self, transport: Transport, pinned: PinnedVersion, entry: Entry) -> None:
        self._transport = transport
        self._pinned = pinned
        self._buffer = ReadBuffer(b"\n")
        self._buffer_end = 0  # the offset in the file at which the buffer ends and the download continues
        self._first_bytes = b""  # from the position at which the file was opened; they are kept for a seek back
        self._first_offset = 0
        self._download: AsyncGenerator[bytes] | None = None
        self._readahead = limits.CLIENT_BLOCK_BYTES  # minimum size of the next download, in bytes
        self.size = pinned.size
        """The size of the file in bytes, or ``stop`` if that is less."""
        self.entry = entry
        """The entry of the version that is read. Its ``size`` is that of the whole file."""
        self.revision = pinned.revision
        """The revision of the store at which the file is read. For ``if_match``, use ``entry.revision``."""
        self.closed = False
        self._holds = ReadHolds(transport)
        self._hold_version()

    def __repr__(self) -> str:
        state = "closed" if self.closed else f"at byte {self.tell()} of {self.size}"
        return f"<AsyncReader of {self._pinned.target}, revision {self.revision}, {state}>"

    async def read(self, size: int | None = -1) -> bytes:
        """Return up to ``size`` bytes, or the rest of the file if ``size`` is negative. Fewer bytes are returned only
        at the end of the file."""
        self._check_open()
        return await self._buffer.read(size, self._receive)

    async def read_some(self, size: int) -> memoryview:
        """Return between 1 and ``size`` bytes as soon as any are available, or ``b""`` at the end of the file."""
        self._check_open()
        if size > 0 and not self._buffer.length:
            self._buffer.append(await self._receive(size))
        return memoryview(self._buffer.take(size))

    async def readline(self, size: int | None = -1) -> bytes:
        """Return the next line with its line feed, or ``b""`` at the end of the file. If ``size`` is not negative,
        return at most that many bytes of the line."""
        self._check_open()
        return await self._buffer.readline(size, self._receive)

    def chunks(self, size: int = limits.CLIENT_SEEK_BYTES) -> AsyncIterator[bytes]:
        """Iterate over the rest of the file in pieces of ``size`` bytes, and close the file after the last one, which
        may be shorter. Use this to stream a file: a line can be as large as the whole file."""
        return _Chunks(self.read, self.close, size)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        line = self._buffer.take_short_line() or await self.readline()
        if not line:
            raise StopAsyncIteration
        return line

    def _add_received(self, data: bytes) -> None:
        """Take the bytes at the current position that arrived when the file was opened."""
        self._first_bytes = data
        self._first_offset = self._buffer_end

    def _content_if_complete(self) -> bytes | None:
        """Return the whole file if it arrived when it was opened. Any thread may call this."""
        data = self._first_bytes
        return data if self._first_offset == 0 and len(data) == self.size else None

    def _hold_version(self) -> None:
        self._holds.add_url_path(self._pinned.target, self._pinned.revision)

    async def _receive(self, wanted: int) -> bytes:
        while self._buffer_end < self.size:
            self._check_open()
            if self._download is None:
                first_end = self._first_offset + len(self._first_bytes)
                if self._first_offset <= self._buffer_end < first_end:
                    skipped = self._buffer_end - self._first_offset
                    self._buffer_end = first_end
                    return self._first_bytes[skipped:]
                self._hold_version()  # this may be another event loop than the one that opened the file
                is_rest_short = self.size - first_end <= limits.CLIENT_SEEK_BYTES
                if self._first_bytes and is_rest_short and self._buffer_end > first_end:
                    await self._extend_first_bytes(first_end)
                    continue
                stop = min(self.size, self._buffer_end + max(wanted, self._readahead))
                self._download = Download(self._transport, self._pinned, self._buffer_end, stop).chunks()
            if piece := await anext(self._download, None):
                self._buffer_end += len(piece)
                return piece
            # The download is complete, or an earlier call was cancelled in it. Make the next one larger.
            self._download = None
            self._readahead = min(self._readahead * _READAHEAD_GROWTH, self.size)
        return b""

    async def _extend_first_bytes(self, start: int) -> None:
        """Download the whole rest of a short file, because a reader that skips to a footer comes back for the data."""
        known = self._first_bytes
        self._first_bytes = known + await Download(self._transport, self._pinned, start, self.size).read_all()

    async def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Set the position relative to the start of the file, the current position (``os.SEEK_CUR``) or the end
        (``os.SEEK_END``), and return the new position."""
        self._check_open()
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self.tell(), os.SEEK_END: self.size}.get(whence)
        if base is None:
            raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
        position = base + offset
        if position < 0:
            raise ValueError(f"cannot seek to the negative position {position}")
        if self.tell() <= position <= self._buffer_end:
            self._buffer.take(position - self.tell())
        else:
            self._readahead = limits.CLIENT_SEEK_BYTES
            await self._restart_at(position)
        return position

    def tell(self) -> int:
        """Return the position in bytes."""
        return self._buffer_end - self._buffer.length

    async def _restart_at(self, position: int) -> None:
        if self._download is not None:
            await self._download.aclose()  # first, because it raises while another task is reading
            self._download = None
        self._buffer.clear()
        self._buffer_end = position

    async def close(self) -> None:
        """Close the file, and its connection if one is in use."""
        self.closed = True
        self._first_bytes = b""
        self._holds.release()
        await self._restart_at(self.tell())

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")


class AsyncTextReader(OpenFile):
    """A file opened for reading text. ``async for`` iterates over its lines. All line endings are translated to line
    feeds. A call that is cancelled loses no text."""

    def __init__(self, reader: AsyncReader, encoding: str, errors: str) -> None:
        self._reader = reader
        self._buffer = ReadBuffer("\n")
        decoder = codecs.getincrementaldecoder(encoding)(errors)
        self._decoder = io.IncrementalNewlineDecoder(decoder, translate=True)

    @property
    def entry(self) -> Entry:
        """The entry of the version that is read."""
        return self._reader.entry

    async def read(self, size: int | None = -1) -> str:
        """Return up to ``size`` characters, or the remaining text if ``size`` is negative."""
        return await self._buffer.read(size, self._receive)

    async def readline(self, size: int | None = -1) -> str:
        """Return the next line with its line feed, or ``""`` at the end of the file. If ``size`` is not negative,
        return at most that many characters of the line."""
        return await self._buffer.readline(size, self._receive)

    def chunks(self, size: int = limits.CLIENT_SEEK_BYTES) -> AsyncIterator[str]:
        """Iterate over the remaining text in pieces of ``size`` characters, and close the file after the last one."""
        return _Chunks(self.read, self.close, size)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> str:
        line = self._buffer.take_short_line() or await self.readline()
        if not line:
            raise StopAsyncIteration
        return line

    async def _receive(self, wanted: int) -> str:
        while True:
            data = await self._reader.read(max(wanted, _DECODED_BYTES_MIN))
            is_last = self._reader.tell() == self._reader.size
            text = self._decoder.decode(data, final=is_last)
            if text or is_last:
                return text

    async def close(self) -> None:
        """Close the file, and its connection if one is in use."""
        self._buffer.clear()
        await self._reader.close()


class _Chunks[AnyStr: (bytes, str)]:
    """The result of ``chunks``. It is not a generator, which one cancelled ``anext`` would end as if at the end of the
    file."""

    def __init__(
        self, read: Callable[[int], Awaitable[AnyStr]], close: Callable[[], Awaitable[None]], size: int
    ) -> None:
        check_chunk_size(size)
        self._read: Callable[[int], Awaitable[AnyStr]] = read
        self._close = close
        self._size = size
        self._has_ended = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AnyStr:
        if not self._has_ended and (chunk := await self._read(self._size)):
            return chunk
        await self.aclose()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        self._has_ended = True
        await self._close()


def check_chunk_size(size: int) -> None:
    if size < 1:
        raise ValueError(f"the size of a chunk must be at least 1, not {size}")
