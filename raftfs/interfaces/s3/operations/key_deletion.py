"""Sends the keys of a request to the leader, which authorizes and deletes them, and translates its results."""

from collections.abc import Iterable, Sequence
from typing import Final

from raftfs import errors, limits
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import S3Call, object_path
from raftfs.interfaces.s3.operations.delete_items import Deleted, DeleteItem, Outcome
from raftfs.interfaces.s3.operations.object_versions import (
    can_exist,
)
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.models.keys import DeletedKey, KeyToDelete

_BATCH_BYTES_MAX: Final = limits.JSON_BODY_BYTES_MAX - 1024  # leaves room for the request's other fields


async def delete_items(call: S3Call, items: Sequence[DeleteItem]) -> list[Outcome]:
    """Return the outcome of each item. Those of one key must be consecutive. Raises S3Error if the bucket is missing,
    and RaftfsError if the whole request fails."""
    outcomes = dict[int, Outcome]()
    waiting = dict[int, KeyToDelete]()
    for number, item in enumerate(items):
        parsed = _parse(call, item)
        if isinstance(parsed, KeyToDelete):
            waiting[number] = parsed
        else:
            outcomes[number] = parsed
    if not waiting:
        await call.require_bucket()
    has_results = False
    while waiting:
        try:
            results = await _send(call, _first_batch(waiting.values()))
        except RaftfsError as error:
            # A client must learn which keys are already deleted, and S3 reports denials for each key.
            if not has_results and not isinstance(error, errors.Forbidden):
                raise
            outcomes |= {number: to_s3_error(error) for number in waiting}
            break
        if results[0].error == errors.BucketNotFound.code and not has_results:
            raise S3Error("NoSuchBucket", BucketName=call.bucket)
        has_results = True
        for number, result in zip(list(waiting), results, strict=False):
            outcomes[number] = _to_outcome(items[number], result)
            del waiting[number]
    return [outcomes[number] for number in range(len(items))]


def _parse(call: S3Call, item: DeleteItem) -> KeyToDelete | Outcome:
    """Return the outcome instead if no object can have the item's key or version ID."""
    condition = item.condition.for_store()
    try:
        path = object_path(call.bucket, item.key)
    except S3Error as error:
        is_missing = error.code == "InvalidArgument" or item.version is not None
        return Deleted() if is_missing and condition is None else error
    if item.version is not None and not can_exist(item.version):
        return Deleted()
    return KeyToDelete(
        path=path,
        is_directory=item.key.endswith("/") or None,
        version_id=item.version,
        condition=condition,
        recursive=item.recursive or None,
    )


def _first_batch(keys: Iterable[KeyToDelete]) -> list[KeyToDelete]:
    batch = list[KeyToDelete]()
    size = 0
    for key in keys:
        size += len(key.model_dump_json(exclude_none=True).encode()) + len(",")
        if batch and size > _BATCH_BYTES_MAX:
            break
        batch.append(key)
    return batch


async def _send(call: S3Call, keys: list[KeyToDelete]) -> list[DeletedKey]:
    if keys != [KeyToDelete(path=keys[0].path)]:
        return await call.store.delete_keys(keys, bypass_governance=lock_headers.wants_bypass(call.request))
    try:
        return [await call.store.delete_key(keys[0].path)]
    except errors.BucketNotFound as error:
        return [DeletedKey(error=error.code)]


def _to_outcome(item: DeleteItem, result: DeletedKey) -> Outcome:
    if result.error is None:
        return Deleted(result.version_id or "", result.is_delete_marker)
    if result.error == errors.BucketNotFound.code:
        return S3Error("NoSuchBucket")
    if result.error == errors.NotFound.code:  # only a condition requires the object to exist
        return S3Error("NoSuchKey" if item.version is None else "NoSuchVersion", Key=item.key)
    if result.is_delete_marker:
        return S3Error("MethodNotAllowed", ResourceType="DeleteMarker")
    if result.error == errors.PreconditionFailed.code:
        return S3Error("PreconditionFailed", result.detail, Condition=", ".join(item.condition.header_names))
    error_type = errors.BY_CODE.get(result.error, RaftfsError)
    return to_s3_error(error_type(result.detail, outcome="not_applied"))
