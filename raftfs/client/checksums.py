"""The metadata keys for S3 checksums, which are derived from a file's content."""

from collections.abc import Mapping

from raftfs.common.disk.file_attributes import CHECKSUM_KEYS, CTIME, S3_SUMS

CHECKSUMS_KEY, PARTS_KEY, PART_CHECKSUMS_KEY, UPLOAD_KEY = S3_SUMS


def without_checksums(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata without the S3 checksums, which become invalid when the file's content is replaced."""
    return {key: value for key, value in metadata.items() if key not in S3_SUMS}


def restated_checksums(original: Mapping[str, str], stored: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the metadata changes with which a copier confirms the checksums of the ``original`` for its exact copy.
    They take effect only in a transaction. ``stored`` is the metadata that the copy got, if that is known already.

    A write loses checksums that seem to be of other data, as the ETag of an object that another store had encrypted
    does. See ``server.state.files.checksums``."""
    if CHECKSUMS_KEY not in original or (stored is not None and CHECKSUMS_KEY in stored):
        return {}
    return {key: original[key] for key in (*CHECKSUM_KEYS, CTIME) if key in original}  # a change would drop the ctime
