"""MinIO's forced deletes (``x-minio-force-delete``): of a bucket, and of a key or prefix with all its versions.

Everything is deleted with the client's own key, so the nodes enforce its permissions, and object lock.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from typing import Final

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import S3Call, translate_write_errors
from raftfs.interfaces.s3.operations.delete_items import DeleteItem, Outcome
from raftfs.interfaces.s3.operations.key_deletion import delete_items
from raftfs.interfaces.s3.operations.key_history import iter_key_history
from raftfs.interfaces.s3.operations.version_listing import iter_versioned_keys
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied, not_implemented_error
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, S3Request

_CONCURRENCY: Final = 16
_CONDITION_HEADERS: Final = ("if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time")


def is_forced(request: S3Request) -> bool:
    value = request.header(FORCE_DELETE).strip().lower()
    if value not in ("", "true", "false"):
        raise S3Error("InvalidArgument", f"{FORCE_DELETE} must be true or false", ArgumentName=FORCE_DELETE)
    return value == "true"


async def delete_bucket(call: S3Call) -> Response:
    """Delete a bucket with its contents, in one change."""
    await _reject_if_lock_is_enabled(call)
    try:
        await call.store.buckets.delete(call.bucket, force=True)
    except errors.NotFound, errors.NotADirectory:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    return Response(status=204)


async def delete_key_and_prefix(call: S3Call) -> Response:
    """Delete the key ``a`` and all keys that start with ``a/``, without delete markers. ``a/`` spares the key ``a``."""
    if "versionId" in call.request.query or any(name in call.request.headers for name in _CONDITION_HEADERS):
        raise not_implemented_error(f"{FORCE_DELETE} together with a version ID or a condition")
    await call.require_bucket()
    await _reject_if_lock_is_enabled(call)
    settings = await call.bucket_settings_for(call.bucket_path)
    if settings.is_versioned:
        await _purge_key_and_prefix(call, settings)
    else:
        _raise_first_error(await delete_items(call, [DeleteItem(call.key, recursive=True)]))
    return Response(status=204)


async def _reject_if_lock_is_enabled(call: S3Call) -> None:
    """As on MinIO. The nodes would stop at the first locked version, and leave the deletion half done."""
    path = call.path if call.key else call.bucket_path  # a key may have access to only a part of the bucket
    if await call.for_lookups().store.admin.retention.show(path) is not None:
        raise S3Error("InvalidRequest", f"{FORCE_DELETE} is not allowed in a bucket with object lock")


@dataclass
class _Progress:
    deadline_s: float
    has_deleted: bool = False


async def _purge_key_and_prefix(call: S3Call, settings: BucketSettings) -> None:
    """Raise SlowDown if that takes too long. Clients retry, and each request continues with what remains."""
    progress = _Progress(time.monotonic() + call.settings.forced_delete_s_max)
    try:
        with translate_write_errors(call.key):
            await _purge_batches(call, settings, progress)
    except S3Error as error:
        if error.code == "SlowDown" or not progress.has_deleted:
            raise
        with already_applied("Some versions were deleted"):
            raise


async def _purge_batches(call: S3Call, settings: BucketSettings, progress: _Progress) -> None:
    has_progressed = False
    async for keys in _key_batches(call, settings):
        if has_progressed:
            _check_deadline(progress.deadline_s)
        purges = (_purge_key(call, settings, key, progress) for key in keys)
        # Wait for all keys even after an error, so that no deletion outlives the request.
        outcomes = await asyncio.gather(*purges, return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome
        has_progressed = True


async def _key_batches(call: S3Call, settings: BucketSettings) -> AsyncIterator[list[str]]:
    key = paths.relative_to(call.path, call.bucket_path)
    batch = [] if call.is_directory_key else [key]
    async for below in iter_versioned_keys(call, settings, f"{key}/"):
        if len(batch) == _CONCURRENCY:
            yield batch
            batch = []
        batch.append(below)
    yield batch


async def _purge_key(call: S3Call, settings: BucketSettings, key: str, progress: _Progress) -> None:
    """Delete all versions and delete markers of a key. The newest goes last, so that no other becomes current."""
    path = f"{call.bucket_path}/{key}"
    if key.endswith("/"):
        await _purge(call, key, [NULL_ID], progress)
        return
    ids = list[str]()  # the newest, and then a batch of older ones
    async for entry in iter_key_history(call, path, settings):
        if not entry.id:
            continue
        if len(ids) == limits.TRANSACTION_OPERATIONS_MAX:
            await _purge(call, key, ids[1:], progress)
            del ids[1:]
            _check_deadline(progress.deadline_s)
        ids.append(entry.id)
    if ids:
        await _purge(call, key, reversed(ids), progress)


async def _purge(call: S3Call, key: str, ids: Iterable[str], progress: _Progress) -> None:
    outcomes = await delete_items(call, [DeleteItem(key, version) for version in ids])
    progress.has_deleted |= any(not isinstance(outcome, S3Error) for outcome in outcomes)
    _raise_first_error(outcomes)


def _raise_first_error(outcomes: Iterable[Outcome]) -> None:
    for outcome in outcomes:
        if isinstance(outcome, S3Error):
            raise outcome


def _check_deadline(deadline_s: float) -> None:
    if time.monotonic() > deadline_s:
        raise S3Error("SlowDown", "The forced delete is not finished yet. Repeat the request to continue")
