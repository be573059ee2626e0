"""Reads the list of an object's versions from its file ``xl.meta`` on a MinIO drive.

After a signature, the file has a MessagePack byte string, and then the data of small versions. That string is a
sequence of MessagePack values: two format numbers, the number of versions, and two byte strings for each version,
newest first. The first of these is its header, an array that begins with its ID, time, signature, type and flags.
"""

import uuid
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from raftfs import limits
from raftfs.common.buckets import NULL_ID

_SIGNATURE: Final = b"XL2 \x01\x00\x03\x00\xc6"  # format 1.3, and the tag of a string with a length of four bytes
_HEADER_FORMATS: Final = (2, 3)
_INTEGER_WIDTHS: Final = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xD1: 2, 0xD2: 4}
_ARRAY_TAG: Final = b"\xdd"
_MARKER_TYPE: Final = 2
_FREE_FLAG: Final = 1  # a deleted version whose data is still to be removed from a remote tier
_Count = Annotated[int, msgspec.Meta(ge=0, le=limits.IMPORT_RESPONSE_BYTES_MAX)]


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
        length = int.from_bytes(opened.read(4))
        values = opened.read(min(length, limits.IMPORT_RESPONSE_BYTES_MAX))
    if len(values) < 3 or values[0] not in _HEADER_FORMATS:
        raise ValueError("its headers have an unknown format")
    start = 3 + _INTEGER_WIDTHS.get(values[2], 0)
    try:
        count = msgspec.msgpack.decode(values[2:start], type=_Count)
        # msgspec decodes only one value, so the byte strings get the prefix of an array.
        strings = msgspec.msgpack.decode(_ARRAY_TAG + (2 * count).to_bytes(4) + values[start:], type=list[bytes])
        headers = [msgspec.msgpack.decode(string, type=_Header) for string in strings[::2]]
    except msgspec.MsgspecError:
        raise ValueError("it is truncated or malformed") from None
    versions = []
    for header in reversed(headers):
        if not header.flags & _FREE_FLAG:
            version_id = str(uuid.UUID(bytes=header.id)) if any(header.id) else NULL_ID
            versions.append(DriveVersion(version_id, header.modified_ns, header.type == _MARKER_TYPE))
    return versions
