"""Server-side copies. The store composes the new file from the source's chunks, so no data is transferred.

The source is read only to compute a checksum that it does not have.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Final
from urllib.parse import unquote_to_bytes

from raftfs.client.api.versions import LocatedEntry, locate
from raftfs.client.checksums import without_checksums
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import Pruned, RaftfsError
from raftfs.interfaces.s3.bucket_settings import ENCRYPTION_HEADER
from raftfs.interfaces.s3.call import S3Call, object_path, translate_write_errors, xml_response
from raftfs.interfaces.s3.conditions import WriteCondition, evaluate_read_conditions, write_condition
from raftfs.interfaces.s3.operations import public_access, writing
from raftfs.interfaces.s3.operations.legacy import before_format_6
from raftfs.interfaces.s3.operations.object_versions import locate_current_version
from raftfs.interfaces.s3.operations.objects import stat_object
from raftfs.interfaces.s3.protocol import attributes, checksums
from raftfs.interfaces.s3.protocol.attributes import Checksums
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied, to_s3_error
from raftfs.interfaces.s3.protocol.request import S3Request, decode_text
from raftfs.interfaces.s3.protocol.xml import Value, time_from_ms
from raftfs.models import Entry, Version
from raftfs.models.transactions import ComposeOperation, FilePart

_MODIFYING_HEADERS: Final = (
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
    "x-amz-checksum-algorithm",
    ENCRYPTION_HEADER,
)
"""Headers that, like the directives, make a copy differ from its source."""
_ATTEMPTS_MAX: Final = 10


class _SourceChanged(Exception):
    """An object was changed while it was being copied onto itself. Nothing was written."""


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

    async def version_header(self, call: S3Call, entry: Entry) -> dict[str, str]:
        """Return the header with the source's version id, or no header if its bucket is unversioned."""
        version = (await call.version_header(entry, self.bucket)).get("x-amz-version-id")
        return {} if version is None else {"x-amz-copy-source-version-id": version}


def _is_plus_a_space(request: S3Request) -> bool:
    """AWS decodes the copy source like a URL query, but MinIO like a path, so minio-js does not escape a plus. The user
    agent is not signed, and therefore does not count for presigned URLs."""
    is_presigned = "Signature" in request.query or "X-Amz-Signature" in request.query
    return is_presigned or not request.is_from_minio_client


async def copy_object(call: S3Call) -> Response:
    """Copy an object. Copying an object onto itself also creates a new version. Locks are not copied."""
    source = CopySourceObject(call)
    for _ in range(_ATTEMPTS_MAX):
        with suppress(_SourceChanged):
            return await _copy_once(call, source)
    raise S3Error("SlowDown", "The object kept changing while it was being copied onto itself. Try again.")


async def _copy_once(call: S3Call, source: CopySourceObject) -> Response:
    lock = call.requested_lock
    found = await source.locate(call)
    entry = found.entry
    condition = await write_condition(call)
    new_metadata = _is_replace_directive(call, "x-amz-metadata-directive")
    new_tags = _is_replace_directive(call, "x-amz-tagging-directive")
    differs = new_metadata or new_tags or any(name in call.request.headers for name in _MODIFYING_HEADERS)
    if source.path == call.path and source.version is None and not differs:
        raise S3Error(
            "InvalidRequest", "This copy request is illegal because it is trying to copy an object to itself without "
            "changing the object's metadata, storage class, website redirect location or encryption attributes.",
        )  # fmt: skip
    metadata = attributes.metadata_for_copy(
        entry, attributes.requested_metadata(call.request), new_metadata=new_metadata, new_tags=new_tags
    )
    content_type = attributes.requested_type(call.request) if new_metadata else attributes.stored_content_type(entry)
    if text := call.request.header("x-amz-checksum-algorithm"):
        algorithm = checksums.parse_algorithm(text)
        if attributes.stored_checksums(entry).algorithm != algorithm:
            with translate_write_errors(call.key):
                sums = await download_and_checksum(call, source.byte_range_reference(found), algorithm)
            metadata = without_checksums(metadata) | attributes.checksums_to_metadata(sums, entry.size)
    needs_share = await public_access.prepare_acl_before_write(call)
    source_headers = await source.version_header(call, entry)
    write: Callable[[WriteCondition], Awaitable[writing.NewVersion]]
    is_in_place = source.is_replaced_by(call, entry) and not condition.if_absent
    if call.is_directory_key:
        if entry.size:
            raise writing.directory_with_content_error(call)
        write = partial(writing.create_directory_key, call, content_type or attributes.DEFAULT_CONTENT_TYPE, metadata)
    else:
        operation = ComposeOperation(
            path=call.path, parts=[source.byte_range_reference(found)] if entry.size else [], content_type=content_type,
            metadata=metadata, parents=True, object_lock=lock,
        )  # fmt: skip
        write = partial(writing.compose_once if is_in_place else writing.compose, call, operation)
    if is_in_place:  # the old data must not replace a newer write
        if condition.if_match not in (None, entry.revision):
            raise _SourceChanged
        condition = WriteCondition(if_match=entry.revision)
    try:
        written = await write(condition)
    except S3Error as error:
        if is_in_place and error.code in ("PreconditionFailed", "NoSuchVersion"):
            raise _SourceChanged from None
        raise
    with already_applied("The object was copied"):
        if needs_share:
            await before_format_6.share_version(call, written.revision)
        created = await _stat_copy(call.for_lookups(), written.revision)
    content: Value = {
        "LastModified": time_from_ms(created.modified_ms), "ETag": f'"{attributes.stored_checksums(created).etag}"',
        **attributes.stored_checksums(created).xml_elements,
    }  # fmt: skip
    headers = await call.headers_after_write(written.revision, written.version_id, entry.size, metadata)
    headers |= source_headers
    return xml_response("CopyObjectResult", content, headers=headers)


async def _stat_copy(call: S3Call, revision: FileRevision) -> Entry:
    """Return the object that was created at ``revision``, even if another client has replaced it since."""
    if call.is_directory_key:  # an unchanged directory keeps its revision, which may predate a rename to this path
        return await call.stat()
    try:
        # What a revision contains never changes, so this needs no read barrier.
        return await call.store.stat(call.path, revision=StoreRevision(revision), consistency="bounded")
    except Pruned:  # the cluster keeps no history
        return await call.stat()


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
