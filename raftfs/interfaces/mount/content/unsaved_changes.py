"""What the local copy of an unsaved file changes in which stored version. ``unsaved_recovery`` applies it later."""

from typing import Final, NamedTuple

import msgspec

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import Entry

WRITTEN_UNDER_LOCK: Final = "it was changed under a lock, and half a transaction or an old journal corrupts a database"


class ByteRange(NamedTuple):
    start: int
    stop: int

    @property
    def size(self) -> int:
        return self.stop - self.start


class Contents(msgspec.Struct, frozen=True):
    """Identifies the data of a stored file, within one history of one store."""

    revision: FileRevision
    size: int

    @classmethod
    def of(cls, entry: Entry) -> Contents:
        return cls(entry.contents_revision, entry.size)


class BaseVersion(msgspec.Struct, frozen=True):
    """The version that a program changed. The store had it at ``path`` at the revision ``observed_at``."""

    path: str
    observed_at: StoreRevision
    contents: Contents
    metadata: dict[str, str]


class Changes(msgspec.Struct, frozen=True, kw_only=True):
    # None for a file that was never stored.
    base: BaseVersion | None = None
    # The ranges that keep the data of ``base``, in order.
    unchanged: list[ByteRange] = []
    # The ranges whose new data was only in uploads, which the store discards. Such a file cannot be completed.
    lost: list[ByteRange] = []
    # Whether the program only appended, with ``O_APPEND``.
    is_append: bool = False
    # Why the changes must not be applied even if the store still has ``base``; empty if they may.
    obstacle: str = ""
    content_type: str | None = None
    metadata_changes: dict[str, str | None] = {}
    # The metadata of the file's ancestors that were never stored, by path.
    new_directories: dict[str, dict[str, str]] = {}


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a copy's ``changes.json``."""

    changes: Changes
    size: int
    # The CRC-32 of each range that was written to the data file. The rest of that file is holes.
    checksums: list[tuple[ByteRange, int]]
    # The mount's bookmark, which identifies the store and its history.
    revision: StoreRevision
    timeline: str | None
    # The lock file of a mount that still tries to save these changes, for as long as it runs. Empty if it has none.
    retried_by: str | None = None
    # What recovering the previous copy of the same base version has stored. These changes come after those.
    follows: Contents | None = None
