"""The rules for S3's attributes in a file's metadata that gateways and the state machine share.

They decide the results of log entries, so they are part of data format 8.
"""

from collections.abc import Mapping
from typing import Final

from raftfs.common.disk.file_attributes import S3_SUMS
from raftfs.common.lifecycle_rules import TAGS_KEY

DIRECTORY_FLAG: Final = "s3:folder"
"""The metadata key that marks a directory created as an S3 key with a trailing slash."""
CONTENT_TYPE_KEY: Final = "s3:type"
"""The metadata key for the content type of directories and unfinished uploads, which have no field for it."""
EMPTY_ETAG: Final = "d41d8cd98f00b204e9800998ecf8427e"
_CHECKSUMS_KEY: Final = S3_SUMS[0]
_REDIRECT_KEY: Final = "s3:x-amz-website-redirect-location"
_NEVER_COPIED: Final = (_REDIRECT_KEY, CONTENT_TYPE_KEY, DIRECTORY_FLAG)


def file_checksums(metadata: Mapping[str, str], size: int, contents_revision: int) -> tuple[str, ...]:
    """Return a file's ETag, and the algorithm, value and type of its checksum, which may be empty. The MD5 of a file
    that another interface wrote or changed is unknown, so its ETag has a form that clients do not mistake for one."""
    found = metadata.get(_CHECKSUMS_KEY, "").split(" ")
    if found.pop(0) == str(size):
        if len(found) == 1:
            return found[0], "", "", ""
        if len(found) == 4:
            return tuple(found)
    return f"{contents_revision:032x}-0", "", "", ""


def metadata_for_copy(
    source: Mapping[str, str], requested: Mapping[str, str], *, replace_metadata: bool, replace_tags: bool
) -> dict[str, str]:
    """Return the metadata of a copy. The data stays the same, so the source's checksums stay unless ``requested`` has
    others. A website redirect is never copied."""

    def is_replaced(key: str) -> bool:
        if key == TAGS_KEY:
            return replace_tags
        if key in S3_SUMS:
            return _CHECKSUMS_KEY in requested
        return replace_metadata or key in _NEVER_COPIED

    copied = {key: value for key, value in source.items() if not is_replaced(key)}
    return copied | {key: value for key, value in requested.items() if is_replaced(key)}
