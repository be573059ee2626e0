"""Request bodies for uploads: where their bytes come from, and whether they can be sent again.

Each attempt calls ``chunks()``, which starts at the first byte. Bytes, paths and Python's own seekable files can be
reread from any offset. Any other source is a stream, which is read once, to its end. It can be replayed only while at
most ``BUFFERED_BODY_BYTES_MAX`` of it have been read, so ``write`` sends it through a ``BufferedUpload``.
"""

import asyncio
import errno
import io
import mmap
import os
import select
import stat as stat_flags
import sys
import zlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from tempfile import SpooledTemporaryFile
from typing import IO, Final, TypeAlias, cast

from raftfs.client.argument_types import AsyncSource
from raftfs.client.callbacks import run_callers_code
from raftfs.client.finalizers import Finalizer
from raftfs.client.http.sources import as_bytes, can_rewind, is_plain_file, iter_blocks, measure_rest, read_blocks
from raftfs.client.threads import to_thread
from raftfs.common.disk import portability
from raftfs.common.native_threads import native_lock
from raftfs.errors import InvalidRequest
from raftfs.limits import BUFFERED_BODY_BYTES_MAX, CLIENT_BLOCK_BYTES, INLINE_BYTES_MAX
lazy from raftfs.client.async_files import iter_async_blocks
lazy from raftfs.client.http.resume import ResumableUpload
lazy from raftfs.client.local.files import open_existing_unbuffered

Bytes: TypeAlias = bytes | bytearray | memoryview

_BLOCKS_PER_KEEPALIVE: Final = 64
_UNRELIABLE_SIZE_MAX: Final = mmap.PAGESIZE  # files in /proc and /sys report 0 or one page as their size
_END_OF_STREAM = object()  # not None, which a faulty producer may yield


class LocalFileModified(InvalidRequest):
    """A local file changed after some of its bytes were sent."""


class Body(ABC):
    """The contents of a file to write.

    - ``size``: in bytes, or None if it is not known in advance.
    - ``mode``: the ``st_mode`` of a regular local file.
    - ``on_progress``: called with the number of bytes that are already stored or were sent by the current attempt.
    - ``upload``: the upload to resume, if any.
    """

    size: int | None = None
    mode = 0
    on_progress: Callable[[int], None] = staticmethod(lambda done: None)
    upload: ResumableUpload | None = None

    @property
    def can_replay(self) -> bool:
        return True

    @abstractmethod
    def chunks(self) -> AsyncIterator[bytes]:
        """Yield the body from its first byte. Only one such iterator may be in use at a time."""

    def close(self) -> None:  # noqa: B027  # most bodies hold no files
        """Close any files that the body holds open."""


class SeekableBody(Body):
    size: int

    def chunks(self) -> AsyncIterator[bytes]:
        return self.iter_data_from_offset(0)

    @abstractmethod
    def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        """Yield the body from the offset ``start``."""


Source: TypeAlias = Bytes | IO[bytes] | Iterable[bytes] | AsyncSource | Body
"""The data that ``write`` accepts: bytes, a ``Body``, or a (possibly asynchronous) binary file or iterable of bytes."""


class BufferBody(SeekableBody):
    """A body that refers to a buffer instead of copying it. The buffer must not change until it has been sent."""

    def __init__(self, data: Bytes) -> None:
        self._view = memoryview(data)
        self.size = len(data)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for begin in range(start, self.size, CLIENT_BLOCK_BYTES):
            yield bytes(self._view[begin : begin + CLIENT_BLOCK_BYTES])


class BytesBody(BufferBody):
    def __init__(self, data: Bytes) -> None:
        self.data = data if isinstance(data, bytes) else bytes(data)
        super().__init__(self.data)


class PathBody(SeekableBody):
    """A regular local file, up to its length when it was opened; it may grow later. It stays open until ``close``.

    The upload never mixes two states of the file. If the file's size or timestamps change, all blocks are reread before
    the last one is sent. If each block still matches its first read, all of them existed at the same time.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = os.fspath(path)
        self._fd = portability.open_read_only(self._path)
        self._finalizer = Finalizer(self, partial(os.close, self._fd))
        self.initial_identity = self.stat_identity()
        self.size = self.initial_identity[2]
        self._checksums: dict[int, tuple[int, int]] = {}  # block offset → (length, CRC) when first read
        if self.size:  # until all is read, the first and last block distinguish a growing log from a rewritten file
            for start in {0, (self.size - 1) // CLIENT_BLOCK_BYTES * CLIENT_BLOCK_BYTES}:
                self._read_block(start)
        self._read_bytes = 0  # the highest offset that this process has read
        self._is_resumed = False  # another process sent the start of the file

    def __repr__(self) -> str:
        return f"<PathBody of {self._path!r}, {self.size} bytes>"

    def close(self) -> None:
        self._finalizer.run()

    def stat_identity(self) -> tuple[int, ...]:
        """Return the device, inode, size, mtime and ctime (in ns), which change whenever the file does."""
        stat = os.fstat(self._fd)
        return stat.st_dev, stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        self._is_resumed |= start > self._read_bytes
        while start < self.size:
            block = await to_thread(self._read_block, start)
            start += len(block)
            self._read_bytes = max(self._read_bytes, start)
            # The server may commit when it has the last byte, so nothing may fail after that.
            if start == self.size and self.stat_identity() != self.initial_identity:
                async for piece in self._verify_then_yield_last_block(block):
                    yield piece
            else:
                yield block

    def read_single_block(self) -> bytes:
        """Return the contents of a file that fits into one block. Blocks briefly. Raises LocalFileModified."""
        block = self._read_block(0)
        return block if self.stat_identity() == self.initial_identity else self._read_block(0)

    def _read_block(self, start: int) -> bytes:
        """Return the block at the offset ``start``. Raises LocalFileModified if it differs from an earlier read."""
        known = self._checksums.get(start)
        length = known[0] if known else min(self.size - start, CLIENT_BLOCK_BYTES)
        block = portability.read_at(self._fd, length, start)
        checksum = len(block), zlib.crc32(block)
        if not block or self._checksums.setdefault(start, checksum) != checksum:
            raise self._modified_error()
        return block

    async def _verify_then_yield_last_block(self, last: bytes) -> AsyncIterator[bytes]:
        """Reread the file to verify that no block has changed, then yield its ``last`` block. While rereading, yield
        single bytes of that block so that the connection does not time out."""
        if self._is_resumed:
            raise self._modified_error()
        for number, start in enumerate(list(self._checksums), 1):
            await to_thread(self._read_block, start)
            if number % _BLOCKS_PER_KEEPALIVE == 0 and len(last) > 1:
                yield last[:1]
                last = last[1:]
        yield last

    def _modified_error(self) -> LocalFileModified:
        return LocalFileModified(f"{self._path} was modified during the upload", outcome="not_applied")


class FileObjectBody(SeekableBody):
    """A seekable file of Python's own, from its current position to its end. The caller closes the file.

    The constructor blocks. Worker threads read the file, so its methods must not run the caller's code.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._lock = native_lock()
        self._start = file.tell()
        self.size = max(0, file.seek(0, os.SEEK_END) - self._start)
        file.seek(self._start)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        while start < self.size and (block := await to_thread(self._read_block, start)):
            start += len(block)
            yield block

    def _read_block(self, start: int) -> bytes:
        with self._lock:  # the thread of a cancelled attempt may still be reading
            if self._file.tell() != self._start + start:
                self._file.seek(self._start + start)
            return self._file.read(min(self.size - start, CLIENT_BLOCK_BYTES))


class _SpooledBody(FileObjectBody):
    def close(self) -> None:
        self._file.close()


class StreamBody(Body):
    """A source that can be read only once. Its first ``replay_bytes_max`` are buffered for retries."""

    def __init__(
        self, source: AsyncIterator[bytes], size: int | None = None, replay_bytes_max: int = BUFFERED_BODY_BYTES_MAX
    ) -> None:
        self._source = source
        self._replay_bytes_max = replay_bytes_max
        self._replay_buffer: list[bytes] = []  # all bytes so far; cleared when they exceed the limit
        self._read_bytes = 0
        self._is_exhausted = False
        self._is_broken = False  # a read failed or was cancelled, so bytes may be lost
        self.size = size

    def __repr__(self) -> str:
        return f"<StreamBody, {self._read_bytes} bytes read>"

    @property
    def can_replay(self) -> bool:
        return self._read_bytes <= self._replay_bytes_max and not self._is_broken

    async def chunks(self) -> AsyncIterator[bytes]:
        if not self.can_replay:
            raise RuntimeError("a partially uploaded stream cannot be retried")
        for chunk in list(self._replay_buffer):
            yield chunk
        while not self._is_exhausted:
            # A generator that fails or is cancelled during a step would afterwards look as if it had ended normally.
            self._is_broken = True
            pulled = await anext(self._source, _END_OF_STREAM)
            self._is_broken = False
            if pulled is _END_OF_STREAM:
                self._is_exhausted = True
                return
            chunk = as_bytes(pulled)
            self._read_bytes += len(chunk)
            if self._read_bytes <= self._replay_bytes_max:
                self._replay_buffer.append(chunk)
            else:
                self._replay_buffer.clear()
            if chunk:
                yield chunk


async def open_body(data: Source) -> Body:
    """Like ``make_body``, but call no method of a blocking file or iterable on the event loop."""
    if isinstance(data, (bytes, bytearray, memoryview, Body, AsyncIterable)):
        return make_body(data)
    return await run_callers_code(make_body, data)


def make_body(data: Source) -> Body:
    """Wrap a caller's data in a ``Body``. May block. Raises TypeError for text and other objects without bytes."""
    source: object = data
    if isinstance(source, Body):
        return source
    if isinstance(source, (bytes, bytearray, memoryview)):
        return BytesBody(source)
    if (stream := iter_async_blocks(source)) is not None:
        return StreamBody(stream)
    blocks = iter_blocks(source)
    if not can_rewind(source):
        # Polling the descriptor of a buffered file would miss bytes that are already in Python's buffer.
        return StreamBody(_stream_pipe(source) if type(source) is io.FileIO else _pull(blocks))
    file = cast("IO[bytes]", source)
    if is_plain_file(file) and (measure_rest(file) or 0) > _UNRELIABLE_SIZE_MAX:
        return FileObjectBody(file)
    return _body_of_unknown_size(blocks)


def open_local_body(path: str | os.PathLike[str]) -> Body:
    """Return a body for a local path, which the caller must ``close``. Blocks briefly. Raises OSError."""
    path = os.fspath(path)
    stat = os.stat(path)
    if stat_flags.S_ISDIR(stat.st_mode):
        raise IsADirectoryError(errno.EISDIR, f"{os.strerror(errno.EISDIR)}; use put_tree to upload a directory", path)
    if not stat_flags.S_ISREG(stat.st_mode):
        return StreamBody(_open_and_stream_pipe(path))
    body = PathBody(path) if stat.st_size > _UNRELIABLE_SIZE_MAX else _body_of_unknown_size(_read_path_blocks(path))
    body.mode = stat.st_mode
    return body


def read_if_small(path: str | os.PathLike[str]) -> bytes | None:
    """Return a local file's contents, or None if they are too large to be stored inline. Blocks briefly."""
    body = open_local_body(path)
    try:
        if body.size is None or body.size > INLINE_BYTES_MAX:
            return None
        return body.data if isinstance(body, BytesBody) else cast("PathBody", body).read_single_block()
    finally:
        body.close()


async def spool_to_seekable(body: Body) -> SeekableBody:
    """Return ``body`` if it is seekable; otherwise copy the whole stream to a temporary file."""
    if isinstance(body, SeekableBody):
        return body
    file = SpooledTemporaryFile(BUFFERED_BODY_BYTES_MAX)  # noqa: SIM115 - the body reads it later
    async for chunk in body.chunks():
        await to_thread(file.write, chunk)
    file.seek(0)
    return _SpooledBody(file)


def _body_of_unknown_size(blocks: Iterator[bytes]) -> Body:
    """Return a body for a file whose reported size is unreliable: in memory if small, otherwise as a stream."""
    head: list[bytes] = []
    for block in blocks:
        head.append(block)
        if sum(map(len, head)) > BUFFERED_BODY_BYTES_MAX:
            return StreamBody(_pull(chain(head, blocks)))
    return BytesBody(b"".join(head))


def _read_path_blocks(path: str) -> Iterator[bytes]:
    with open_existing_unbuffered(path, "rb") as file:
        yield from read_blocks(file)


async def _open_and_stream_pipe(path: str) -> AsyncIterator[bytes]:
    with await to_thread(open_existing_unbuffered, path, "rb") as file:
        async for block in _stream_pipe(file):
            yield block


async def _stream_pipe(file: io.FileIO) -> AsyncIterator[bytes]:
    """Yield a pipe's data as it arrives. A thread blocked in ``read`` cannot be interrupted, so poll first."""
    blocks = read_blocks(file)
    while await _wait_readable(file) and (block := await to_thread(next, blocks, _END_OF_STREAM)) is not _END_OF_STREAM:
        yield cast("bytes", block)


async def _wait_readable(file: io.FileIO) -> bool:
    """Wait until a file has data or reaches EOF. Windows cannot poll pipes, so there the reading thread blocks."""
    if sys.platform == "win32":
        return True
    poller = select.poll()
    poller.register(file.fileno(), select.POLLIN)
    if not poller.poll(0):
        loop, ready = asyncio.get_running_loop(), asyncio.Event()
        watched = os.dup(file.fileno())  # the loop may watch the original for another reader
        try:
            loop.add_reader(watched, ready.set)
            await ready.wait()
        finally:
            loop.remove_reader(watched)
            os.close(watched)
    return True


async def _pull(blocks: Iterator[bytes]) -> AsyncIterator[bytes]:
    while (block := await run_callers_code(next, blocks, _END_OF_STREAM)) is not _END_OF_STREAM:
        yield cast("bytes", block)
