"""Keeps copies of the files and iterables of a transaction until it is committed."""

from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from tempfile import SpooledTemporaryFile
from typing import Final, NamedTuple

from raftfs.client.http.body import SeekableBody
from raftfs.client.http.sources import as_bytes
from raftfs.client.threads import to_thread
from raftfs.common.native_threads import native_lock
from raftfs.limits import CLIENT_BLOCK_BYTES

TRANSACTION_MEMORY_BYTES_MAX: Final = 16 * 1024 * 1024  # a client copies more data of file objects to TMPDIR


class _Extent(NamedTuple):
    offset: int
    length: int


class Spool:
    """Blocks in memory or, if there are many, in one temporary file: a file per body could exhaust the descriptors."""

    def __init__(self) -> None:
        self._file = SpooledTemporaryFile(TRANSACTION_MEMORY_BYTES_MAX)  # noqa: SIM115 - see __del__
        self._lock = native_lock()
        self._size = 0
        self._error: OSError | None = None  # final, because a failed move to the disk loses earlier blocks

    def store(self, chunks: Iterable[bytes]) -> SeekableBody:
        """Copy the chunks, and return a body that reads the copy. Raises OSError."""
        extents = [
            self._append(chunk[start : start + CLIENT_BLOCK_BYTES])
            for chunk in chunks
            for start in range(0, len(chunk), CLIENT_BLOCK_BYTES)
        ]
        return _CopiedBody(self, extents)

    async def store_async(self, chunks: AsyncIterator[bytes]) -> SeekableBody:
        """Like ``store``, but a worker thread writes the file."""
        extents = []
        buffer = bytearray()  # an extent per small chunk would need more memory than its data
        async for chunk in chunks:
            buffer += as_bytes(chunk)
            while len(buffer) >= CLIENT_BLOCK_BYTES:
                extents.append(await to_thread(self._append, bytes(buffer[:CLIENT_BLOCK_BYTES])))
                del buffer[:CLIENT_BLOCK_BYTES]
        if buffer:
            extents.append(await to_thread(self._append, bytes(buffer)))
        return _CopiedBody(self, extents)

    def _append(self, block: bytes) -> _Extent:
        with self._lock:
            extent = _Extent(self._size, len(block))
            try:
                self._file.seek(extent.offset)
                self._file.write(block)
                self._file.flush()  # so that this call reports a full disk
            except OSError as error:
                error.add_note(
                    "The transaction could not copy the data. Set TMPDIR to a directory with more free space, or pass "
                    "the path of a local file to `put`."
                )
                self._error = error
                raise
            self._size += extent.length
        return extent

    def read(self, extent: _Extent) -> bytes:
        with self._lock:
            if self._error is not None:
                raise self._error
            self._file.seek(extent.offset)
            return self._file.read(extent.length)

    def __del__(self) -> None:
        with suppress(OSError):  # on a full disk, it tries again to flush data that nobody needs
            self._file.close()


class StreamCopies:
    """The copies of sources that can be read only once. Reading one again would silently yield too little."""

    def __init__(self) -> None:
        # By the source's ID, which stays unique while the source is referenced here. None: not read to its end.
        self._copies: dict[int, tuple[object, SeekableBody | None]] = {}

    def find(self, source: object) -> SeekableBody | None:
        """Return the copy, or None if the source is unread. Raises ValueError if it was read in part."""
        if id(source) not in self._copies:
            return None
        _, copy = self._copies[id(source)]
        if copy is None:
            raise ValueError("a part of this stream has already been read, so the file would be incomplete")
        return copy

    def start(self, source: object) -> None:
        self._copies[id(source)] = (source, None)

    def finish(self, source: object, copy: SeekableBody) -> None:
        self._copies[id(source)] = (source, copy)

    def forget(self, source: object) -> None:
        del self._copies[id(source)]


class _CopiedBody(SeekableBody):
    def __init__(self, spool: Spool, extents: list[_Extent]) -> None:
        self._spool = spool
        self._extents = extents
        self.size = sum(extent.length for extent in extents)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for extent in self._extents:
            if start < extent.length:
                block = await to_thread(self._spool.read, extent)
                yield block[start:]
            start = max(0, start - extent.length)
