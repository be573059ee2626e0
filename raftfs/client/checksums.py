"""The metadata keys for S3 checksums, which are derived from a file's content."""

from collections.abc import Mapping

from raftfs.common.disk.file_attributes import S3_SUMS

CHECKSUMS_KEY, PARTS_KEY, PART_CHECKSUMS_KEY, UPLOAD_KEY = S3_SUMS


def without_checksums(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata without the S3 checksums, which become invalid when the file's content is replaced."""
    return {key: value for key, value in metadata.items() if key not in S3_SUMS}
