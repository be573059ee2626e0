"""Metadata that were computed from a file's bytes, as S3 clients want to have them."""

from __future__ import annotations

from collections.abc import Mapping

from raftfs.disk.file_attributes import S3_SUMS

SUMS, PARTS, PART_SUMS, UPLOAD = S3_SUMS


def without_sums(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata without those that were computed from a file's bytes. A program that gives a file other bytes
    and keeps its metadata has to leave these out."""
    return {key: value for key, value in metadata.items() if key not in S3_SUMS}
