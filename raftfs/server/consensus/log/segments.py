"""The segment files of the journal: their format, and how damage is told from an unfinished last write.

A segment is a header and records. Each record is ``length, crc, index, term, synced`` and then the entry's data. The
checksum also covers the segment's number and the record's offset, because the data of an entry may contain a copy of
other records, which must not be taken for records of this segment.

``synced`` is the offset in this file up to which everything was known to be durable when the record was written. A
crash during the last write may leave any mixture of its pages behind, even a good record after a bad one. So a bad
record at offset x is damage only if there is proof that x had been durable: a later record whose ``synced`` lies beyond
x, or a later segment. Otherwise it is a torn tail, in which no entry was acknowledged, and is cut off. Zeros may follow
the last record; the next records overwrite them.
("Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018, section 3.3.)
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO, Final

import google_crc32c
import msgspec

from raftfs.disk import portability
from raftfs.disk.fsync import reading, sync_data, write_all, writing
from raftfs.errors import CorruptData
from raftfs.limits import COMMAND_BYTES_MAX, ENTRY_BYTES_MAX

_RECORD: Final = struct.Struct("<IIQQQ")
_HEADER: Final = struct.Struct("<8sQII")  # magic, number, flags, crc
_MAGIC: Final = b"RAFTFSJ1"
RECORD_HEADER_BYTES: Final = _RECORD.size
SEGMENT_HEADER_BYTES: Final = 32
_NOT_ZERO: Final = re.compile(rb"[^\0]")
_READ_BYTES: Final = 4096  # read at first, which is enough for most entries
_BASE: Final = 1  # flag: the log begins with this segment, and older ones do not count
DATA_BYTES_MAX: Final = ENTRY_BYTES_MAX + COMMAND_BYTES_MAX + 64 * 1024  # an entry and its framing


class Record(msgspec.Struct, frozen=True):
    """An entry as a segment holds it. ``offset`` is where the record begins in the file; the entry's data begin
    RECORD_HEADER_BYTES after it. ``synced``: see the module."""

    offset: int
    index: int
    term: int
    data: memoryview
    synced: int

    @property
    def end(self) -> int:
        """The offset after the record's last byte."""
        return self.offset + RECORD_HEADER_BYTES + len(self.data)


def segment_path(directory: Path, number: int) -> Path:
    return directory / f"{number:012d}.segment"


def segment_number(path: Path) -> int:
    """Return the number in a segment's file name. Raises CorruptData if the file is not a segment."""
    if not path.stem.isdecimal():
        raise CorruptData(f"{path} is not a Raft log segment; move it out of the journal directory")
    return int(path.stem)


def encode_header(number: int, *, base: bool = False) -> bytes:
    """Return the header of a segment. ``base``: the log begins with this segment, as a state snapshot was installed;
    older segments do not count."""
    flags = _BASE if base else 0
    crc = google_crc32c.value(struct.pack("<8sQI", _MAGIC, number, flags))
    return _HEADER.pack(_MAGIC, number, flags, crc).ljust(SEGMENT_HEADER_BYTES, b"\0")


def is_base(path: Path) -> bool:
    """Return True if a segment is marked as the log's beginning. False, too, if its header is damaged, which
    ``read_segment`` will report."""
    with path.open("rb") as file:
        return file.read(SEGMENT_HEADER_BYTES) == encode_header(segment_number(path), base=True)


def encode_record(number: int, offset: int, index: int, term: int, data: bytes, synced: int) -> bytes:
    """Return the bytes of a record for ``offset`` in the segment ``number``."""
    return _RECORD.pack(len(data), _crc(number, offset, index, term, synced, data), index, term, synced) + data


def _crc(number: int, offset: int, index: int, term: int, synced: int, data: bytes | memoryview) -> int:
    head = struct.pack("<QQIQQQ", number, offset, len(data), index, term, synced)
    return int(google_crc32c.extend(google_crc32c.value(head), bytes(data)))


def decode_record(number: int, offset: int, raw: bytes | memoryview, at: int = 0) -> Record | None:
    """Decode the record at ``offset`` of the segment ``number``; its bytes begin at ``raw[at]``. None if they are no
    complete, undamaged record for this place."""
    view = memoryview(raw)
    if at + RECORD_HEADER_BYTES > len(view):
        return None
    length, crc, index, term, synced = _RECORD.unpack_from(view, at)
    start = at + RECORD_HEADER_BYTES
    if length == 0 or length > DATA_BYTES_MAX or start + length > len(view):
        return None
    data = view[start : start + length]
    return Record(offset, index, term, data, synced) if _crc(number, offset, index, term, synced, data) == crc else None


def read_record(fd: int, number: int, offset: int) -> Record | None:
    """Read a record from an open segment and decode it, as ``decode_record`` does."""
    raw = os.pread(fd, _READ_BYTES, offset)
    length = int.from_bytes(raw[:4], "little")
    if len(raw) - RECORD_HEADER_BYTES < length <= DATA_BYTES_MAX:
        raw = os.pread(fd, RECORD_HEADER_BYTES + length, offset)
    return decode_record(number, offset, raw)


def read_segment(path: Path, take: Callable[[Record], None], *, last: bool) -> int:
    """Call ``take`` with each record of a segment, in order: a list of them could have hundreds of thousands. Return
    the length in bytes of the segment without padding and torn tail.

    Only the ``last``, newest segment may have those. Raises CorruptData, with file and offset, for anything else that
    is wrong.
    """
    raw = path.read_bytes()
    number = segment_number(path)
    if raw[:SEGMENT_HEADER_BYTES] not in (encode_header(number), encode_header(number, base=True)):
        # A crash right after the file was created leaves an unfinished header and no durable record.
        if last and not any(record.synced > 0 for record in _scan(number, raw, 0)):
            return 0
        raise CorruptData(f"{path}: corrupt segment header at offset 0")
    offset = SEGMENT_HEADER_BYTES
    while offset < len(raw):
        record = decode_record(number, offset, raw, offset)
        if record is None:
            if not last or _NOT_ZERO.search(raw, offset):  # the zeros are cut off before the next segment begins
                _refuse_damage(path, raw, offset, last=last)
            break
        take(record)
        offset = record.end
    return offset


def write_again(fd: int, path: Path, begin: int, end: int) -> None:
    """Write the records between the offsets ``begin`` and ``end`` once more, and fsync them.

    An fsync alone would not do. If an earlier one has failed, the kernel may have marked the pages as clean although
    they never reached the disk, and the next fsync would succeed without writing them. Raises OSError, CorruptData.
    """
    number, at, raw = segment_number(path), max(begin, SEGMENT_HEADER_BYTES), os.pread(fd, end - begin, begin)
    while at < end:  # the kernel may have dropped such pages from its cache since the segment was read
        record = decode_record(number, at, raw, at - begin)
        if record is None:
            raise CorruptData(f"{path}: the record at offset {at} has disappeared from the disk since it was written")
        at = record.end
    with writing(path):
        write_all(fd, raw, begin)
    sync_data(fd, path)


def verify_segment(path: Path, last: int | None) -> int:
    """Check the durable part of a segment, read from the disk and not from the page cache. The part ends with the
    record at offset ``last`` (None: with the file). Return its length in bytes.

    Raises CorruptData, with file and offset, for any damage; FileNotFoundError if the segment was deleted; another
    OSError if it cannot be read now.
    """
    with path.open("rb") as file:
        portability.forget_pages(file.fileno())
        if last is None:
            last = os.fstat(file.fileno()).st_size - 1
        number, offset = segment_number(path), SEGMENT_HEADER_BYTES
        if _take(path, file, offset) not in (encode_header(number), encode_header(number, base=True)):
            raise CorruptData(f"{path}: corrupt segment header at offset 0")
        while offset <= last:
            head = _take(path, file, RECORD_HEADER_BYTES)
            length = int.from_bytes(head[:4], "little")
            record = decode_record(number, offset, head + _take(path, file, min(length, DATA_BYTES_MAX)))
            if record is None:
                raise CorruptData(f"{path}: corrupt record at offset {offset}")
            offset = record.end
    return offset


def _take(path: Path, file: BinaryIO, size: int) -> bytes:
    """Read ``size`` bytes, fewer at the file's end."""
    with reading(path, file.tell()):
        return file.read(size)


def _refuse_damage(path: Path, raw: bytes, offset: int, *, last: bool) -> None:
    """Raise CorruptData if there is proof that the bad record at ``offset`` had been durable."""
    if not last:
        raise CorruptData(f"{path}: corrupt record at offset {offset}, and newer segments exist")
    proof = next((record for record in _scan(segment_number(path), raw, offset + 1) if record.synced > offset), None)
    if proof is not None:
        raise CorruptData(
            f"{path}: corrupt record at offset {offset}; the record at offset {proof.offset} was written after "
            f"everything up to offset {proof.synced} had been synced, so this is corruption and not an interrupted "
            "write"
        )


def _scan(number: int, raw: bytes, offset: int) -> Iterator[Record]:
    """Yield every undamaged record after ``offset``. It may begin at any byte, as the length of a damaged record cannot
    be trusted."""
    end = len(raw)
    while offset + RECORD_HEADER_BYTES < end:
        (length,) = struct.unpack_from("<I", raw, offset)
        if length == 0:  # no record begins here, nor before the next byte that could be part of a length
            found = _NOT_ZERO.search(raw, offset)
            offset = max(offset + 1, found.start() - 3) if found else end
            continue
        if 0 < length <= DATA_BYTES_MAX and offset + RECORD_HEADER_BYTES + length <= end:
            record = decode_record(number, offset, raw, offset)
            if record is not None:
                yield record
                offset = record.end
                continue
        offset += 1
