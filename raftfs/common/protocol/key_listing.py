"""The compact form of a directory listing, which nodes send to the S3 gateway. It is not part of the public API.

The gateway requests it with an Accept header.
"""

from typing import Final, Literal

import msgspec

from raftfs.common.revisions import FileRevision, StoreRevision

MEDIA_TYPE: Final = "application/vnd.raftfs.keys+msgpack"


class KeyListingEntry(msgspec.Struct, array_like=True, gc=False):
    """The fields of an ``Entry`` that a listing of keys needs. New fields go at the end, and need a default."""

    path: str
    type: Literal["file", "directory"]
    size: int
    revision: FileRevision
    modified_ms: int
    metadata: dict[str, str] = {}
    contents_revision: FileRevision = FileRevision(0)
    content_type: str | None = None


class KeyListingPage(msgspec.Struct):
    entries: list[KeyListingEntry]
    next: str | None
    revision: StoreRevision


def encode_page(page: KeyListingPage) -> bytes:
    return msgspec.msgpack.encode(page)


def decode_page(body: bytes) -> KeyListingPage:
    """Raises one of ``UNDECODABLE``."""
    return msgspec.msgpack.decode(body, type=KeyListingPage)
