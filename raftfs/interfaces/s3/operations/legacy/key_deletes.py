"""Deletes of keys before data format 8 (releases up to 0.4.1).

Each key takes its own requests, and empty directories are removed in later commits. They remain if the gateway dies in
between, or if the client may not delete them.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import groupby
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.client.api.transactions import Transaction
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.common.protocol.key_listing import KeyListingPage
from raftfs.common.revisions import FileRevision
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import S3Call, object_path, translate_write_errors
from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.operations.delete_items import Deleted, DeleteItem, Outcome
from raftfs.interfaces.s3.operations.legacy import key_writes
from raftfs.interfaces.s3.operations.legacy.key_writes import write_conditionally
from raftfs.interfaces.s3.operations.legacy.version_deletion import delete_directory_key, purge_versions
from raftfs.interfaces.s3.operations.object_versions import (
    can_exist,
    stat_version,
)
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied, to_s3_error
from raftfs.models.transactions import RemoveOperation, TransactionRequest, WriteOperation

_CONCURRENCY: Final = 16


class _DeletionResult(NamedTuple):
    """The result of a delete: its delete marker's id, if any, and whether the key's directory may now be empty."""

    marker: str | None = None
    may_be_empty: bool = True


async def delete_items(call: S3Call, items: Sequence[DeleteItem]) -> list[Outcome]:
    """Like ``key_deletion.delete_items``."""
    if len(items) > 1 or items[0].version is not None:
        await call.require_bucket()  # an older version that becomes current would recreate the directory
    semaphore = asyncio.Semaphore(_CONCURRENCY)
    vacated = set[str]()

    async def delete(same_key: list[DeleteItem]) -> list[Outcome]:
        async with semaphore:
            return await _delete_items_of_key(call, same_key, vacated)

    groups = [list(group) for _, group in groupby(items, lambda item: item.key.removeprefix("/"))]
    outcomes = [each for some in await asyncio.gather(*map(delete, groups)) for each in some]
    await _remove_empty_directories(call, vacated - {""})
    return outcomes


async def _delete_items_of_key(call: S3Call, items: Sequence[DeleteItem], vacated: set[str]) -> list[Outcome]:
    """Delete all versions at once, so that no older one briefly becomes current. Add the key's directory to ``vacated``
    if it may be empty now."""
    directory = _parent_directory(call, items[0].key)
    outcomes = dict[int, Outcome]()
    versions = dict[int, str]()
    for number, item in enumerate(items):
        try:
            if item.version is not None and (item.version != NULL_ID or await _has_versioning(call)):
                await _check_version_preconditions(call, item)
                versions[number] = item.version
                continue
            marker, may_be_empty = await _delete_current(call, item)
            outcomes[number] = Deleted(marker or "", is_marker=marker is not None)
            if may_be_empty:
                vacated.add(directory)
        except S3Error as error:
            outcomes[number] = error
    if versions:
        try:
            markers = await _purge_versions(call, [items[number] for number in versions])
        except S3Error as error:
            markers = dict.fromkeys(versions.values(), error)
        for number, version in versions.items():
            found = markers.get(version)
            if isinstance(found, S3Error):
                outcomes[number] = found
                continue
            outcomes[number] = Deleted() if found is None else Deleted(version, is_marker=found)
            vacated.add(directory)
    return [outcomes[number] for number in range(len(items))]


async def _delete_current(call: S3Call, item: DeleteItem) -> _DeletionResult:
    if not item.recursive:
        return await _delete_conditionally(call, item.key, item.condition)
    path = object_path(call.bucket, item.key)
    remove = RemoveOperation(path=path, type="directory" if item.key.endswith("/") else None, recursive=True)
    with translate_write_errors(item.key), suppress(errors.NotFound, errors.NotADirectory):
        await call.store._commit(Transaction(TransactionRequest(operations=[remove])))
    return _DeletionResult()


async def _has_versioning(call: S3Call) -> bool:
    """Return True if versioning was ever configured. Otherwise the id "null" names the current object."""
    return (await call.bucket_settings_for(call.bucket_path)).is_versioned


async def _purge_versions(call: S3Call, items: Sequence[DeleteItem]) -> dict[str, bool | S3Error]:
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


async def _delete_file(call: S3Call, path: str, if_match: FileRevision | None = None) -> _DeletionResult:
    """Remove a file, which leaves a delete marker in a bucket with versioning. S3 creates one for every DELETE, so
    there, a missing file is created and removed in one transaction."""
    while True:
        try:
            removal = await call.store.remove_file(path, if_match=if_match)
        except errors.NotFound:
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
        except errors.NotFound, errors.NotADirectory:
            await call.require_bucket()
        except errors.IsADirectory:
            pass


async def _check_version_preconditions(call: S3Call, item: DeleteItem) -> None:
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
    except errors.NotFound, errors.NotADirectory:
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


async def _remove_empty_directories(call: S3Call, directories: Iterable[str]) -> None:
    """Remove these directories and their ancestors if they are empty and have no metadata or settings, because S3
    clients would see each as a key. Directories that cannot be removed now are skipped."""
    pending = sorted(set(directories), key=len, reverse=True)
    while pending:
        path = pending.pop(0)
        if path == call.bucket_path or not paths.is_inside(path, call.bucket_path):
            continue
        try:
            found = (await _list_first_key(call, path)).entries
            if len(found) != 1 or found[0].path != path or found[0].metadata:
                continue
            changes = Transaction()
            changes._rmdir_unless_configured(path, found[0].revision)
            await call.store._commit(changes)
        except RaftfsError:
            continue
        parent = paths.split(path)[0]
        if parent not in pending:
            pending.append(parent)


async def _list_first_key(call: S3Call, directory: str) -> KeyListingPage:
    """A key may delete without listing, so this can use the gateway's token. The result is not shown to the key."""
    if call.grants is None:  # a restricted key's attempt would often be logged as a denial
        try:
            return await call.store.list_keys_page(directory, limit=1)
        except errors.Forbidden:
            pass
    return await call.gateway_store.list_keys_page(directory, limit=1)
