"""CopyObject. The state machine selects the source, checks all conditions and shares the content, in one command.

The gateway looks at the source only to compute a checksum, to explain a rejection, and for keys that are directories.
"""

from contextlib import suppress
from functools import partial
from typing import Final

from raftfs import errors
from raftfs.common.http import Response
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import PUBLIC_READ, S3Call, xml_response
from raftfs.interfaces.s3.conditions import (
    WriteCondition,
    check_etag_now,
    copy_source_condition,
    write_condition,
)
from raftfs.interfaces.s3.operations import public_access, writing
from raftfs.interfaces.s3.operations.copy_request import (
    CopiedObject,
    CopyRequest,
    SourceChanged,
    source_version_header,
    write_in_place,
)
from raftfs.interfaces.s3.operations.object_versions import can_exist
from raftfs.interfaces.s3.protocol import attributes
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied
from raftfs.interfaces.s3.protocol.xml import Value, time_from_ms
from raftfs.models.transactions import ComposeRequest, CopyVersionRequest

_ATTEMPTS_MAX: Final = 10


async def copy_object(call: S3Call) -> Response:
    """Copy an object. Copying an object onto itself also creates a new version. Locks are not copied."""
    request = CopyRequest(call)
    if request.changes_nothing:
        await request.source.locate(call)
        raise S3Error(
            "InvalidRequest",
            "This copy request is illegal because it is trying to copy an object to itself without changing the "
            "object's metadata, storage class, website redirect location or encryption attributes.",
        )
    for _ in range(_ATTEMPTS_MAX):
        with suppress(SourceChanged):
            return await _copy_response(call, await _copy(call, request))
    raise S3Error("SlowDown", "The source kept changing while it was being copied. Try again.")


async def _copy(call: S3Call, request: CopyRequest) -> CopiedObject:
    if call.is_directory_key:
        return await _copy_to_directory_key(call, request)
    if request.source.key.endswith("/"):
        return await _copy_from_directory_key(call, request)
    return await _copy_version(call, request)


async def _copy_response(call: S3Call, copied: CopiedObject) -> Response:
    entry = copied.entry
    sums = attributes.stored_checksums(entry)
    etag = f'"{sums.etag}"'
    content: Value = {"LastModified": time_from_ms(entry.modified_ms), "ETag": etag, **sums.xml_elements}
    headers = await call.headers_after_write(entry.revision, entry.version_id, entry.size, entry.metadata)
    headers |= source_version_header(copied.source_version_id)
    headers["ETag"] = etag  # MinIO's SDKs read it here
    return xml_response("CopyObjectResult", content, headers=headers)


async def _copy_version(call: S3Call, request: CopyRequest) -> CopiedObject:
    condition = write_condition(call)
    body = await _build_body(call, request, condition)
    try:
        return await _send(call, request, body)
    except S3Error as error:
        if error.code == "AccessDenied" and body.acl == PUBLIC_READ:
            await public_access.explain_denial(call, error)
        if error.code != "PreconditionFailed" or body.acl != public_access.PRIVATE:
            raise
    # The cause may be a share that covers the target. A copy that fails anyway must leave it alone.
    await check_etag_now(call, condition)
    await public_access.prepare_acl_before_write(call)
    body.acl = None
    return await _send(call, request, body)


async def _build_body(call: S3Call, request: CopyRequest, condition: WriteCondition) -> CopyVersionRequest:
    source = request.source
    metadata = request.metadata
    revision = None
    is_malformed = source.version is not None and not can_exist(source.version)
    if request.algorithm is not None or is_malformed:
        found = await source.locate(call)
        metadata = metadata | await request.new_checksums(found)
        revision = found.entry.revision
    return CopyVersionRequest(
        source=source.path,
        target=call.path,
        version_id=source.version,
        source_revision=revision,
        source_condition=copy_source_condition(call.request.headers),
        replace_metadata=request.replace_metadata,
        replace_tags=request.replace_tags,
        content_type=request.content_type,
        metadata=metadata,
        if_absent=condition.if_absent,
        if_etag=condition.if_etag,
        object_lock=request.lock,
        acl=public_access.requested_acl(call) or None,
    )


async def _send(call: S3Call, request: CopyRequest, body: CopyVersionRequest) -> CopiedObject:
    async with writing.translate_key_write_errors(call, if_absent=body.if_absent):
        try:
            result = await call.store.copy_version(body)
            return CopiedObject(result.target, result.source.version_id)
        except RaftfsError as error:
            if error.outcome in ("unknown", "applied"):
                raise
            if type(error) is errors.Conflict:
                raise SourceChanged from None
            if isinstance(error, errors.NotFound | errors.PreconditionFailed):
                await request.source.locate(call)  # raises S3's exact error if the source is the cause
            raise


async def _copy_from_directory_key(call: S3Call, request: CopyRequest) -> CopiedObject:
    found = await request.source.locate(call)
    condition = write_condition(call)
    content_type, metadata = await request.attributes_of_copy(found)
    await public_access.prepare_acl_before_write(call)
    source_version_id = await request.source.version_id(call, found.entry)
    empty = ComposeRequest(
        path=call.path, parts=[], content_type=content_type, metadata=metadata, object_lock=request.lock
    )
    return CopiedObject(await writing.compose(call, empty, condition), source_version_id)


async def _copy_to_directory_key(call: S3Call, request: CopyRequest) -> CopiedObject:
    found = await request.source.locate(call)
    condition = await check_etag_now(call, write_condition(call))
    if found.entry.size:
        raise writing.directory_with_content_error(call)
    content_type, metadata = await request.attributes_of_copy(found)
    await public_access.prepare_acl_before_write(call)
    source_version_id = await request.source.version_id(call, found.entry)
    write = partial(writing.create_directory_key, call, content_type or attributes.DEFAULT_CONTENT_TYPE, metadata)
    if request.source.is_replaced_by(call, found.entry):
        await write_in_place(found.entry, condition, write)
    else:
        await write(condition)
    with already_applied("The object was copied"):
        return CopiedObject(await call.for_lookups().stat(), source_version_id)
