"""Copies and completions of multipart uploads before data format 8 (releases up to 0.4.1).

A copy is a lookup, a composition from the version that it found, and another lookup. A completion ends its upload
after the write, so overlapping ones can each create a version.
"""

from functools import partial

from raftfs.common.protocol.upload_names import multipart_name
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import Pruned
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.conditions import WriteCondition, write_condition
from raftfs.interfaces.s3.operations import legacy_format_5, public_access
from raftfs.interfaces.s3.operations.copy_request import (
    CopiedObject,
    CopyRequest,
    write_in_place,
)
from raftfs.interfaces.s3.operations.legacy import key_writes
from raftfs.interfaces.s3.protocol.errors import already_applied
from raftfs.models import Entry
from raftfs.models.transactions import ComposeOperation, ComposeRequest, OperationResult


async def copy(call: S3Call, request: CopyRequest) -> CopiedObject:
    source = request.source
    found = await source.locate(call)
    condition = await write_condition(call)
    content_type, metadata = await request.attributes_of_copy(found)
    needs_share = await public_access.prepare_acl_before_write(call)
    source_version_id = await source.version_id(call, found.entry)
    parts = [source.byte_range_reference(found)] if found.entry.size else []
    operation = ComposeOperation(
        path=call.path, parts=parts, content_type=content_type, metadata=metadata, object_lock=request.lock
    )
    if source.is_replaced_by(call, found.entry):
        written = await write_in_place(found.entry, condition, partial(key_writes.commit_once, call, operation))
    else:
        written = await key_writes.commit(call, operation, condition)
    with already_applied("The object was copied"):
        if needs_share:
            await legacy_format_5.share_version(call, written.revision)
        created = await _stat_copy(call.for_lookups(), written.revision)
    entry = created.model_copy(update={"revision": written.revision, "version_id": written.version_id})
    return CopiedObject(entry, source_version_id)


async def _stat_copy(call: S3Call, revision: FileRevision) -> Entry:
    """Return the object that was created at ``revision``, even if another client has replaced it since."""
    try:
        # What a revision contains never changes, so this needs no read barrier.
        return await call.store.stat(call.path, revision=StoreRevision(revision), consistency="bounded")
    except Pruned:  # the cluster keeps no history
        return await call.stat()


async def complete(
    call: S3Call, request: ComposeRequest, condition: WriteCondition, multipart_id: str, *, needs_share: bool
) -> OperationResult:
    written = await key_writes.commit(call, ComposeOperation(**dict(request)), condition)
    if needs_share:
        with already_applied("The object was written"):
            await legacy_format_5.share_version(call, written.revision)
    await call.store.discard_uploads([multipart_name(multipart_id)])
    return written
