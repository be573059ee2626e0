"""The compact form of a directory listing, which nodes send to the S3 gateway. It is not part of the public API.

The gateway requests it with an Accept header. Nodes of older releases ignore that header, and respond with JSON.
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
    contents_revision: FileRevision = FileRevision(0)  # missing in responses of older servers
    content_type: str | None = None  # likewise


class KeyListingPage(msgspec.Struct):
    entries: list[KeyListingEntry]
    next: str | None
    revision: StoreRevision


class _JsonEntry(KeyListingEntry, array_like=False):
    pass


class _JsonPage(msgspec.Struct):
    entries: list[_JsonEntry]
    next: str | None
    revision: StoreRevision


def encode_page(page: KeyListingPage) -> bytes:
    return msgspec.msgpack.encode(page)


def decode_page(body: bytes, content_type: str | None) -> KeyListingPage:
    """Decode a compact page, or an ``EntryList`` in JSON. Raises one of ``UNDECODABLE``."""
    if content_type == MEDIA_TYPE:
        return msgspec.msgpack.decode(body, type=KeyListingPage)
    page = msgspec.json.decode(body, type=_JsonPage)
    return KeyListingPage(list(page.entries), page.next, page.revision)
