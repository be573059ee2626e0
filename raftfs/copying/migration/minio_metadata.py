"""Reads the list of an object's versions from its file ``xl.meta`` on a MinIO drive.

After a signature, the file has a MessagePack byte string, and then the data of small versions. That string is a
sequence of MessagePack values: two format numbers, the number of versions, and two byte strings for each version,
newest first. The first of these is its header, an array that begins with its ID, time, signature, type and flags.
"""

import io
import uuid
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from raftfs import limits
from raftfs.common.buckets import NULL_ID

_SIGNATURE: Final = b"XL2 \x01\x00\x03\x00"  # format 1.3; earlier ones have no headers
_HEADER_FORMATS: Final = (2, 3)
_INTEGER_WIDTHS: Final = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xD1: 2, 0xD2: 4}
_LENGTH_WIDTHS: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4}
_MARKER_TYPE: Final = 2
_FREE_FLAG: Final = 1  # a deleted version whose data is still to be removed from a remote tier


class DriveVersion(NamedTuple):
    id: str
    modified_ns: int
    is_marker: bool

    @property
    def modified_ms(self) -> int:
        return self.modified_ns // 1_000_000


class _Header(msgspec.Struct, array_like=True):
    id: bytes
    modified_ns: int
    signature: bytes
    type: int
    flags: int


def read_versions(file: Path) -> list[DriveVersion]:
    """Return the versions and delete markers, oldest first. Raises OSError, and ValueError for an unknown format."""
    with file.open("rb") as opened:
        if opened.read(len(_SIGNATURE)) != _SIGNATURE:
            raise ValueError("its format is not 1.3")
        values = io.BytesIO(_read_byte_string(opened))
    if _read_integer(values) not in _HEADER_FORMATS:
        raise ValueError("its headers have an unknown format")
    _read_integer(values)  # the format of the attributes, which are skipped
    versions = []
    for _ in range(_read_integer(values)):
        try:
            header = msgspec.msgpack.decode(_read_byte_string(values), type=_Header)
        except msgspec.MsgspecError:
            raise ValueError("a header is malformed") from None
        _read_byte_string(values)
        if header.flags & _FREE_FLAG:
            continue
        version_id = str(uuid.UUID(bytes=header.id)) if any(header.id) else NULL_ID
        versions.append(DriveVersion(version_id, header.modified_ns, header.type == _MARKER_TYPE))
    return versions[::-1]


def _read_integer(stream: BinaryIO) -> int:
    (tag,) = _read_exactly(stream, 1)
    if tag < 0x80:
        return tag
    if tag not in _INTEGER_WIDTHS:
        raise ValueError("a number is malformed")
    return int.from_bytes(_read_exactly(stream, _INTEGER_WIDTHS[tag]))


def _read_byte_string(stream: BinaryIO) -> bytes:
    (tag,) = _read_exactly(stream, 1)
    if tag not in _LENGTH_WIDTHS:
        raise ValueError("a byte string is malformed")
    length = int.from_bytes(_read_exactly(stream, _LENGTH_WIDTHS[tag]))
    if length > limits.IMPORT_RESPONSE_BYTES_MAX:
        raise ValueError("it is too large")
    return _read_exactly(stream, length)


def _read_exactly(stream: BinaryIO, length: int) -> bytes:
    data = stream.read(length)
    if len(data) != length:
        raise ValueError("it is truncated")
    return data
