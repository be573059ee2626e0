"""Finds and reads the version of an object that a request names."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from email.utils import formatdate
from typing import Final

from raftfs import errors
from raftfs.client.api.versions import LocatedEntry, locate
from raftfs.client.gateway_client import RangeDownload
from raftfs.common.bucket_versions import VersionSelector
from raftfs.common.buckets import NULL_ID
from raftfs.common.http.conditions import ByteRange, if_range_matches
from raftfs.common.protocol.local_reads import LocalResponse
from raftfs.common.protocol.misses import Miss, miss_of
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import S3Call, object_path
from raftfs.interfaces.s3.operations.key_history import (
    KeyHistoryEntry,
    is_revision,
    iter_key_history,
    select_visible_entries,
)
from raftfs.interfaces.s3.protocol import attributes
from raftfs.interfaces.s3.protocol.errors import S3Error, invalid_range_error, to_s3_error
from raftfs.interfaces.s3.protocol.request import S3Request
from raftfs.limits import VERSION_ID_CHARACTERS_MAX
from raftfs.models import Entry, Version

_POSSIBLE_ID_PATTERN: Final = re.compile(rf"[!-~]{{1,{VERSION_ID_CHARACTERS_MAX}}}")
_USUAL_ID_PATTERN: Final = re.compile(r"[A-Za-z0-9._+/=-]{32,64}")  # as raftfs, AWS and MinIO generate them


def can_exist(version: str) -> bool:
    """Return True if a version can have this ID. An import keeps the IDs of other stores, whatever their form."""
    return _POSSIBLE_ID_PATTERN.fullmatch(version) is not None


def reject_if_malformed(version: str) -> None:
    """For an ID that names no version: raise InvalidArgument, as S3 does, unless it looks like a version ID.
    Look the ID up first, because an import can supply an ID of any form."""
    if version != NULL_ID and not is_revision(version) and _USUAL_ID_PATTERN.fullmatch(version) is None:
        message = "Invalid version id specified" if version else "Version id cannot be the empty string"
        raise S3Error("InvalidArgument", message, ArgumentName="versionId", ArgumentValue=version)


async def find_version(call: S3Call, path: str, version: str, settings: BucketSettings) -> KeyHistoryEntry | None:
    """Return the version or delete marker with this ID, if any."""
    if not can_exist(version) or not settings.exists:  # the history outlasts a bucket
        return None
    try:
        found = await call.store.history.show(path, version)
    except RaftfsError as error:
        raise to_s3_error(error) from None
    return None if found is None else next(select_visible_entries(settings, [found], VersionSelector()))


async def stat_version(call: S3Call, path: str | None = None, version: str | None = None) -> Entry:
    """Return a version of a file (None: the current one). Without ``path``, use the request's object and version."""
    if path is None:
        path, version = call.path, call.request.query.get("versionId")
    bucket = path.split("/")[1]
    if version is None:
        return await _stat_current_version(call, path, bucket)
    if _is_read_by_id(call, version):
        async with _translating_version_errors(call, version):
            return await call.store.stat_version(path, version)
    settings = await call.bucket_settings_for(path)
    if version == NULL_ID and not settings.is_versioned:
        return await _stat_current_version(call, path, bucket)
    found = await find_version(call, path, version, settings)
    if found is None:
        raise await _missing_version_error(call, bucket, version, None)
    if found.entry is None:
        raise _delete_marker_error(call, found.id, found.removed_ms)
    return found.entry


def _is_read_by_id(call: S3Call, version: str) -> bool:
    """Return True if the read itself can name the version. The lookups of other operations may lack ``get``, and a
    share has no versions."""
    is_read = call.request.operation in ("GetObject", "HeadObject")
    return is_read and call.store is not call.anonymous_store and can_exist(version)


@asynccontextmanager
async def _translating_version_errors(call: S3Call, version: str) -> AsyncIterator[None]:
    try:
        yield
    except errors.NotFound as error:
        miss = miss_of(error)
        if miss is not None and miss.marker_id:
            raise _delete_marker_error(call, miss.marker_id, miss.marker_ms) from None
        if version == NULL_ID and not (await call.bucket_settings_for(call.path)).is_versioned:
            raise await _missing_key_error(call, call.path, call.bucket, miss) from None
        raise await _missing_version_error(call, call.bucket, version, miss) from None
    except errors.RangeNotSatisfiable as error:
        raise invalid_range_error(error.size or 0, call.request.header("Range")) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None


async def _missing_version_error(call: S3Call, bucket: str, version: str, miss: Miss | None) -> S3Error:
    reject_if_malformed(version)
    error = await call.not_found_error("NoSuchVersion", bucket, miss)
    error.fields["VersionId"] = version
    return error


def _delete_marker_error(call: S3Call, marker_id: str, removed_ms: int) -> S3Error:
    error = S3Error("MethodNotAllowed", Method=call.request.method, ResourceType="DeleteMarker")
    date = formatdate(removed_ms // 1000, usegmt=True)
    error.headers = {**delete_marker_headers(marker_id), "Allow": "DELETE", "Last-Modified": date}
    return error


async def _stat_current_version(call: S3Call, path: str, bucket: str) -> Entry:
    pending = call.request.pending_read if call.request.method == "HEAD" else None
    async with _translating_lookup_errors(call, path, bucket):
        entry = await (call.store.stat(path) if pending is None else call.store.await_pending_stat(path, pending))
    if entry.type == "directory":
        raise S3Error("NoSuchKey", Key=call.key)
    return entry


async def locate_current_version(call: S3Call, path: str, bucket: str) -> LocatedEntry:
    """Return the current version of a file, with a revision at which it is readable."""
    async with _translating_lookup_errors(call, path, bucket):
        found = await locate(call.store, path)
    if found.entry.type == "directory":
        raise await call.not_found_error(bucket=bucket)
    return found


@asynccontextmanager
async def _translating_lookup_errors(call: S3Call, path: str, bucket: str) -> AsyncIterator[None]:
    try:
        yield
    except (errors.NotFound, errors.NotADirectory) as error:
        raise await _missing_key_error(call, path, bucket, miss_of(error)) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None


def error_for_miss(request: S3Request, bucket: str, miss: Miss) -> S3Error:
    """Return the error for a missing object, with headers that say whether a delete marker is the cause."""
    assert miss.marker_id is not None, "the node has looked for a marker"
    if not miss.bucket_stamp:
        return S3Error("NoSuchBucket", BucketName=bucket)
    error = S3Error("NoSuchKey", Key=request.key)
    error.headers = delete_marker_headers(miss.marker_id) if miss.marker_id else {"x-amz-delete-marker": "false"}
    return error


async def _missing_key_error(call: S3Call, path: str, bucket: str, miss: Miss | None) -> S3Error:
    """Like ``error_for_miss``, with further requests for whatever the node has not described."""
    # A caller whose lookups use the gateway's token may lack the permission to read the object.
    shows_marker = call.store not in (call.anonymous_store, call.gateway_store)
    if shows_marker and miss is not None and miss.marker_id is not None:
        return error_for_miss(call.request, bucket, miss)
    if call.request.method == "HEAD":  # its response has no error code, so the bucket is not worth a request
        error = S3Error("NoSuchKey")
    else:
        error = await call.not_found_error(bucket=bucket, miss=miss)
    if error.code != "NoSuchKey" or not shows_marker:
        return error
    error.headers = {"x-amz-delete-marker": "false"}
    settings = await call.bucket_settings_for(path)
    if settings.is_versioned:
        async for one in iter_key_history(call.for_lookups(), path, settings, page_size=1):
            if one.entry is None and one.id:
                error.headers = delete_marker_headers(one.id)
            break
    return error


def delete_marker_headers(version: str) -> dict[str, str]:
    return {"x-amz-delete-marker": "true", "x-amz-version-id": version}


async def start_version_download(
    call: S3Call, byte_range: ByteRange | None, *, if_range: bool = False
) -> RangeDownload:
    """Start downloading the requested version of the object. With ``if_range``, download all of it instead of
    ``byte_range`` unless it has the ETag in the If-Range header."""

    def is_unchanged(entry: Entry) -> bool:
        return if_range_matches(call.request.headers, attributes.stored_checksums(entry).etag)

    version_id = call.request.query.get("versionId")
    if version_id is not None and not if_range and _is_read_by_id(call, version_id):
        async with _translating_version_errors(call, version_id):
            return await call.store.open_version_download(call.path, version_id, byte_range)
    version = None
    if version_id is not None and isinstance(found := await stat_version(call), Version):
        version = found
    pending = call.request.pending_read
    try:
        if isinstance(pending, LocalResponse):
            takes_sockets = call.request.takes_sockets
            return await call.store.open_local_download(call.path, byte_range, pending, takes_sockets=takes_sockets)
        opened = await call.store.open_range_download(
            call.path,
            byte_range,
            if_range=is_unchanged if if_range else None,
            revision=None if version is None else version.at,
            pending=pending,
        )
    except (errors.NotFound, errors.NotADirectory, errors.IsADirectory) as error:
        raise await _missing_key_error(call, call.path, call.bucket, miss_of(error)) from None
    except errors.RangeNotSatisfiable as error:
        raise invalid_range_error(error.size or 0, call.request.header("Range")) from None
    except RaftfsError as error:
        if version is not None and isinstance(error, errors.Pruned | errors.InvalidRequest):
            raise S3Error("NoSuchVersion", Key=call.key) from None
        raise to_s3_error(error) from None
    if version is not None and opened.entry.contents_revision != version.contents_revision:  # deleted since the lookup
        await opened.download.aclose()
        raise S3Error("NoSuchVersion", Key=call.key)
    # A read at an earlier revision shows the tags that the version had then.
    return opened if version is None else opened._replace(entry=version)


async def stat_object(
    call: S3Call, bucket: str | None = None, key: str | None = None, version: str | None = None
) -> Entry:
    """Return a version of an object, by default the one that the request names. A key that ends with a slash exists if
    its directory is empty or has metadata."""
    if bucket is None or key is None:
        bucket, key, version = call.bucket, call.key, call.request.query.get("versionId")
    path = object_path(bucket, key)
    if not key.endswith("/"):
        return await stat_version(call, path, version)
    if version not in (None, NULL_ID):
        raise S3Error("NoSuchVersion", Key=key)
    try:
        found = await _find_directory_key(call, path)
    except (errors.NotFound, errors.NotADirectory) as error:
        raise await call.not_found_error(bucket=bucket, miss=miss_of(error)) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None
    if found is None or found.path != path or found.type != "directory":
        raise S3Error("NoSuchKey", Key=call.key)
    return found


async def _find_directory_key(call: S3Call, path: str) -> Entry | None:
    """Return the first entry of a directory in key order, which is the directory itself if it is a key."""
    try:
        first = await call.for_lookups().store.first_entry_in_key_order(path)
    except errors.Unauthorized, errors.Forbidden:  # a public key can be read, but not listed
        with suppress(errors.Unauthorized, errors.Forbidden, errors.NotFound, errors.NotADirectory):
            if (found := await call.store.stat(path)).public:
                return found
        raise
    if call.store is call.anonymous_store and first is not None and first.path == path:
        return await call.store.stat(path)  # and a key that can be listed need not be readable
    return first
