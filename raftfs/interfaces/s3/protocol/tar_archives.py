"""Receives a tar archive into a spool, and lists its members with ``tarfile``."""

import asyncio
import io
import tarfile
import zlib
from collections.abc import AsyncIterator, Iterator
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.net.spool import Spool, next_piece
from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error

S3_ARCHIVE_HEADER_BYTES_MAX: Final = 18 * 1024  # all headers of one member; tarfile would load any amount
S3_ARCHIVE_KEYWORDS_MAX: Final = 100  # in the extended headers of one member

_READ_AHEAD_BYTES: Final = 64 * 1024
_READ_S_MAX: Final = 60.0  # so that a thread does not outlast its event loop
_MEMBERS_PER_CALL: Final = 100
_GZIP_MAGIC: Final = b"\x1f\x8b\x08"
_GZIP_WBITS: Final = 16 + zlib.MAX_WBITS
_ATTRIBUTE_PREFIXES: Final = ("SCHILY.", "LIBARCHIVE.")  # of extended attributes, which can be binary


class ArchiveMember(NamedTuple):
    """A file with ``size`` bytes at the offset ``start``, or a directory. ``pax``: its extended header, by keyword."""

    name: str
    is_directory: bool
    start: int
    size: int
    pax: dict[str, str]


async def receive_archive(pieces: AsyncIterator[bytes], spool: Spool) -> None:
    """Append the whole archive to ``spool``, and decompress it if it is in the gzip format."""
    read = partial(next_piece, _decompressed(pieces))
    while await spool.receive(read):
        if spool.end > limits.S3_ARCHIVE_BYTES_MAX:
            raise S3Error("EntityTooLarge", f"An archive is limited to {limits.S3_ARCHIVE_BYTES_MAX} bytes")
        if spool.is_stuck:
            raise S3Error("ServiceUnavailable", "The gateway has no temporary disk space for the archive")
        if spool.end > limits.CHUNK_BYTES:
            spool.spill()


async def _decompressed(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    data = b""
    while len(data) < len(_GZIP_MAGIC) and (piece := await next_piece(pieces)):
        data += piece
    if not data.startswith(_GZIP_MAGIC):
        yield data
        async for piece in pieces:
            yield piece
        return
    stream = zlib.decompressobj(_GZIP_WBITS)
    while data:
        if stream.eof:  # another stream can follow, or the zeros with which bsdtar pads its output
            data = data.lstrip(b"\0")
            if not data:
                data = await next_piece(pieces)
                continue
            stream = zlib.decompressobj(_GZIP_WBITS)
        try:
            yield await to_thread(stream.decompress, data, limits.WRITE_SLICE_BYTES)
        except zlib.error as error:
            raise _malformed_error(str(error)) from None
        data = stream.unused_data if stream.eof else stream.unconsumed_tail
        data = data or await next_piece(pieces)
    if not stream.eof:
        raise _malformed_error("its gzip stream is truncated")


class _SpoolFile(io.RawIOBase):
    """A spool as a blocking file, for a thread other than the event loop's. ``allowance``: the bytes that may still be
    read."""

    def __init__(self, spool: Spool) -> None:
        self.size = spool.end
        self.allowance = S3_ARCHIVE_HEADER_BYTES_MAX
        self._spool = spool
        self._loop = asyncio.get_running_loop()
        self._position = 0
        self._ahead_start = 0
        self._ahead = b""

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        assert whence == io.SEEK_SET
        self._position = offset
        return offset

    def read(self, size: int = -1, /) -> bytes:
        start = self._position
        if not 0 <= size <= self.allowance:
            raise _malformed_error(f"the extended header at offset {start} is too long")
        self.allowance -= size
        stop = min(start + size, self.size)
        if start >= stop:
            return b""
        if start < self._ahead_start or stop > self._ahead_start + len(self._ahead):
            reading = asyncio.run_coroutine_threadsafe(self._spool.read(start, stop + _READ_AHEAD_BYTES), self._loop)
            self._ahead = reading.result(_READ_S_MAX)
            self._ahead_start = start
        self._position = stop
        return self._ahead[start - self._ahead_start : stop - self._ahead_start]


async def iter_members(spool: Spool) -> AsyncIterator[ArchiveMember]:
    """Yield the members of a tar archive. Raise S3Error if it is malformed, or has links or other special files."""
    members = _read_members(_SpoolFile(spool))
    while batch := await to_thread(lambda: list(islice(members, _MEMBERS_PER_CALL))):
        for member in batch:
            yield member


def _read_members(file: _SpoolFile) -> Iterator[ArchiveMember]:
    if not file.size:
        return
    try:
        with tarfile.TarFile(fileobj=file, encoding="utf-8", stream=True) as archive:
            while (header := archive.next()) is not None:
                yield _to_member(header, file.size)
                file.allowance = S3_ARCHIVE_HEADER_BYTES_MAX
            file.seek(archive.offset)
    except (tarfile.TarError, ValueError) as error:
        raise _malformed_error(str(error)) from None
    # tarfile takes a corrupt header for the end. That consists of two empty blocks, which minio-go omits.
    end = file.tell()
    if any(file.read(2 * tarfile.BLOCKSIZE)):
        raise _malformed_error(f"the header at offset {end} is corrupt")


def _to_member(header: tarfile.TarInfo, archive_bytes: int) -> ArchiveMember:
    """Raises UnicodeEncodeError for text that was not UTF-8."""
    pax = {key: value for key, value in header.pax_headers.items() if not key.startswith(_ATTRIBUTE_PREFIXES)}
    for text in (header.name, *pax, *pax.values()):
        text.encode()
    if len(pax) > S3_ARCHIVE_KEYWORDS_MAX:
        raise _malformed_error(f"the extended header of {header.name} has too many keywords")
    if header.isdir():
        return ArchiveMember(header.name, True, header.offset_data, 0, pax)
    if header.type not in (tarfile.REGTYPE, tarfile.AREGTYPE) or header.issparse():
        raise not_implemented_error(f"extracting {header.name}, which is a link or a special file,")
    if not 0 <= header.size <= archive_bytes - header.offset_data:
        raise _malformed_error("it is truncated")
    return ArchiveMember(header.name, False, header.offset_data, header.size, pax)


def _malformed_error(reason: str) -> S3Error:
    return S3Error("InvalidRequest", f"The body is not a valid tar or tar.gz archive: {reason}")
