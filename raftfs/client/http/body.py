"""Bodies of uploads: the sources of their bytes, and whether they can be sent once more.

An attempt calls ``chunks()`` and gets the body from its first byte. Bytes, paths and seekable files can be read any
number of times, from any byte on (``since``). A stream (generator, pipe) can be read again while no more than
``BUFFERED_BODY_BYTES_MAX`` of it were read; after that ``can_start`` is False, and a failed upload is not retried.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import io
import mmap
import os
import select
import stat as stat_flags
import sys
import weakref
import zlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from itertools import chain
from tempfile import SpooledTemporaryFile
from typing import IO, TYPE_CHECKING, Final, TypeAlias, cast

from raftfs.client.local.files import open_local
from raftfs.disk import portability
from raftfs.errors import InvalidRequest
from raftfs.limits import BUFFERED_BODY_BYTES_MAX, CLIENT_BLOCK_BYTES, INLINE_BYTES_MAX

if TYPE_CHECKING:
    from raftfs.client.http.resume import Upload

Bytes: TypeAlias = bytes | bytearray | memoryview

_BLOCKS_FOR_A_BYTE: Final = 64
_SIZE_IN_DOUBT_MAX: Final = mmap.PAGESIZE  # files of /proc and /sys report 0 or one page, whatever they hold
_END = object()  # returned at the end of an iterator; a faulty producer may yield None


class ChangedMeanwhile(InvalidRequest):
    """A local file changed after some of its bytes were sent."""


class Body(ABC):
    """The bytes of a file that is written. ``size`` in bytes; None if it is only known at the end. ``moved`` is called
    with the number of bytes that are in the store, or were sent by the present attempt. ``upload``: an upload to
    continue, if there is one. ``mode``: the ``st_mode`` of a regular local file."""

    size: int | None = None
    mode = 0
    moved: Callable[[int], None] = staticmethod(lambda done: None)
    upload: Upload | None = None

    @property
    def can_start(self) -> bool:
        """Return True if ``chunks()`` can give the whole body (again)."""
        return True

    @abstractmethod
    def chunks(self) -> AsyncIterator[bytes]:
        """Iterate over the body from its first byte. Only one such iterator may be in use at a time."""

    def close(self) -> None:  # noqa: B027 - most have nothing to do
        """Close files that it holds open."""


class SeekableBody(Body):
    """A body that can be read from any byte on."""

    size: int

    def chunks(self) -> AsyncIterator[bytes]:
        return self.since(0)

    @abstractmethod
    def since(self, start: int) -> AsyncIterator[bytes]:
        """Iterate over the body from this byte on."""


Source: TypeAlias = Bytes | IO[bytes] | Iterable[bytes] | AsyncIterable[bytes] | Body
"""the data that ``write`` takes: bytes, an open binary file, an iterable of bytes, also an asynchronous one, or a
``Body``"""


class FixedBody(SeekableBody):
    """Bytes in memory that do not change until they are sent. This saves a copy of long ones."""

    def __init__(self, data: Bytes) -> None:
        self._view = memoryview(data)
        self.size = len(data)

    async def since(self, start: int) -> AsyncIterator[bytes]:
        for begin in range(start, self.size, CLIENT_BLOCK_BYTES):
            yield bytes(self._view[begin : begin + CLIENT_BLOCK_BYTES])


class BytesBody(FixedBody):
    def __init__(self, data: Bytes) -> None:
        self.data = data if isinstance(data, bytes) else bytes(data)
        super().__init__(self.data)


class PathBody(SeekableBody):
    """A regular local file with its present length; it may grow meanwhile. It stays open until ``close``.

    The bytes that are sent are those of one instant. If the file was touched, all blocks are read once more before the
    last one is sent. Each was first read before that, so if none has changed, they all existed at the same time.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = os.fspath(path)
        self._fd = portability.open_to_read(self._path)
        self._closing = weakref.finalize(self, os.close, self._fd)
        self.first_identity = self.identity()
        self.size = self.first_identity[2]
        self._sums: dict[int, tuple[int, int]] = {}  # where a block begins → its length and checksum, when first read
        if self.size:  # until all is read, the first and the last tell a log that grows from another file in its place
            for start in {0, (self.size - 1) // CLIENT_BLOCK_BYTES * CLIENT_BLOCK_BYTES}:
                self._read(start)
        self._read_bytes = 0  # this process has read the file up to here
        self._is_continued = False  # another process sent its beginning

    def __repr__(self) -> str:
        return f"<PathBody of {self._path!r}, {self.size} bytes>"

    def close(self) -> None:
        self._closing()

    def identity(self) -> tuple[int, ...]:
        """Return values that change when the file does: device, inode, size, and the times of the last change of its
        bytes and of anything (both in ns)."""
        stat = os.fstat(self._fd)
        return stat.st_dev, stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns

    async def since(self, start: int) -> AsyncIterator[bytes]:
        self._is_continued |= start > self._read_bytes
        while start < self.size:
            block = await asyncio.to_thread(self._read, start)
            start += len(block)
            self._read_bytes = max(self._read_bytes, start)
            # The server may commit when it has the last byte, so nothing may fail after that.
            if start == self.size and self.identity() != self.first_identity:
                async for piece in self._compared(block):
                    yield piece
            else:
                yield block

    def short(self) -> bytes:
        """Return all bytes of a file that is no longer than a block. Blocks for a moment. Raises InvalidRequest if the
        file changed."""
        block = self._read(0)
        return block if self.identity() == self.first_identity else self._read(0)

    def _read(self, start: int) -> bytes:
        """Return the block at the offset ``start``. Raises InvalidRequest if it had other bytes before."""
        known = self._sums.get(start)
        length = known[0] if known else min(self.size - start, CLIENT_BLOCK_BYTES)
        block = portability.read_at(self._fd, length, start)
        found = len(block), zlib.crc32(block)
        if not block or self._sums.setdefault(start, found) != found:
            raise self._changed()
        return block

    async def _compared(self, last: bytes) -> AsyncIterator[bytes]:
        """Yield the last block, after a check that no other one has changed. Some of its bytes are sent meanwhile, to
        keep the connection alive."""
        if self._is_continued:
            raise self._changed()
        for number, start in enumerate(list(self._sums), 1):
            await asyncio.to_thread(self._read, start)
            if number % _BLOCKS_FOR_A_BYTE == 0 and len(last) > 1:
                yield last[:1]
                last = last[1:]
        yield last

    def _changed(self) -> ChangedMeanwhile:
        return ChangedMeanwhile(f"{self._path} was modified during the upload", outcome="not_applied")


class FileBody(SeekableBody):
    """An open, seekable binary file, from its present position to its end. The caller closes it."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._start = file.tell()
        self.size = max(0, file.seek(0, os.SEEK_END) - self._start)
        file.seek(self._start)

    async def since(self, start: int) -> AsyncIterator[bytes]:
        self._file.seek(self._start + start)
        left = self.size - start
        while left > 0 and (block := await asyncio.to_thread(self._file.read, min(left, CLIENT_BLOCK_BYTES))):
            left -= len(block)
            yield block


class _SpooledBody(FileBody):
    def close(self) -> None:
        self._file.close()


class StreamBody(Body):
    """Bytes that can be read once. The first ``BUFFERED_BODY_BYTES_MAX`` are kept, so that an early failure can be
    retried."""

    def __init__(self, source: AsyncIterator[bytes], size: int | None = None) -> None:
        self._source = source
        self._head: list[bytes] = []  # all bytes so far; empty once these are too many
        self._pulled = 0  # bytes that the source has given
        self._ended = False  # the source has no more
        self._broken = False  # reading from it failed or was cancelled, so bytes may be lost
        self.size = size

    def __repr__(self) -> str:
        return f"<StreamBody, {self._pulled} bytes read>"

    @property
    def can_start(self) -> bool:
        return self._pulled <= BUFFERED_BODY_BYTES_MAX and not self._broken

    async def chunks(self) -> AsyncIterator[bytes]:
        if not self.can_start:
            raise RuntimeError("a partially uploaded stream cannot be retried")
        for chunk in list(self._head):
            yield chunk
        while not self._ended:
            # Cancelled or failed in the middle of a step, a generator is finished and would look as if it had ended.
            self._broken = True
            pulled = await anext(self._source, _END)
            self._broken = False
            if pulled is _END:
                self._ended = True
                return
            chunk = _as_bytes(pulled)
            self._pulled += len(chunk)
            if self._pulled <= BUFFERED_BODY_BYTES_MAX:
                self._head.append(chunk)
            else:
                self._head.clear()
            if chunk:
                yield chunk


def make_body(data: Source) -> Body:
    """Return the body for the data that a caller passed. Raises TypeError for text, and for what has no bytes."""
    source: object = data
    if isinstance(source, Body):
        return source
    if isinstance(source, (bytes, bytearray, memoryview)):
        return BytesBody(source)
    if isinstance(source, AsyncIterable):
        return StreamBody(aiter(source))
    if isinstance(source, (str, io.TextIOBase)) or not (isinstance(source, Iterable) or hasattr(source, "read")):
        raise TypeError(f"file contents must be bytes, not {type(source).__name__}{_way_to_bytes(source)}")
    if not hasattr(source, "read"):
        return StreamBody(_in_thread(iter(cast("Iterable[bytes]", source))))
    file = cast("IO[bytes]", source)
    if not (hasattr(file, "seekable") and file.seekable()):
        # Waiting for the file descriptor would miss bytes that a Python buffer already holds.
        return StreamBody(_as_it_comes(file) if type(file) is io.FileIO else _in_thread(_blocks(file)))
    with contextlib.suppress(OSError):  # some files of the kernel have no end to seek to
        body = FileBody(file)
        if body.size > _SIZE_IN_DOUBT_MAX:
            return body
    return _read_ahead(_blocks(file))


def _way_to_bytes(source: object) -> str:
    if isinstance(source, str):
        return "; use write_text, or convert the text with text.encode()"
    if isinstance(source, io.TextIOBase):
        return "; open the file with 'rb'"
    return "; use put to upload a local file" if isinstance(source, os.PathLike) else ""


def local_body(path: str | os.PathLike[str]) -> Body:
    """Return the body for a local path; ``close`` it. Blocks for a moment. Raises OSError."""
    path = os.fspath(path)
    stat = os.stat(path)
    if stat_flags.S_ISDIR(stat.st_mode):
        raise IsADirectoryError(errno.EISDIR, f"{os.strerror(errno.EISDIR)}; use put_tree to upload a directory", path)
    if not stat_flags.S_ISREG(stat.st_mode):
        return StreamBody(_opened_as_it_comes(path))
    body = PathBody(path) if stat.st_size > _SIZE_IN_DOUBT_MAX else _read_ahead(_opened_blocks(path))
    body.mode = stat.st_mode
    return body


def small_content(path: str | os.PathLike[str]) -> bytes | None:
    """Return the bytes that ``local_body`` would send, if they are few enough for the store to keep them inline;
    otherwise None. Blocks for a moment. Raises OSError, InvalidRequest."""
    body = local_body(path)
    try:
        if body.size is None or body.size > INLINE_BYTES_MAX:
            return None
        return body.data if isinstance(body, BytesBody) else cast("PathBody", body).short()
    finally:
        body.close()


async def spooled(body: Body) -> SeekableBody:
    """Return the same bytes as a body that can be read from any byte on. A stream is read to its end first."""
    if isinstance(body, SeekableBody):
        return body
    file = SpooledTemporaryFile(BUFFERED_BODY_BYTES_MAX)  # noqa: SIM115 - the body reads it later
    async for chunk in body.chunks():
        await asyncio.to_thread(file.write, chunk)
    file.seek(0)
    return _SpooledBody(file)


def _read_ahead(blocks: Iterator[bytes]) -> Body:
    """Return the body of a file that reports a small size, or none, by reading it: such a file may hold more. It is in
    memory if it is short."""
    head: list[bytes] = []
    for block in blocks:
        head.append(block)
        if sum(map(len, head)) > BUFFERED_BODY_BYTES_MAX:
            return StreamBody(_in_thread(chain(head, blocks)))
    return BytesBody(b"".join(head))


def _opened_blocks(path: str) -> Iterator[bytes]:
    with open_local(path, "rb") as file:
        yield from _blocks(file)


def _blocks(file: IO[bytes]) -> Iterator[bytes]:
    # read1 hands over what a pipe holds now; read would wait until the block is full.
    read = getattr(file, "read1", file.read)
    while block := read(CLIENT_BLOCK_BYTES) or (_wait(file) and read(CLIENT_BLOCK_BYTES)):
        yield block


def _wait(file: IO[bytes]) -> bool:
    """Wait until a file that another program has made non-blocking has more bytes, or ends. Return False if reading it
    blocks anyway, so that no bytes mean its end."""
    if sys.platform == "win32":
        return False
    try:
        if os.get_blocking(file.fileno()):
            return False
    except (AttributeError, OSError):  # not a file of the system
        return False
    waiting = select.poll()
    waiting.register(file.fileno(), select.POLLIN)
    waiting.poll()
    return True


async def _opened_as_it_comes(path: str) -> AsyncIterator[bytes]:
    with await asyncio.to_thread(open_local, path, "rb") as file:
        async for block in _as_it_comes(file):
            yield block


async def _as_it_comes(file: io.FileIO) -> AsyncIterator[bytes]:
    """Iterate over the bytes of a pipe. A thread reads only bytes that have arrived, as a thread that waits in ``read``
    cannot be interrupted."""
    blocks = _blocks(file)
    while await _readable(file) and (block := await asyncio.to_thread(next, blocks, _END)) is not _END:
        yield cast("bytes", block)


async def _readable(file: io.FileIO) -> bool:
    """Wait until a file has bytes to read, or has ended. Windows cannot tell, so there the thread waits."""
    if sys.platform == "win32":
        return True
    now = select.poll()
    now.register(file.fileno(), select.POLLIN)
    if not now.poll(0):
        loop, ready = asyncio.get_running_loop(), asyncio.Event()
        watched = os.dup(file.fileno())  # the loop may watch the original for another reader
        try:
            loop.add_reader(watched, ready.set)
            await ready.wait()
        finally:
            loop.remove_reader(watched)
            os.close(watched)
    return True


async def _in_thread(source: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Iterate over a blocking iterator, in a worker thread."""
    while (chunk := await asyncio.to_thread(next, source, _END)) is not _END:
        yield cast("bytes", chunk)


def _as_bytes(chunk: object) -> bytes:
    if isinstance(chunk, bytes):
        return chunk
    if isinstance(chunk, (bytearray, memoryview)):
        return bytes(chunk)
    raise TypeError(f"file contents must be bytes, but the iterable yielded {type(chunk).__name__}")
