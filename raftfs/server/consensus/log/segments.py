"""The journal's segment files: their format, and how corruption is distinguished from a torn write.

A segment consists of a header and records. Each record is ``length, crc, index, term, synced`` followed by the entry's
data. The checksum also covers the segment number and the record's offset, because an entry's data may contain copies of
other records, which must not be mistaken for records of this segment. Zeros may follow the last record.

``synced`` is the offset up to which the file was known to be durable when the record was written. A crash during the
last write can leave any subset of its pages, even a good record after a bad one. A bad record at offset x is therefore
corruption only if there is proof that x was durable: a later record whose ``synced`` exceeds x, or a later segment.
Otherwise it starts a torn tail, which holds no acknowledged entry and is truncated ("Protocol-Aware Recovery for
Consensus-Based Storage", FAST 2018, section 3.3).

A crash never makes a block unreadable, and such a block may hold acknowledged entries, so it never starts a torn tail.
It is harmless only after the zeros that end the log.
"""

import os
import re
import struct
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs.common.disk import portability
from raftfs.common.disk.fsync import guard_write, sync_data, write_all
from raftfs.common.disk.read_errors import UnreadableData, open_checked, read_at, read_file, read_readable_blocks
from raftfs.errors import CorruptData
from raftfs.limits import COMMAND_BYTES_MAX, ENTRY_BYTES_MAX

_RECORD_HEADER: Final = struct.Struct("<IIQQQ")
_SEGMENT_HEADER: Final = struct.Struct("<8sQII")  # magic, number, flags, crc
_MAGIC: Final = b"RAFTFSJ1"
RECORD_HEADER_BYTES: Final = _RECORD_HEADER.size
SEGMENT_HEADER_BYTES: Final = 32
_NOT_ZERO: Final = re.compile(rb"[^\0]")
_FIRST_READ_BYTES: Final = 4096  # enough for most records
_FLAG_BASE: Final = 1  # the log starts with this segment; older segments are ignored
ENTRY_DATA_BYTES_MAX: Final = ENTRY_BYTES_MAX + COMMAND_BYTES_MAX + 64 * 1024  # an entry and its framing


class SegmentRecord(msgspec.Struct, frozen=True):
    """An entry as stored in a segment. The record starts at ``offset``, and its data RECORD_HEADER_BYTES later. The
    file was durable up to the offset ``synced`` when the record was written."""

    offset: int
    index: int
    term: int
    data: memoryview
    synced: int

    @property
    def end_offset(self) -> int:
        return self.offset + RECORD_HEADER_BYTES + len(self.data)


@lru_cache(16)  # every write needs the path, and joining paths is slow
def segment_path(directory: Path, number: int) -> Path:
    return directory / f"{number:012d}.segment"


def segment_number(path: Path) -> int:
    """Return the number in a segment's file name. Raises CorruptData if the file is not a segment."""
    if not path.stem.isdecimal():
        raise CorruptData(f"{path} is not a Raft log segment; move it out of the journal directory")
    return int(path.stem)


def encode_header(number: int, *, base: bool = False) -> bytes:
    """Return a segment header. With ``base``, the log restarts here after a state snapshot was installed."""
    flags = _FLAG_BASE if base else 0
    crc = google_crc32c.value(struct.pack("<8sQI", _MAGIC, number, flags))
    return _SEGMENT_HEADER.pack(_MAGIC, number, flags, crc).ljust(SEGMENT_HEADER_BYTES, b"\0")


def is_base_segment(path: Path) -> bool:
    """Return True if the segment is marked as the start of the log. A corrupt header is left to ``read_segment``."""
    with open_checked(path) as file:
        return file.read(SEGMENT_HEADER_BYTES) == encode_header(segment_number(path), base=True)


def encode_record(number: int, offset: int, index: int, term: int, data: bytes, synced: int) -> bytes:
    return _RECORD_HEADER.pack(len(data), _crc(number, offset, index, term, synced, data), index, term, synced) + data


def _crc(number: int, offset: int, index: int, term: int, synced: int, data: bytes | memoryview) -> int:
    head = struct.pack("<QQIQQQ", number, offset, len(data), index, term, synced)
    return int(google_crc32c.extend(google_crc32c.value(head), bytes(data)))


def decode_record(number: int, offset: int, raw: bytes | memoryview, at: int = 0) -> SegmentRecord | None:
    """Decode ``raw[at:]`` as the record at ``offset`` in segment ``number``; None if torn, corrupt or misplaced."""
    view = memoryview(raw)
    if at + RECORD_HEADER_BYTES > len(view):
        return None
    length, crc, index, term, synced = _RECORD_HEADER.unpack_from(view, at)
    start = at + RECORD_HEADER_BYTES
    if length == 0 or length > ENTRY_DATA_BYTES_MAX or start + length > len(view):
        return None
    data = view[start : start + length]
    if _crc(number, offset, index, term, synced, data) == crc:
        return SegmentRecord(offset, index, term, data, synced)
    return None


def read_records(path: Path, fd: int, number: int, offsets: list[int]) -> list[SegmentRecord | None]:
    """Read the records at ascending offsets with few system calls, after each of which a thread waits for the GIL."""
    start = offsets[0]
    *others, last = offsets
    raw = read_at(path, fd, last - start, start) if others else b""
    records = [decode_record(number, offset, raw, offset - start) for offset in others]
    return [*records, _read_record(path, fd, number, last)]


def _read_record(path: Path, fd: int, number: int, offset: int) -> SegmentRecord | None:
    try:
        raw = read_at(path, fd, _FIRST_READ_BYTES, offset)
    except UnreadableData:  # the bad block may follow this record
        raw = read_at(path, fd, RECORD_HEADER_BYTES, offset)
    length = int.from_bytes(raw[:4], "little")
    if len(raw) - RECORD_HEADER_BYTES < length <= ENTRY_DATA_BYTES_MAX:
        raw = read_at(path, fd, RECORD_HEADER_BYTES + length, offset)
    return decode_record(number, offset, raw)


def read_segment(path: Path, on_record: Callable[[SegmentRecord], None], *, last: bool) -> int:
    """Call ``on_record`` with each record in order (a list could hold hundreds of thousands). Return the segment's
    length in bytes without padding and torn tail, which only the ``last`` segment may have. Raises CorruptData with
    file and offset for any other defect."""
    number = segment_number(path)
    offset = SEGMENT_HEADER_BYTES
    with open_checked(path) as file:
        if file.read(SEGMENT_HEADER_BYTES) not in (encode_header(number), encode_header(number, base=True)):
            # A crash right after the file was created leaves an incomplete header and no durable record.
            if last and not any(record.synced > 0 for record in _scan_records(number, read_file(path), 0)):
                return 0
            raise CorruptData(f"{path}: corrupt segment header at offset 0")
        while head := file.read(RECORD_HEADER_BYTES):
            length = int.from_bytes(head[:4], "little")
            record = decode_record(number, offset, head + file.read(min(length, ENTRY_DATA_BYTES_MAX)))
            if record is None:
                _raise_if_corrupt(path, offset, is_padding=not any(head), last=last)
                break
            on_record(record)
            offset = record.end_offset
    return offset


def rewrite_records(fd: int, path: Path, start: int, end: int) -> None:
    """Rewrite and fsync the records between the offsets ``start`` and ``end``. Raises OSError or CorruptData.

    An fsync alone is not enough. After a failed fsync, the kernel may mark pages as clean although they never reached
    the disk, and the next fsync would succeed without writing them.
    """
    number = segment_number(path)
    raw = read_at(path, fd, end - start, start)
    at = max(start, SEGMENT_HEADER_BYTES)
    while at < end:  # the kernel may have dropped such pages from its cache since the segment was read
        record = decode_record(number, at, raw, at - start)
        if record is None:
            raise CorruptData(f"{path}: the record at offset {at} has disappeared from the disk since it was written")
        at = record.end_offset
    with guard_write(path):
        write_all(fd, raw, start)
    sync_data(fd, path)


def verify_segment(path: Path, last: int | None) -> int:
    """Verify a segment up to the record at offset ``last`` (None: all), bypassing the page cache; return the bytes
    verified. Raises CorruptData with file and offset, FileNotFoundError if it was deleted, or another OSError."""
    with open_checked(path) as file:
        portability.drop_page_cache(file.fileno())
        if last is None:
            last = os.fstat(file.fileno()).st_size - 1
        number, offset = segment_number(path), SEGMENT_HEADER_BYTES
        if file.read(offset) not in (encode_header(number), encode_header(number, base=True)):
            raise CorruptData(f"{path}: corrupt segment header at offset 0")
        while offset <= last:
            head = file.read(RECORD_HEADER_BYTES)
            length = int.from_bytes(head[:4], "little")
            record = decode_record(number, offset, head + file.read(min(length, ENTRY_DATA_BYTES_MAX)))
            if record is None:
                raise CorruptData(f"{path}: corrupt record at offset {offset}")
            offset = record.end_offset
    return offset


def _raise_if_corrupt(path: Path, offset: int, *, is_padding: bool, last: bool) -> None:
    """Raise CorruptData if there is proof that the bad record at ``offset`` was once durable, or if an unreadable
    block may hide that proof. ``is_padding``: only zeros are in place of its header."""
    if not last:  # padding is removed before the next segment starts
        raise CorruptData(f"{path}: corrupt record at offset {offset}, and newer segments exist")
    try:
        raw = read_file(path)
    except UnreadableData as error:
        if not is_padding or error.offset < offset + RECORD_HEADER_BYTES:
            raise
        raw = read_readable_blocks(path)
        if _NOT_ZERO.search(raw, offset):
            raise
    proof = next(
        (record for record in _scan_records(segment_number(path), raw, offset + 1) if record.synced > offset), None
    )
    if proof is not None:
        raise CorruptData(
            f"{path}: corrupt record at offset {offset}; the record at offset {proof.offset} was written after "
            f"everything up to offset {proof.synced} had been synced, so this is corruption and not an interrupted "
            "write"
        )


def _scan_records(number: int, raw: bytes, offset: int) -> Iterator[SegmentRecord]:
    """Yield every intact record from ``offset`` on, trying each byte because a corrupt length cannot be trusted."""
    end = len(raw)
    while offset + RECORD_HEADER_BYTES < end:
        (length,) = struct.unpack_from("<I", raw, offset)
        if length == 0:  # no record starts here, or before the next byte that could be part of a length
            found = _NOT_ZERO.search(raw, offset)
            offset = max(offset + 1, found.start() - 3) if found else end
            continue
        if 0 < length <= ENTRY_DATA_BYTES_MAX and offset + RECORD_HEADER_BYTES + length <= end:
            record = decode_record(number, offset, raw, offset)
            if record is not None:
                yield record
                offset = record.end_offset
                continue
        offset += 1
