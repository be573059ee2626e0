"""The description of files, their versions and directories, without the revisions and inodes of any cluster."""

import time
from typing import NamedTuple

import msgspec

from raftfs import limits
from raftfs.client.checksums import CHECKSUMS_KEY, without_checksums
from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.common.buckets import bucket_of
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import RetentionMode


class VersionObjectLock(msgspec.Struct, frozen=True, omit_defaults=True):
    """The msgspec equivalent of ``raftfs.models.ObjectLock``."""

    mode: RetentionMode | None = None
    retain_until_ms: int | None = None
    legal_hold: bool = False

    def active_part(self) -> VersionObjectLock | None:
        """Return the lock without a retention that has ended, or None if it protects nothing."""
        if (self.retain_until_ms or 0) > time.time_ns() // 1_000_000:
            return self
        return VersionObjectLock(legal_hold=True) if self.legal_hold else None


class VersionRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One version of the file at ``path``, or a delete marker."""

    path: str
    modified_ms: int
    """When the data was written, or the marker was created."""
    version_id: str | None = None
    """The ID that S3 shows, including "null". None outside of buckets with versioning."""
    is_marker: bool = False
    is_current: bool = False
    """True for the file that the path has now, which must be its last record. Never true for a marker."""
    created_ms: int | None = None
    """When the file was first created. None: ``modified_ms``."""
    ended_ms: int | None = None
    """When a noncurrent version was replaced or deleted. None: the ``modified_ms`` of the next record."""
    size: int = 0
    content_type: str | None = None
    metadata: dict[str, str] = {}
    """As raftfs stores it, with the S3 checksums, headers and tags; see
    ``raftfs.interfaces.s3.protocol.attributes``."""
    etag: str = ""
    """The unquoted ETag, if ``metadata`` has none. The ETag of a file that S3 did not write is derived from a revision,
    so a copy has to store it; see ``stored_metadata``."""
    public: bool = False
    author: TreeAuthor | None = None
    lock: VersionObjectLock | None = None
    chunks: list[tuple[str, int]] = []
    """The BLAKE3 digest and the length of each chunk, if known. The writer does not need them."""
    is_partial: bool = False
    """True if the content type, metadata, public flag and lock are unknown until the data is read, as in a listing."""

    @property
    def active_lock(self) -> VersionObjectLock:
        """What still protects the version, which may be nothing."""
        return (self.lock and self.lock.active_part()) or VersionObjectLock()

    @property
    def stored_etag(self) -> str:
        """The ETag in ``metadata``, or "" if it has no valid one."""
        fields = self.metadata.get(CHECKSUMS_KEY, "").split(" ")
        return fields[1] if fields[0] == str(self.size) and len(fields) in (2, 5) else ""

    @property
    def stored_metadata(self) -> dict[str, str]:
        """The metadata of a copy that has the same ETag, unless that would exceed the limits."""
        if not self.etag or self.stored_etag:
            return self.metadata
        metadata = {**without_checksums(self.metadata), CHECKSUMS_KEY: f"{self.size} {self.etag}"}
        size = sum(len(key.encode()) + len(value.encode()) for key, value in metadata.items())
        if len(metadata) > limits.METADATA_KEYS_MAX or size > limits.METADATA_BYTES_MAX:
            return self.metadata
        return metadata

    @property
    def loses_etag(self) -> bool:
        """True if a copy gets another ETag, because the metadata has no room for this one."""
        return bool(self.etag) and not self.stored_etag and self.stored_metadata == self.metadata


class DirectoryRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A directory. It has no versions, even if it is an S3 key that ends in a slash. The keys of a bucket's
    configuration in ``metadata`` are ignored, because that is part of the configuration."""

    path: str
    modified_ms: int
    created_ms: int | None = None
    metadata: dict[str, str] = {}
    public: bool = False
    author: TreeAuthor | None = None
    names_changed_ms: int = 0
    """As in ``Entry``. Adding an entry replaces it, so write the record again after the directory's entries."""


class StoredVersion(NamedTuple):
    """A record, and how to address it in the cluster that it was read from."""

    record: VersionRecord
    revision: FileRevision
    """Identifies it for ``History.delete``, ``Retention.set`` and ``Retention.hold``."""
    at: StoreRevision
    """The revision to request in order to read its data."""
    position: int
    """Orders the entries of a path: a newer one has a higher position."""
    data: bytes | None = None
    """The data of a small file, if it was requested."""
    contents_revision: int = 0
    """Identifies its data, as in ``Entry``."""
    is_transient: bool = False
    """True if it is neither current, kept nor locked, so that it disappears when the cluster prunes its history."""
    stored_id: str | None = None
    """The ID of a noncurrent version whose record has none, because its path is not in a bucket with versioning."""


class KeyHistory(NamedTuple):
    """The versions and delete markers of a path, oldest first. The current file, if any, is the last."""

    path: str
    versions: list[StoredVersion]
    hidden: frozenset[int] = frozenset()
    """The positions of the entries that are no versions of their own, such as those with older metadata."""
    is_truncated: bool = False
    """True if older entries were not read."""
    superseded: tuple[StoredVersion, ...] = ()
    """The hidden versions whose ID a newer one has too. A standby rewrites a version that becomes current again."""
    former: int = 0
    """The number of kept versions that an earlier bucket has left at the path. No copy can have them."""

    @property
    def records(self) -> list[VersionRecord]:
        return [one.record for one in self.versions]


def derived_etag(path: str, contents_revision: int) -> str:
    """Return the ``etag`` for the record of a file whose data was written at this revision; "" if S3 cannot see it."""
    return "" if bucket_of(path) is None else f"{contents_revision:032x}-0"


def file_record(entry: TreeEntry) -> VersionRecord:
    """Return the record of a file in an export of the tree. It has no lock: only the export of versions has those."""
    record = VersionRecord(
        path=entry.path,
        modified_ms=entry.modified_ms,
        version_id=entry.version_id,
        is_current=True,
        created_ms=entry.created_ms,
        size=entry.size,
        content_type=entry.content_type,
        metadata=entry.metadata,
        public=entry.public,
        author=entry.author,
        chunks=entry.chunks,
    )
    if record.stored_etag:
        return record
    return msgspec.structs.replace(record, etag=derived_etag(entry.path, entry.contents_revision or entry.revision))
