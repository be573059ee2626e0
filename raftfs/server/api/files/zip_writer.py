"""Encodes a ZIP file incrementally, in a form that streaming readers accept.

A streaming reader must find the end of each entry without the central directory. An entry is therefore either stored,
with its size and CRC up front, or, if the CRC is not yet known, written as a self-terminating deflate stream. That
stream consists of uncompressed blocks, so it costs almost no CPU time.

``zipfile`` cannot replace this. It writes ZIP64 descriptors from 2 GiB on, and Java 17's streaming reader rejects those
below 4 GiB. It also holds 1,037 bytes per entry instead of 41, and needs three times the CPU time for small files.
"""

import stat
import struct
import time
import zlib
from collections.abc import Iterator
from typing import Final, NamedTuple

_STORED, _DEFLATED = 0, 8
_UTF8, _HAS_DESCRIPTOR = 0x800, 0x8  # flags
_VERSION, _VERSION_ZIP64, _UNIX = 20, 45, 3 << 8
_ZIP64_SENTINEL: Final = 0xFFFF_FFFF  # in a 32-bit field: the real value is in a ZIP64 field
_ZIP64_COUNT_SENTINEL: Final = 0xFFFF
_BLOCK_BYTES: Final = 0xFFFF  # the longest uncompressed deflate block
_BLOCK_HEADER: Final = struct.Struct("<BHH")
_DIRECTORY_PIECE_BYTES: Final = 64 * 1024
_DOS_TIME_S_MIN, _DOS_TIME_S_MAX = 315_532_800, 4_354_819_198  # 1980 to 2107
_DOS_DIRECTORY_FLAG: Final = 0x10


class ZipEntry(NamedTuple):
    """A file or directory in a ZIP file. A directory's name ends with a slash."""

    name: str
    size: int
    modified_s: int
    mode: int | None = None  # its ``st_mode`` in the store


class ZipWriter:
    """A streaming ZIP encoder, whose methods each return the next bytes of the output. For each entry, call either
    ``add_entry``, or ``start_entry``, ``add_data`` repeatedly, and ``end_entry``. Call ``finish`` last."""

    def __init__(self) -> None:
        self._offset = self._entry_count = 0
        # The central directory is held compressed, because long paths share most of their bytes.
        self._directory: list[bytes] = []
        self._records = bytearray()  # the newest directory records, not yet compressed
        self._entry = ZipEntry("", 0, 0)  # the entry that is being streamed
        self._entry_offset = self._written = self._crc = 0

    def add_entry(self, entry: ZipEntry, data: bytes) -> bytes:
        """Return a complete entry. ``data`` must be smaller than 4 GiB."""
        crc = zlib.crc32(data)
        self._add_central_directory_record(entry, _STORED, crc, entry.size, self._offset)
        return self._count_output_bytes(_local_file_header(entry, _STORED, crc, entry.size, b"") + data)

    def start_entry(self, entry: ZipEntry) -> bytes:
        """Return the local header of a non-empty entry."""
        self._entry, self._entry_offset, self._written, self._crc = entry, self._offset, 0, 0
        if _deflated_size(entry.size) < _ZIP64_SENTINEL:
            return self._count_output_bytes(_local_file_header(entry, _DEFLATED, 0, 0, b""))
        return self._count_output_bytes(_local_file_header(entry, _DEFLATED, 0, _ZIP64_SENTINEL, _zip64_field([0, 0])))

    def add_data(self, data: bytes | memoryview) -> bytes:
        """Return the next data of the current entry as deflate blocks."""
        self._crc = zlib.crc32(data, self._crc)
        rest, parts = memoryview(data), list[bytes | memoryview]()
        while rest:
            within = self._written % _BLOCK_BYTES
            if not within:
                left = self._entry.size - self._written
                length = min(left, _BLOCK_BYTES)
                parts.append(_BLOCK_HEADER.pack(left == length, length, length ^ 0xFFFF))
            parts.append(rest[: _BLOCK_BYTES - within])
            self._written += len(parts[-1])
            rest = rest[_BLOCK_BYTES - within :]
        return self._count_output_bytes(b"".join(parts))

    def end_entry(self) -> bytes:
        """Return the data descriptor of the current entry."""
        entry, deflated = self._entry, _deflated_size(self._entry.size)
        assert self._written == entry.size, "the reader of a file delivers all bytes or raises"
        self._add_central_directory_record(entry, _DEFLATED, self._crc, deflated, self._entry_offset)
        layout = "<4sIII" if deflated < _ZIP64_SENTINEL else "<4sIQQ"
        return self._count_output_bytes(struct.pack(layout, b"PK\7\x08", self._crc, deflated, entry.size))

    def finish(self) -> Iterator[bytes]:
        """Yield the central directory in small pieces, then the end records."""
        start = self._offset
        for piece in self._directory:
            yield self._count_output_bytes(zlib.decompress(piece))
        last = self._count_output_bytes(bytes(self._records))
        entries, size = self._entry_count, self._offset - start
        if entries >= _ZIP64_COUNT_SENTINEL or max(size, start) >= _ZIP64_SENTINEL:
            versions = _UNIX | _VERSION_ZIP64, _VERSION_ZIP64
            last += struct.pack("<4sQHHIIQQQQ", b"PK\6\6", 44, *versions, 0, 0, entries, entries, size, start)
            last += struct.pack("<4sIQI", b"PK\6\7", 0, self._offset, 1)
        entries = min(entries, _ZIP64_COUNT_SENTINEL)
        size, start = min(size, _ZIP64_SENTINEL), min(start, _ZIP64_SENTINEL)
        yield last + struct.pack("<4sHHHHIIH", b"PK\5\6", 0, 0, entries, entries, size, start, 0)

    def _count_output_bytes(self, data: bytes) -> bytes:
        self._offset += len(data)
        return data

    def _add_central_directory_record(
        self, entry: ZipEntry, method: int, crc: int, stored_size: int, offset: int
    ) -> None:
        size, large = entry.size, []
        if stored_size >= _ZIP64_SENTINEL:
            large, size, stored_size = [size, stored_size], _ZIP64_SENTINEL, _ZIP64_SENTINEL
        if offset >= _ZIP64_SENTINEL:
            large, offset = [*large, offset], _ZIP64_SENTINEL
        name, extra = entry.name.encode(), _zip64_field(large) + _timestamp_field(entry)
        version = _VERSION_ZIP64 if large else _VERSION
        mode = _external_attributes(entry)
        self._records += (
            struct.pack(
                "<4sHHHHIIIIHHHHHII",
                b"PK\1\2",
                _UNIX | version,
                version,
                _entry_flags(method),
                method,
                _dos_time(entry),
                crc,
                stored_size,
                size,
                len(name),
                len(extra),
                0,
                0,
                0,
                mode,
                offset,
            )
            + name
            + extra
        )
        self._entry_count += 1
        if len(self._records) >= _DIRECTORY_PIECE_BYTES:
            self._directory.append(zlib.compress(self._records, 1))
            self._records.clear()


def _external_attributes(entry: ZipEntry) -> int:
    """Other users get no write permission, because ``unzip`` ignores the umask."""
    if entry.name.endswith("/"):
        mode = 0o755 if entry.mode is None else entry.mode
        return (stat.S_IFDIR | stat.S_IRWXU | mode & 0o755) << 16 | _DOS_DIRECTORY_FLAG
    mode = 0o644 if entry.mode is None else entry.mode
    file_type = stat.S_IFLNK if stat.S_ISLNK(mode) else stat.S_IFREG
    return (file_type | mode & 0o755) << 16


def _deflated_size(size: int) -> int:
    return size + _BLOCK_HEADER.size * -(-size // _BLOCK_BYTES)


def _local_file_header(entry: ZipEntry, method: int, crc: int, size: int, zip64: bytes) -> bytes:
    name, extra = entry.name.encode(), zip64 + _timestamp_field(entry)
    return (
        struct.pack(
            "<4sHHHIIIIHH",
            b"PK\3\4",
            _VERSION_ZIP64 if zip64 else _VERSION,
            _entry_flags(method),
            method,
            _dos_time(entry),
            crc,
            size,
            size,
            len(name),
            len(extra),
        )
        + name
        + extra
    )


def _entry_flags(method: int) -> int:
    return _UTF8 if method == _STORED else _UTF8 | _HAS_DESCRIPTOR


def _dos_time(entry: ZipEntry) -> int:
    year, month, day, hour, minute, second = time.gmtime(min(max(entry.modified_s, _DOS_TIME_S_MIN), _DOS_TIME_S_MAX))[
        :6
    ]
    return (year - 1980) << 25 | month << 21 | day << 16 | hour << 11 | minute << 5 | second // 2


def _timestamp_field(entry: ZipEntry) -> bytes:
    """Return the extended timestamp field, which is in UTC; the other times in a ZIP file have no time zone."""
    return struct.pack("<HHBi", 0x5455, 5, 1, entry.modified_s) if 0 <= entry.modified_s < 2**31 else b""


def _zip64_field(values: list[int]) -> bytes:
    return struct.pack(f"<HH{len(values)}Q", 1, 8 * len(values), *values) if values else b""
