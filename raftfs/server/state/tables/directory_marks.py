"""Tells whether a directory's metadata makes it an S3 key.

Any metadata does, with one exception: a directory whose key was deleted keeps its mode and owner, and gets a mark.
"""

from collections.abc import Mapping
from typing import Final

from raftfs.common.disk.file_attributes import OWNERSHIP, TIMES, ownership_of
from raftfs.server.state.tables.namespace import VersionRow, decode_record

_MARK: Final = "s3:implicit"
_IMPLICIT_KEYS: Final = frozenset({_MARK, *OWNERSHIP, *TIMES})  # a chmod on a mount also sets times


def metadata_without_key(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return what remains of a directory's metadata when its key is deleted."""
    ownership = ownership_of(metadata)
    return ownership | {_MARK: "true"} if ownership else {}


def has_key_attributes(directory: VersionRow) -> bool:
    if directory.metadata is None:
        return False
    if _MARK.encode() not in directory.metadata:  # spares listings the decoding
        return True
    record = decode_record(directory.metadata)
    is_implicit = _MARK in record.metadata and record.metadata.keys() <= _IMPLICIT_KEYS
    return bool(record.public_at) or not is_implicit
