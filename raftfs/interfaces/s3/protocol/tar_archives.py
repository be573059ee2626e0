"""Receives a tar archive into a spool, and lists its members.

``tarfile`` only decodes single headers here. Its reader treats a corrupt header as the end of the archive, and loads
extended headers of any size.
"""

import asyncio
import tarfile
import zlib
from collections.abc import AsyncIterator
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.net.spool import Spool, next_piece
from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error

S3_ARCHIVE_HEADER_BYTES_MAX: Final = 16 * 1024  # one extended header in an archive
S3_ARCHIVE_KEYWORDS_MAX: Final = 100  # in the extended headers of one member

_BLOCK_BYTES: Final = tarfile.BLOCKSIZE
_READ_AHEAD_BYTES: Final = 64 * 1024
_GZIP_MAGIC: Final = b"\x1f\x8b\x08"
_GZIP_WBITS: Final = 16 + zlib.MAX_WBITS
# Rejected by name. S2 has no maintained Python library, and a decoder in Python would occupy the interpreter.
_OTHER_COMPRESSIONS: Final = {
    b"\xff\x06\x00\x00": "Snappy or S2",
    b"\x28\xb5\x2f\xfd": "Zstandard",
    b"\x04\x22\x4d\x18": "LZ4",
    b"\xfd7zXZ": "XZ",
    b"BZh": "bzip2",
}
_EXTENSION_TYPES: Final = (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.GNUTYPE_LONGNAME)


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
        if stream.eof:  # a gzip file can consist of several streams
            stream = zlib.decompressobj(_GZIP_WBITS)
        try:
            yield await to_thread(stream.decompress, data, limits.WRITE_SLICE_BYTES)
        except zlib.error as error:
            raise _malformed_error(str(error)) from None
        data = stream.unused_data if stream.eof else stream.unconsumed_tail
        data = data or await next_piece(pieces)
    if not stream.eof:
        raise _malformed_error("its gzip stream is truncated")


class _BufferedSpool:
    """Reads ahead, because each read from a spool's file is a call in another thread."""

    def __init__(self, spool: Spool) -> None:
        self._spool = spool
        self._start = 0
        self._data = b""

    async def read(self, start: int, stop: int) -> bytes:
        stop = min(stop, self._spool.end)
        if start >= stop:
            return b""
        if start < self._start or stop > self._start + len(self._data):
            self._data = await self._spool.read(start, stop + _READ_AHEAD_BYTES)
            self._start = start
        return self._data[start - self._start : stop - self._start]


async def iter_members(spool: Spool) -> AsyncIterator[ArchiveMember]:
    """Yield the members of a tar archive. Raise S3Error if it is malformed, or has links or other special files."""
    buffered = _BufferedSpool(spool)
    offset = 0
    pax = dict[str, str]()
    while (header := await _read_header(buffered, offset)) is not None:
        start = offset + _BLOCK_BYTES
        size = header.size
        if header.type in _EXTENSION_TYPES:
            pax |= await _read_extension(buffered, header, start)
            if len(pax) > S3_ARCHIVE_KEYWORDS_MAX:
                raise _malformed_error(f"the extended header at offset {offset} has too many keywords")
        else:
            name = pax.get("path", header.name)
            is_sparse = any(keyword.startswith("GNU.sparse.") for keyword in pax)
            if header.type not in (tarfile.REGTYPE, tarfile.AREGTYPE, tarfile.DIRTYPE) or is_sparse:
                raise not_implemented_error(f"extracting {name}, which is a link or a special file,")
            if pax.get("size", str(size)) != str(size):
                raise _malformed_error(f"the headers of {name} disagree about its size")
            if header.isdir():
                size = 0
            yield ArchiveMember(name, header.isdir(), start, size, pax)
            pax = {}
        if size < 0 or start + size > spool.end:
            raise _malformed_error("it is truncated")
        offset = start + size + -size % _BLOCK_BYTES
        await asyncio.sleep(0)  # reading from memory never waits
    if pax:
        raise _malformed_error("it is truncated")


async def _read_header(spool: _BufferedSpool, offset: int) -> tarfile.TarInfo | None:
    """Return None at the end of the archive: two empty blocks, which minio-go omits."""
    blocks = await spool.read(offset, offset + 2 * _BLOCK_BYTES)
    if not any(blocks):
        return None
    try:
        return tarfile.TarInfo.frombuf(blocks[:_BLOCK_BYTES], "utf-8", "strict")
    except (tarfile.HeaderError, UnicodeDecodeError) as error:
        for magic, name in _OTHER_COMPRESSIONS.items():
            if offset == 0 and blocks.startswith(magic):
                raise S3Error("NotImplemented", f"{name} is not supported: send the archive uncompressed") from None
        raise _malformed_error(f"{error} at offset {offset}") from None


async def _read_extension(spool: _BufferedSpool, header: tarfile.TarInfo, start: int) -> dict[str, str]:
    """Return the keywords that a pax header or a long name of GNU tar sets for the next member."""
    if not 0 <= header.size <= S3_ARCHIVE_HEADER_BYTES_MAX:
        raise _malformed_error(f"the extended header at offset {start} is too long")
    if header.type == tarfile.XGLTYPE:  # such as the commit that `git archive` records
        return {}
    data = await spool.read(start, start + header.size)
    try:
        if header.type == tarfile.GNUTYPE_LONGNAME:
            return {"path": data.rstrip(b"\0").decode()}
        return _parse_pax_records(data)
    except ValueError:
        raise _malformed_error(f"the extended header at offset {start} is invalid") from None


def _parse_pax_records(data: bytes) -> dict[str, str]:
    """Parse records of the form ``LENGTH KEYWORD=VALUE\\n``. Raise ValueError if one is invalid."""
    found = dict[str, str]()
    while data:
        digits, _, _ = data.partition(b" ")
        length = int(digits)
        if not len(digits) + 1 < length <= len(data):
            raise ValueError(length)
        keyword, _, value = data[len(digits) + 1 : length - 1].partition(b"=")
        if not keyword.startswith((b"SCHILY.", b"LIBARCHIVE.")):  # extended attributes, which can be binary
            found[keyword.decode()] = value.decode()
        data = data[length:]
    return found


def _malformed_error(reason: str) -> S3Error:
    return S3Error("InvalidRequest", f"The body is not a valid tar archive: {reason}")
