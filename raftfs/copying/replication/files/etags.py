"""S3 derives the ETag of a file that it did not write from a revision, so a standby stores it in the metadata."""

import re
from typing import Final

from msgspec.structs import replace

from raftfs.client.checksums import CHECKSUMS_KEY
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import is_same_entry
from raftfs.copying.portable.versions import file_record

_COPIED_ETAG: Final = re.compile(r"[0-9]+ [0-9a-f]{32}-0")


def with_etag(entry: TreeEntry) -> TreeEntry:
    """Return an entry with the metadata that gives its copy the same ETag."""
    if entry.type != "file":
        return entry
    return replace(entry, metadata=file_record(entry).stored_metadata)


def without_copied_etag(metadata: dict[str, str]) -> dict[str, str]:
    if not _COPIED_ETAG.fullmatch(metadata.get(CHECKSUMS_KEY, "")):
        return metadata
    return {key: value for key, value in metadata.items() if key != CHECKSUMS_KEY}


def with_etag_of(entry: TreeEntry, other: TreeEntry) -> TreeEntry:
    """Return an entry with the copied ETag of ``other``, or with none if that has none."""
    metadata = without_copied_etag(entry.metadata)
    if without_copied_etag(other.metadata) != other.metadata:
        metadata = {CHECKSUMS_KEY: other.metadata[CHECKSUMS_KEY]} | metadata
    return replace(entry, metadata=metadata)


def is_same_except_etag(new: TreeEntry, old: TreeEntry) -> bool:
    return is_same_entry(with_etag_of(new, old), old)
