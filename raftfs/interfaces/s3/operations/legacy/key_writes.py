"""Writes of keys before data format 8 (releases up to 0.4.1).

A write that creates its parents would also create a missing bucket, so it needs a transaction with a condition. The
nodes know no ETags: the gateway compares them, and sends the revision that it saw.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

from raftfs import errors
from raftfs.client.api.transactions import Transaction
from raftfs.client.http.responses import translate_if_absent_failure
from raftfs.common import paths
from raftfs.common.disk.file_attributes import ownership_of
from raftfs.interfaces.s3.call import S3Call, translate_write_errors
from raftfs.interfaces.s3.conditions import WriteCondition, write_condition
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models import Entry
from raftfs.models.transactions import (
    ComposeOperation,
    MetadataOperation,
    MkdirOperation,
    Operation,
    OperationResult,
    Precondition,
    PublicOperation,
    TransactionRequest,
    TransactionResult,
    WriteOperation,
)

NO_KEY_ROUTES: Final = (errors.NoSuchRoute,)
"""A frontend of these releases rejects the new routes even after the cluster has switched to format 8."""


async def write_conditionally[S, T](
    condition: S, refresh: Callable[[], Awaitable[S]], write: Callable[[S], Awaitable[T]]
) -> T:
    """Call ``write(condition)``. If the precondition fails, retry for as long as ``refresh`` returns a different one.

    A metadata change gives an object a new revision but keeps its ETag, so the client's condition may still hold.
    """
    while True:
        try:
            return await write(condition)
        except S3Error as error:
            if error.code != "PreconditionFailed" or (current := await refresh()) == condition:
                raise
            condition = current


async def put(
    call: S3Call, data: bytes, content_type: str, metadata: Mapping[str, str], condition: WriteCondition
) -> Entry | OperationResult:
    write = partial(_put_once, call, data, content_type, metadata)
    return await write_conditionally(condition, partial(write_condition, call), write)


async def _put_once(
    call: S3Call, data: bytes, content_type: str, metadata: Mapping[str, str], condition: WriteCondition
) -> Entry | OperationResult:
    with translate_write_errors(call.key):
        try:  # the parent directory usually exists
            return await call.store.write(
                call.path,
                data,
                content_type=content_type,
                metadata=metadata,
                if_absent=condition.if_absent,
                if_match=condition.if_match,
                object_lock=call.requested_lock,
                public=call.writes_public,
            )
        except errors.ObjectLockNotEnabled:
            await call.require_bucket()
            raise
        except errors.NotFound:
            if paths.split(call.path)[0] == call.bucket_path:
                raise await call.not_found_error() from None
    changes = Transaction()
    changes.write(
        call.path,
        data,
        content_type=content_type,
        metadata=metadata,
        if_absent=condition.if_absent,
        if_match=condition.if_match,
        parents=True,
        object_lock=call.requested_lock,
        public=call.writes_public,
    )
    return (await _commit_if_bucket_exists(call, changes)).results[-1]


async def commit(
    call: S3Call, operation: WriteOperation | ComposeOperation, condition: WriteCondition
) -> OperationResult:
    """Create an object from stored data."""
    return await write_conditionally(condition, partial(write_condition, call), partial(commit_once, call, operation))


async def commit_once(
    call: S3Call, operation: WriteOperation | ComposeOperation, condition: WriteCondition
) -> OperationResult:
    fields = {**condition._asdict(), "parents": True, "public": call.writes_public or None}
    return (await commit_operations(call, [operation.model_copy(update=fields)])).results[-1]


async def put_directory(call: S3Call, new: Mapping[str, str], condition: WriteCondition) -> OperationResult:
    """Give the directory of a key that ends with a slash the metadata ``new``, besides its mode and owner."""
    while True:
        try:
            present = await call.for_lookups().store.stat(call.path)
        except errors.NotFound, errors.NotADirectory:
            present = None
        old: dict[str, str | None] = {}
        if present is not None:
            old = dict.fromkeys(present.metadata) | ownership_of(present.metadata)
        seen = None if present is None else present.revision
        # Conditional on the lookup, or the metadata and the ACL of a concurrent put would remain.
        operations: list[Operation] = [
            MkdirOperation(path=call.path, parents=True, exist_ok=present is not None and not condition.if_absent),
            MetadataOperation(path=call.path, metadata={**old, **new}, if_match=condition.if_match or seen),
        ]
        if call.writes_public or (present is not None and present.public):
            operations.append(PublicOperation(path=call.path, public=call.writes_public))
        try:
            return (await commit_operations(call, operations)).results[-1]
        except S3Error as error:
            is_file = present is not None and present.type == "file"
            if error.code != "PreconditionFailed" or condition != WriteCondition() or is_file:
                raise


async def commit_operations(call: S3Call, operations: Sequence[Operation]) -> TransactionResult:
    """Apply the operations in one transaction, provided that the bucket exists."""
    return await _commit_if_bucket_exists(call, Transaction(TransactionRequest(operations=list(operations))))


async def _commit_if_bucket_exists(call: S3Call, changes: Transaction) -> TransactionResult:
    others = list(changes.conditions)
    changes.conditions = [Precondition(path=call.bucket_path, type="directory"), *others]
    is_new = any(getattr(one, "if_absent", False) for one in changes.operations)
    with translate_write_errors(call.key), translate_if_absent_failure(is_new):
        try:
            return await call.store._commit(changes)
        except errors.Forbidden:  # a client with access to only a part of the bucket cannot check the bucket itself
            await call.require_bucket()  # the denial may be that of creating the bucket
            changes.conditions = others
            return await call.store._commit(changes)
        except errors.PreconditionFailed as error:
            if errors.failed_condition(error) == 0:  # the condition that the bucket exists
                raise await call.not_found_error() from None
            raise
