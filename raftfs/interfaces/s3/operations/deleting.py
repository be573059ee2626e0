"""Object deletion. In a versioned bucket, a delete creates a delete marker. Deleting a specific version or delete
marker is permanent; if it was the newest, the previous version becomes current."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.client.http.pending_write import PendingWrite
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.common.revisions import FileRevision
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import S3Call, object_path, translate_write_errors, xml_response
from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.operations import forced_deletion, writing
from raftfs.interfaces.s3.operations.legacy import key_writes
from raftfs.interfaces.s3.operations.legacy.key_writes import write_conditionally
from raftfs.interfaces.s3.operations.object_versions import (
    can_exist,
    delete_marker_headers,
    reject_if_malformed,
    stat_version,
)
from raftfs.interfaces.s3.operations.version_deletion import delete_directory_key, purge_versions
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied, to_s3_error
from raftfs.interfaces.s3.protocol.xml import Value
from raftfs.models.transactions import RemoveOperation, WriteOperation

_CONCURRENCY: Final = 16


class _DeletionResult(NamedTuple):
    """The result of a delete: its delete marker's id, if any, and whether the key's directory may now be empty."""

    marker: str | None = None
    may_be_empty: bool = True


class _DeleteItem(NamedTuple):
    """What a DeleteObject request, or one ``Object`` element of a DeleteObjects request, deletes."""

    key: str
    version: str | None
    condition: DeleteCondition


async def delete_object(call: S3Call) -> Response:
    if forced_deletion.is_forced(call.request):
        return await forced_deletion.delete_key_and_prefix(call)
    version = call.request.query.get("versionId")
    if version is not None and (version != NULL_ID or await _has_versioning(call)):
        return await _delete_version(call, version)
    return await _clean_up_and_respond(call, await _delete_conditionally(call, call.key, _condition_from_headers(call)))


async def _has_versioning(call: S3Call) -> bool:
    """Return True if versioning was ever configured. Otherwise the id "null" names the current object."""
    return (await call.bucket_settings_for(call.bucket_path)).is_versioned


async def finish_pending_delete(call: S3Call, pending: PendingWrite) -> Response:
    """Complete a DeleteObject that the fast path has sent to the leader."""
    result = _DeletionResult()
    async with _ignoring_missing_object(call, call.key):
        result = await _delete_file(call, call.path, pending=pending)
    return await _clean_up_and_respond(call, result)


async def _clean_up_and_respond(call: S3Call, result: _DeletionResult) -> Response:
    marker, may_be_empty = result
    if may_be_empty:
        await writing.remove_empty_directories(call, [_parent_directory(call, call.key)])
    return Response(status=204, headers={} if marker is None else delete_marker_headers(marker))


def _condition_from_headers(call: S3Call) -> DeleteCondition:
    headers = call.request.headers
    size, modified = headers.get("x-amz-if-match-size"), headers.get("x-amz-if-match-last-modified-time")
    return DeleteCondition.parse(headers.get("If-Match"), size, modified)


async def _delete_version(call: S3Call, version: str) -> Response:
    """Delete a version. A missing version is not an error."""
    if (condition := _condition_from_headers(call)) != DeleteCondition():
        # A version with an ID keeps its data, so this check stays true. The null version is checked again later.
        condition.check(await stat_version(call))
    await call.require_bucket()  # an older version that becomes current would recreate the directory
    is_marker = (await _purge_versions(call, [_DeleteItem(call.key, version, condition)])).get(version)
    if is_marker is None:
        reject_if_malformed(version)
    if isinstance(is_marker, S3Error):
        raise is_marker
    await writing.remove_empty_directories(call, [_parent_directory(call, call.key)])
    return Response(status=204, headers=delete_marker_headers(version) if is_marker else {"x-amz-version-id": version})


async def _purge_versions(call: S3Call, items: Sequence[_DeleteItem]) -> dict[str, bool | S3Error]:
    """Permanently delete versions of one key. Map the id of each one that existed to whether it was a delete marker, or
    to an error if it is locked."""
    key = items[0].key
    try:
        path = object_path(call.bucket, key)
    except S3Error:
        return {}  # no object can have such a key
    if key.endswith("/"):  # a directory has only the null version; others belong to the key without the slash
        # Deleting any other ID must not remove the directory.
        if not any(item.version == NULL_ID for item in items):
            return {}
        with translate_write_errors(key), suppress(errors.NotFound, errors.NotADirectory):
            await delete_directory_key(call, path)
        return {NULL_ID: False}
    versions = {item.version: item.condition for item in items if item.version and can_exist(item.version)}
    with translate_write_errors(key):
        return await purge_versions(call, path, versions)


async def _delete_conditionally(call: S3Call, key: str, condition: DeleteCondition) -> _DeletionResult:
    """Delete an object like ``_delete_key``, provided that it meets ``condition``."""

    async def check() -> FileRevision | None:
        return await _resolve_delete_condition(call, key, condition)

    return await write_conditionally(await check(), check, lambda revision: _delete_key(call, key, revision))


async def _delete_key(call: S3Call, key: str, if_match: FileRevision | None = None) -> _DeletionResult:
    """Delete an object. A missing object is not an error. ``if_match`` is the required revision; 0 means that the
    object was already found missing."""
    if if_match == 0:
        return _DeletionResult()
    try:
        path = object_path(call.bucket, key)
    except S3Error as error:
        if error.code != "InvalidArgument":
            raise
        await call.require_bucket()
        return _DeletionResult()  # no object can have such a key
    async with _ignoring_missing_object(call, key):
        if not key.endswith("/"):
            return await _delete_file(call, path, if_match)
        await delete_directory_key(call, path, if_match)
    return _DeletionResult()


async def _delete_file(
    call: S3Call, path: str, if_match: FileRevision | None = None, pending: PendingWrite | None = None
) -> _DeletionResult:
    """Remove a file, which leaves a delete marker in a bucket with versioning. S3 creates one for every DELETE, so
    there, a missing file is created and removed in one transaction. ``pending``: the removal, if it was sent."""
    while True:
        try:
            removal = await call.store.remove_file(path, if_match=if_match, pending=pending)
        except errors.NotFound:
            pending = None
            await call.require_bucket()
            if if_match is not None or not await _has_versioning(call):
                return _DeletionResult()
        else:
            marker_id = await _marker_id(call, removal.marker_id, removal.revision)
            return _DeletionResult(marker_id, removal.may_parent_be_empty)
        write = WriteOperation(path=path, data=b"", if_absent=True, parents=True)
        try:
            done = await key_writes.commit_operations(call, [write, RemoveOperation(path=path, type="file")])
        except S3Error as error:
            if error.code in ("InvalidRequest", "QuotaExceeded", "StorageFull", "AccessDenied"):
                return _DeletionResult()  # the object is missing, as requested, but there is no marker
            if error.code != "PreconditionFailed":  # the file was created meanwhile, so retry the removal
                raise
        else:
            return _DeletionResult(await _marker_id(call, done.results[-1].version_id, done.revision))


async def _marker_id(call: S3Call, stored_id: str | None, revision: int) -> str | None:
    """Return the ID of the delete marker that a removal has left, if any. Before data format 6, none is stored."""
    if stored_id:
        return stored_id
    with already_applied("The object was deleted"):
        return (await call.bucket_settings_for(call.bucket_path)).versioning.marker_id("", revision) or None


@asynccontextmanager
async def _ignoring_missing_object(call: S3Call, key: str) -> AsyncIterator[None]:
    """Translate the errors of a deletion. A missing object is not an error, but a missing bucket is."""
    with translate_write_errors(key):
        try:
            yield
        except (errors.NotFound, errors.NotADirectory):
            await call.require_bucket()
        except errors.IsADirectory:
            pass


async def delete_objects(call: S3Call) -> Response:
    document = await call.read_xml_body("Delete")
    objects = document.find_all("Object")
    quiet = (document.stripped_text("Quiet") or "").lower() in ("true", "1")
    if not 1 <= len(objects) <= limits.S3_OBJECTS_DELETED_MAX:
        raise S3Error("MalformedXML")
    await call.require_bucket()
    # Keys are deleted concurrently, but the items of one key together. ``/a`` and ``a`` are the same key.
    by_key = defaultdict[str, list[_DeleteItem]](list)
    for one in objects:
        condition = DeleteCondition.parse(
            one.stripped_text("ETag"), one.stripped_text("Size"), one.stripped_text("LastModifiedTime")
        )
        key = one.required_text("Key")
        version = one.stripped_text("VersionId") or None  # minio-js sends an empty one for a listed object
        by_key[key.removeprefix("/")].append(_DeleteItem(key, version, condition))
    has_versioning = await _has_versioning(call)
    semaphore = asyncio.Semaphore(_CONCURRENCY)

    async def delete(items: list[_DeleteItem]) -> list[tuple[_DeleteItem, str | S3Error | None]]:
        async with semaphore:
            return await _delete_items_of_key(call, items, has_versioning=has_versioning)

    done = [each for some in await asyncio.gather(*map(delete, by_key.values())) for each in some]
    for item, outcome in done:
        if isinstance(outcome, S3Error):
            outcome.denied_path = f"{call.bucket_path}/{item.key}"
            call.request.reported_errors.append(outcome)
    deleted_keys = {one.key for one, outcome in done if not isinstance(outcome, S3Error)}
    await writing.remove_empty_directories(call, {_parent_directory(call, key) for key in deleted_keys} - {""})
    failed: list[Value] = [
        {"Key": one.key, "VersionId": one.version, "Code": outcome.code, "Message": outcome.message}
        for one, outcome in done if isinstance(outcome, S3Error)
    ]  # fmt: skip
    deleted: list[Value] = [
        {"Key": one.key, "VersionId": one.version, "DeleteMarker": marker and True, "DeleteMarkerVersionId": marker}
        for one, marker in done if not isinstance(marker, S3Error) and not quiet
    ]  # fmt: skip
    return xml_response("DeleteResult", {"Deleted": deleted, "Error": failed})


async def _delete_items_of_key(
    call: S3Call, objects: Sequence[_DeleteItem], *, has_versioning: bool
) -> list[tuple[_DeleteItem, str | S3Error | None]]:
    """Delete one key's items, all versions at once so that no older one briefly becomes current. Return (item, outcome)
    pairs; an outcome is an error, the id of the delete marker created or deleted, or None."""
    outcomes: dict[int, str | S3Error | None] = {}
    versions = dict[int, str]()
    for number, one in enumerate(objects):
        try:
            if one.version is not None and (has_versioning or one.version != NULL_ID):
                await _check_version_preconditions(call, one)
                versions[number] = one.version
            else:
                outcomes[number] = (await _delete_conditionally(call, one.key, one.condition)).marker
        except S3Error as error:
            outcomes[number] = error
    if versions:
        try:
            markers = await _purge_versions(call, [objects[number] for number in versions])
            for number, version in versions.items():
                found = markers.get(version)
                if found is None:
                    outcomes[number] = _error_for_missing_version(version)
                elif isinstance(found, S3Error):
                    outcomes[number] = found
                else:
                    outcomes[number] = version if found else None
        except S3Error as error:
            outcomes |= dict.fromkeys(versions, error)
    return [(one, outcomes[number]) for number, one in enumerate(objects)]


def _error_for_missing_version(version: str) -> S3Error | None:
    try:
        reject_if_malformed(version)
    except S3Error:
        return S3Error("NoSuchVersion")
    return None


async def _check_version_preconditions(call: S3Call, item: _DeleteItem) -> None:
    if item.condition != DeleteCondition():
        item.condition.check(await stat_version(call, object_path(call.bucket, item.key), item.version))


async def _resolve_delete_condition(call: S3Call, key: str, condition: DeleteCondition) -> FileRevision | None:
    """Check the preconditions and return the object's revision, for the store to check atomically with the delete.
    Return None without preconditions, and 0 for a missing object, which satisfies any size or time condition."""
    if condition == DeleteCondition():
        return None
    try:
        entry = await call.store.stat(object_path(call.bucket, key))
        if (entry.type == "directory") == key.endswith("/"):
            condition.check(entry)
            return entry.revision
    except (errors.NotFound, errors.NotADirectory):
        pass
    except RaftfsError as error:
        raise to_s3_error(error) from None
    if condition.etag is not None:
        raise await call.not_found_error()
    return FileRevision(0)


def _parent_directory(call: S3Call, key: str) -> str:
    """Return the directory that contains the object, or "" if the key is invalid."""
    try:
        return paths.split(object_path(call.bucket, key))[0]
    except S3Error:
        return ""
