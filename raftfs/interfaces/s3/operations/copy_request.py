"""The source and the directives of a server-side copy."""

import hashlib
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from raftfs.client.api.versions import LocatedEntry, locate
from raftfs.common.buckets import NULL_ID
from raftfs.common.protocol.object_metadata import metadata_for_copy
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.bucket_settings import ENCRYPTION_HEADER
from raftfs.interfaces.s3.call import S3Call, object_path, translate_write_errors
from raftfs.interfaces.s3.conditions import WriteCondition, evaluate_read_conditions
from raftfs.interfaces.s3.operations.object_versions import locate_current_version, stat_object
from raftfs.interfaces.s3.protocol import attributes, checksums
from raftfs.interfaces.s3.protocol.attributes import Checksums
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.request import S3Request, decode_text
from raftfs.models import Entry, Version
from raftfs.models.transactions import FilePart

_MODIFYING_HEADERS: Final = (
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
    "x-amz-checksum-algorithm",
    ENCRYPTION_HEADER,
)
"""Headers that, like the directives, make a copy differ from its source."""


class SourceChanged(Exception):
    """The source was changed after a lookup on which the copy depends. Nothing was written."""


class CopySourceObject:
    """The object named in ``x-amz-copy-source``."""

    def __init__(self, call: S3Call) -> None:
        text, _, query = decode_text(call.request.header("x-amz-copy-source")).partition("?")
        name, _, version = query.partition("=")
        if query and name != "versionId":
            raise S3Error(
                "InvalidArgument", f"The copy source has the unsupported parameter {name}; only versionId is allowed"
            )
        if query and not version:
            raise S3Error("InvalidArgument", "Version id cannot be the empty string", ArgumentName="versionId")
        if _is_plus_a_space(call.request):
            text = text.replace("+", " ")
        try:
            text = unquote_to_bytes(text).decode()
        except UnicodeDecodeError:
            raise S3Error("InvalidArgument", "The copy source must be URL-encoded UTF-8") from None
        self.bucket, _, self.key = text.removeprefix("/").partition("/")
        if not self.key:
            raise S3Error(
                "InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/sourcekey"
            )
        self.path, self.version = object_path(self.bucket, self.key), version or None

    async def locate(self, call: S3Call) -> LocatedEntry:
        """Return the source's version, or raise S3Error if it fails the request's copy-source conditions."""
        found = await self._find(call)
        if condition := evaluate_read_conditions(call.request.headers, found.entry, prefix="x-amz-copy-source-"):
            raise S3Error("PreconditionFailed", Condition=condition)
        return found

    async def _find(self, call: S3Call) -> LocatedEntry:
        if self.version is None and not self.key.endswith("/"):
            return await locate_current_version(call, self.path, self.bucket)
        entry = await stat_object(call, self.bucket, self.key, self.version)
        if isinstance(entry, Version):
            return LocatedEntry(entry, entry.at)
        try:
            found = await locate(call.store, self.path)
        except RaftfsError as error:
            raise to_s3_error(error) from None
        if found.entry.type != entry.type:  # the object was deleted between the two requests
            raise await call.not_found_error(bucket=self.bucket)
        return found

    def is_replaced_by(self, call: S3Call, entry: Entry) -> bool:
        """Return True if the request copies the current version, ``entry``, onto itself. A version that is named by its
        own ID is restored instead, whatever is current."""
        is_same_key = self.path == call.path and self.key.endswith("/") == call.is_directory_key
        is_current = not isinstance(entry, Version) or entry.until is None
        return is_same_key and is_current and self.version in (None, NULL_ID)

    def byte_range_reference(self, found: LocatedEntry, start: int = 0, stop: int | None = None) -> FilePart:
        """Return a reference to bytes [start, stop) of the version ``found``. ``stop`` defaults to the end."""
        entry, at = found
        stop = entry.size if stop is None else stop
        return FilePart(path=self.path, revision=at, version=entry.revision, offset=start, length=stop - start)

    async def version_id(self, call: S3Call, entry: Entry) -> str:
        """Return the ID of the source's version, or "" if its bucket is unversioned."""
        return (await call.bucket_settings_for(self.path)).version_id_of(entry)


def source_version_header(version_id: str | None) -> dict[str, str]:
    return {"x-amz-copy-source-version-id": version_id} if version_id else {}


def _is_plus_a_space(request: S3Request) -> bool:
    """AWS decodes the copy source like a URL query, but MinIO like a path, so minio-js does not escape a plus. The user
    agent is not signed, and therefore does not count for presigned URLs."""
    is_presigned = "Signature" in request.query or "X-Amz-Signature" in request.query
    return is_presigned or not request.is_from_minio_client


class CopiedObject(NamedTuple):
    entry: Entry
    source_version_id: str | None


class CopyRequest:
    """The headers of a CopyObject. ``metadata`` and ``content_type`` apply as far as the directives say."""

    def __init__(self, call: S3Call) -> None:
        self._call = call
        self.source = CopySourceObject(call)
        self.lock = call.requested_lock
        self.replace_metadata = _is_replace_directive(call, "x-amz-metadata-directive")
        self.replace_tags = _is_replace_directive(call, "x-amz-tagging-directive")
        self.metadata = attributes.requested_metadata(call.request)
        self.content_type = attributes.requested_type(call.request) if self.replace_metadata else None
        algorithm = call.request.header("x-amz-checksum-algorithm")
        self.algorithm = checksums.parse_algorithm(algorithm) if algorithm else None

    @property
    def changes_nothing(self) -> bool:
        if self.source.path != self._call.path or self.source.version is not None:
            return False
        is_modified = any(name in self._call.request.headers for name in _MODIFYING_HEADERS)
        return not (self.replace_metadata or self.replace_tags or is_modified)

    async def new_checksums(self, found: LocatedEntry) -> dict[str, str]:
        """Return the metadata with the requested checksum, if the source lacks it. This reads the source."""
        stored = attributes.stored_checksums(found.entry)
        if self.algorithm is None or (self.algorithm == stored.algorithm and stored.checksum_type != "COMPOSITE"):
            return {}
        with translate_write_errors(self._call.key):
            sums = await download_and_checksum(self._call, self.source.byte_range_reference(found), self.algorithm)
        return attributes.checksums_to_metadata(sums, found.entry.size)

    async def attributes_of_copy(self, found: LocatedEntry) -> tuple[str | None, dict[str, str]]:
        """Return the content type and the metadata that ``CopyVersion`` would give a copy of this source."""
        requested = self.metadata | await self.new_checksums(found)
        metadata = metadata_for_copy(
            found.entry.metadata, requested, replace_metadata=self.replace_metadata, replace_tags=self.replace_tags
        )
        return self.content_type or attributes.stored_content_type(found.entry), metadata


async def write_in_place[T](
    source: Entry, condition: WriteCondition, write: Callable[[WriteCondition], Awaitable[T]]
) -> T:
    """Write a copy over its source, which was looked up earlier and must not replace a newer write."""
    if condition.if_absent:
        return await write(condition)
    if condition.if_match not in (None, source.revision):
        raise SourceChanged
    try:
        return await write(WriteCondition(if_match=source.revision))
    except S3Error as error:
        if error.code in ("PreconditionFailed", "NoSuchVersion"):
            raise SourceChanged from None
        raise


def _is_replace_directive(call: S3Call, name: str) -> bool:
    """Return True if the directive header ``name`` is REPLACE, and False if it is COPY or missing."""
    value = call.request.header(name).upper() or "COPY"
    if value not in ("COPY", "REPLACE"):
        raise S3Error("InvalidArgument", f"Unknown {name}: {value}", ArgumentName=name, ArgumentValue=value)
    return value == "REPLACE"


async def download_and_checksum(call: S3Call, part: FilePart, algorithm: str) -> Checksums:
    """Download a part of a file and return its ETag and checksum. Raises RaftfsError."""
    md5, hasher = hashlib.md5(usedforsecurity=False), checksums.new_hasher(algorithm)
    async with aclosing(call.store.read_file_part(part)) as pieces:
        async for piece in pieces:
            md5.update(piece)
            hasher.update(piece)
    return attributes.build_checksums(md5.digest(), (algorithm, hasher.digest()))
