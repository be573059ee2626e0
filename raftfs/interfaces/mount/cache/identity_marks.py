"""A random metadata value that identifies a file where ``Entry.file_id`` is not available.

A mount marks the files that it creates or modifies, and keeps the mark while it modifies a file in place. Before data
format 6, an unchanged mark is the only sign of such a modification. Mounts of release 0.2.0 and earlier rely on it in
every format, and a mount cannot know whether any of them is running, so it always writes the mark.
"""

import secrets
from collections.abc import Mapping

from raftfs.common.disk.file_attributes import MOUNT_IDENTITY


def new_mark() -> dict[str, str]:
    return {MOUNT_IDENTITY: str(secrets.randbits(52))}


def existing_or_new_mark(metadata: Mapping[str, str]) -> dict[str, str]:
    existing = metadata.get(MOUNT_IDENTITY)
    return {MOUNT_IDENTITY: existing} if existing else new_mark()


def have_same_mark(metadata: Mapping[str, str], other: Mapping[str, str]) -> bool:
    return MOUNT_IDENTITY in metadata and metadata[MOUNT_IDENTITY] == other.get(MOUNT_IDENTITY)
