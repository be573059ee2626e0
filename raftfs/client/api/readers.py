"""The files that ``AsyncClient`` opens for reading. A reader sees the version that was current when it was opened."""

from __future__ import annotations

import codecs
import io
import os
from collections.abc import AsyncGenerator, AsyncIterator

from raftfs import limits
from raftfs.client.api.open_files import OpenFile
from raftfs.client.http.download import Download, PinnedVersion
from raftfs.client.http.transport import Transport

_READAHEAD_GROWTH = 4  # factor by which the request size grows during sequential reads


class AsyncReader(OpenFile):
    """A file opened for reading bytes. It supports ``read``, ``seek`` and ``tell``; ``async for`` iterates over its
    lines."""

    def __init__(self, transport: Transport, pinned: PinnedVersion) -> None:
        self._transport = transport
        self._pinned = pinned
        self._position = 0
        self._download: AsyncGenerator[bytes, None] | None = None
        self._unread = memoryview(b"")  # the rest of the last received piece; starts at _position
        self._readahead = limits.CLIENT_BLOCK_BYTES  # minimum size of the next download, in bytes
        self.size = pinned.size
        """The size of the file in bytes."""
        self.revision = pinned.revision
        """The revision of the store at which the file is read."""
        self.closed = False

    def __repr__(self) -> str:
        state = "closed" if self.closed else f"at byte {self._position} of {self.size}"
        return f"<AsyncReader of {self._pinned.target}, revision {self.revision}, {state}>"

    async def read(self, size: int = -1) -> bytes:
        """Return up to ``size`` bytes, or the rest of the file if ``size`` is negative. Fewer bytes are returned only
        at the end of the file."""
        remaining = self.size if size < 0 else size
        parts: list[memoryview] = []
        while part := await self.read_some(remaining):
            parts.append(part)
            remaining -= len(part)
        return b"".join(parts)

    async def read_some(self, size: int) -> memoryview:
        """Return between 1 and ``size`` bytes as soon as any are available, or ``b""`` at the end of the file."""
        self._check_open()
        count = min(size, self.size - self._position)
        if count <= 0:
            return memoryview(b"")
        while not self._unread:
            if self._download is None:
                stop = min(self.size, self._position + max(count, self._readahead))
                self._download = Download(self._transport, self._pinned, self._position, stop).chunks()
            piece = await anext(self._download, None)
            if piece is None:
                self._download = None  # the read is sequential, so make the next download larger
                self._readahead *= _READAHEAD_GROWTH
            else:
                self._unread = memoryview(piece)
        part, self._unread = self._unread[:count], self._unread[count:]
        self._position += len(part)
        return part

    async def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Set the position relative to the start of the file, the current position (``os.SEEK_CUR``) or the end
        (``os.SEEK_END``), and return the new position."""
        self._check_open()
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self.size}.get(whence)
        if base is None:
            raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
        if base + offset < 0:
            raise ValueError(f"cannot seek to the negative position {base + offset}")
        step = base + offset - self._position
        if 0 <= step <= len(self._unread):
            self._unread = self._unread[step:]
        elif step:
            await self._close_download()
            self._readahead = limits.CLIENT_SEEK_BYTES
        self._position = base + offset
        return self._position

    def tell(self) -> int:
        """Return the position in bytes."""
        return self._position

    async def _close_download(self) -> None:
        download, self._download, self._unread = self._download, None, memoryview(b"")
        if download is not None:
            await download.aclose()

    async def close(self) -> None:
        """Close the file, and its connection if one is in use."""
        self.closed = True
        await self._close_download()

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")

    async def __aiter__(self) -> AsyncIterator[bytes]:
        rest = b""
        while block := await self.read(64 * 1024):
            *lines, rest = (rest + block).split(b"\n")
            for line in lines:
                yield line + b"\n"
        if rest:
            yield rest


class AsyncTextReader(OpenFile):
    """A file opened for reading text. It supports ``read``; ``async for`` iterates over its lines. All line endings are
    translated to line feeds."""

    def __init__(self, reader: AsyncReader, encoding: str, errors: str) -> None:
        self._reader = reader
        decoder = codecs.getincrementaldecoder(encoding)(errors)
        self._decoder = io.IncrementalNewlineDecoder(decoder, translate=True)

    async def read(self) -> str:
        """Return the remaining text."""
        return self._decoder.decode(await self._reader.read(), final=True)

    async def __aiter__(self) -> AsyncIterator[str]:
        rest = ""
        while block := await self._reader.read(64 * 1024):
            *lines, rest = (rest + self._decoder.decode(block)).split("\n")
            for line in lines:
                yield line + "\n"
        *lines, rest = (rest + self._decoder.decode(b"", final=True)).split("\n")
        for line in lines:
            yield line + "\n"
        if rest:
            yield rest

    async def close(self) -> None:
        """Close the file, and its connection if one is in use."""
        await self._reader.close()
