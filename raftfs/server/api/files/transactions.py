"""Routes for writes that a JSON body describes: rename, copy, the public flag, undelete, compose and transactions."""

from functools import partial
from typing import Final

import msgspec

from raftfs import errors
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import has_trailing_slash, into_directory, normalize, reject_trailing_slash, split
from raftfs.common.protocol.attribute_checks import check_content_type, check_metadata
from raftfs.common.protocol.headers import SPARES_SETTINGS
from raftfs.common.protocol.upload_names import UPLOAD_NAME
from raftfs.limits import TRANSACTION_BODY_BYTES_MAX
from raftfs.models import CopyRequest, EntryType, MoveRequest, PublicRequest, UndeleteRequest
from raftfs.models import transactions as shapes
from raftfs.models.directory_targets import has_directory_target, resolve_directory_targets
from raftfs.server.api.cluster.standby import parse_standby_marker_change
from raftfs.server.api.files.buckets import configure_command
from raftfs.server.api.files.object_lock import object_lock_configuration_command
from raftfs.server.api.files.writing import (
    ENTRY_CREATED,
    ENTRY_REPLACED,
    ENTRY_UPDATED,
    entry_response,
    revision_headers,
    set_metadata_command,
    with_acl,
)
from raftfs.server.api.protocol.bucket_headers import bucket_headers
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.conditions import etag_condition, to_object_condition
from raftfs.server.api.protocol.entry_fields import entry_json, is_in_place_request
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.object_lock import to_object_lock
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup
from raftfs.server.api.protocol.parameters import (
    ACK,
    IDEMPOTENCY_KEY,
    IN_PLACE_WRITE,
    REPLAYED,
    REVISION,
    UPLOAD_NAME_SCHEMA,
)
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import has_role, require_role
from raftfs.server.service.files.compose import ComposePart, StagedUpload
from raftfs.server.service.files.directory_targets import find_moved_entry, find_type, resolve_undelete_target
from raftfs.server.service.files.former_bucket_guard import require_source_in_present_bucket
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.undeletion import undo_last_deletion
from raftfs.server.service.privacy_check import require_private
from raftfs.server.state import commands
from raftfs.server.state.commands import AppliedOperation, Result

_WRITE_ERRORS: Final = (
    errors.NotFound,
    errors.AlreadyExists,
    errors.NotADirectory,
    errors.IsADirectory,
    errors.DirectoryNotEmpty,
    errors.Conflict,
    errors.PreconditionFailed,
    errors.QuotaExceeded,
    errors.ObjectLocked,
)
_TRANSACTION_ERRORS: Final = (*_WRITE_ERRORS, errors.BucketNotFound, errors.UploadNotFound, errors.ObjectLockNotEnabled)
_COMPLETES: Final = Parameter(
    "completes",
    "The ID of an S3 multipart upload to `path`, which must exist and ends with this write.",
    UPLOAD_NAME_SCHEMA,
)


class TransactionRoutes(RouteGroup):
    @json_write_endpoint(
        "POST /v1/rename",
        "Atomically rename or move a file, or a directory of any size.",
        query=(ACK,),
        body=MoveRequest,
        responses={200: ENTRY_UPDATED},
        raises=_WRITE_ERRORS,
    )
    async def rename(self, request: Request, write: WriteOptions, body: MoveRequest) -> Response:
        return entry_response(await self._rename_or_copy(body, write), status=200)

    @json_write_endpoint(
        "POST /v1/copy",
        "Copy a file or directory on the server, without duplicating its data.",
        query=(ACK,),
        body=CopyRequest,
        responses={200: ENTRY_UPDATED},
        raises=(*_WRITE_ERRORS, errors.ObjectLockNotEnabled),
    )
    async def copy(self, request: Request, write: WriteOptions, body: CopyRequest) -> Response:
        return entry_response(await self._rename_or_copy(body, write), status=200)

    async def _rename_or_copy(self, body: MoveRequest, write: WriteOptions) -> Result:
        command = _move_command(body)
        if not has_trailing_slash(body.target):
            return await self.service.proposer.write(command, write)
        kind = shapes.CopyOperation if isinstance(body, CopyRequest) else shapes.RenameOperation
        request = shapes.TransactionRequest(operations=[kind(**dict(body))])
        try:
            _, result = await self._run_transaction(request, write)
        except errors.RaftfsError as error:
            error.detail = errors.without_operation_index(error.detail)
            raise
        target = command.target
        if not result.operations[0].is_directory:  # a retry no longer finds the source, so only the result tells
            target = into_directory(body.target, split(command.source)[1])
        stat = await self.service.list_thread.call_repeatable(
            lambda reader: reader.run_query(find_moved_entry, target, result)
        )
        if stat is None:
            raise errors.UnknownOutcome(f"{target} was written, but is gone again, and its history was pruned")
        return msgspec.structs.replace(result, stat=stat, operations=[])

    @json_write_endpoint(
        "POST /v1/copy-version",
        "Write a file with the content of another version, as S3's CopyObject does.",
        text="The target must be in an existing bucket; its other parent directories are created. Requires `put` on "
        "the target, `get` on the source, and `get-versions` to name a version.",
        query=(ACK,),
        body=shapes.CopyVersionRequest,
        responses={200: ResponseSpec("The version was copied.", shapes.CopyVersionResult, (REVISION, REPLAYED))},
        raises=(*_WRITE_ERRORS, errors.BucketNotFound, errors.ObjectLockNotEnabled),
    )
    async def copy_version(self, request: Request, write: WriteOptions, body: shapes.CopyVersionRequest) -> Response:
        command = _copy_version_command(body)
        await require_source_in_present_bucket(command, write, self.service.proposer, self.service.list_thread)
        result = await self.service.proposer.write(command, write)
        assert result.stat is not None, "the state machine answers this command with a stat"
        (source,) = result.operations
        entries = {"target": entry_json(result.stat), "source": _operation_result_json(source)}
        headers = revision_headers(result) | bucket_headers(self.service.bucket_cache, result.stat.path)
        return json_response(entries, headers=headers)

    @json_write_endpoint(
        "POST /v1/public",
        "Let anyone read the current version of a file without a token, or stop that.",
        text="Requires `publish,get` on the path. The file is private again once it is overwritten or moved. For a "
        "directory, this exposes its attributes and metadata, but none of its entries. If a share or a policy keeps "
        "it readable, a request to stop that removes the ACL and then fails with 409.",
        query=(ACK,),
        body=PublicRequest,
        responses={200: ENTRY_UPDATED},
        raises=(errors.NotFound, errors.PreconditionFailed, errors.Conflict),
    )
    async def set_public(self, request: Request, write: WriteOptions, body: PublicRequest) -> Response:
        command = _set_public_command(body)
        result = await self.service.proposer.write(command, write)
        if not command.public:
            await self._require_private(command, is_applied=True)
        return entry_response(result)

    async def _require_private(self, command: commands.SetPublic, *, is_applied: bool) -> None:
        now_ms = self.service.context.consensus.clocks.time_ms()
        await self.service.list_thread.call_repeatable(partial(require_private, command, now_ms, is_applied=is_applied))

    async def _check_private_operations(self, command: commands.Transaction, write: WriteOptions) -> None:
        """Reject a transaction that would leave a version readable which it makes private."""
        if command.marker is not None or command.authors:  # replication, restores and imports only copy ACLs
            return
        operations = [one for one in command.operations if isinstance(one, commands.SetPublic) and not one.public]
        if operations:
            await self.service.proposer.read_barrier_as_leader(write)
        for operation in operations:
            require_role("publish", operation.path)  # before an error names shares
            await self._require_private(operation, is_applied=False)

    @json_write_endpoint(
        "POST /v1/undelete",
        "Restore a deleted file or directory, or an older version.",
        query=(ACK,),
        body=UndeleteRequest,
        responses={201: ENTRY_CREATED, 200: ENTRY_REPLACED},
        raises=(*_WRITE_ERRORS, errors.Pruned),
    )
    async def undelete(self, request: Request, write: WriteOptions, body: UndeleteRequest) -> Response:
        service = self.service
        source = normalize(body.source)
        target = None if body.target is None else normalize(body.target)
        if body.target is not None and has_trailing_slash(body.target):
            directory = body.target
            await service.proposer.read_barrier_as_leader(write)
            target = await service.list_thread.call_repeatable(
                lambda reader: reader.run_query(resolve_undelete_target, source, body.revision, directory)
            )
        command = command_from(commands.Undelete, body, path=source, target=target)
        if body.as_removed or body.revision is not None:
            return entry_response(await service.proposer.write(command, write))
        return entry_response(await undo_last_deletion(command, write, service.proposer, service.list_thread))

    @json_write_endpoint(
        "POST /v1/transactions",
        "Apply several operations atomically, subject to preconditions.",
        text="Each operation sees the results of the preceding ones. If a precondition or operation fails, nothing is "
        "applied and the first error is returned. Its `detail` starts with the zero-based index of the item that "
        "failed, such as `if[0]: ...` or `do[3]: ...`.",
        query=(ACK,),
        headers=(IDEMPOTENCY_KEY,),
        body=shapes.TransactionRequest,
        bytes_max=TRANSACTION_BODY_BYTES_MAX,
        raises=(*_TRANSACTION_ERRORS, errors.Pruned),
        responses={200: ResponseSpec("All operations were applied.", shapes.TransactionResult, (REVISION, REPLAYED))},
    )
    async def run_transaction(self, request: Request, write: WriteOptions, body: shapes.TransactionRequest) -> Response:
        if SPARES_SETTINGS in request.headers:
            write = msgspec.structs.replace(write, spares_settings=True)
        for one in body.operations:
            if isinstance(one, shapes.BucketOperation):
                await reject_new_mistakes(self.service, request, write, configure_command(one.path, one, None))
        command, result = await self._run_transaction(body, write)
        headers = revision_headers(result)
        if command.operations and (path := getattr(command.operations[-1], "path", None)):
            headers |= bucket_headers(self.service.bucket_cache, path)
        results = [_operation_result_json(one) for one in result.operations]
        return json_response({"revision": result.revision, "results": results}, headers=headers)

    async def _run_transaction(
        self, body: shapes.TransactionRequest, write: WriteOptions
    ) -> tuple[commands.Transaction, Result]:
        command, uploads, composed = _parse_transaction(body)
        request_hash = None
        if has_directory_target(body.operations):
            request_hash = hash_chunk(body.model_dump_json().encode())  # a retry may be resolved differently
            await self.service.proposer.read_barrier_as_leader(write)
            command, uploads, composed = _parse_transaction(await resolve_directory_targets(body, self._find_type))
        await self._check_private_operations(command, write)
        return command, await self.service.transactions.run(command, uploads, write, composed, request_hash)

    async def _find_type(self, path: str) -> EntryType | None:
        return await self.service.list_thread.call_repeatable(lambda reader: reader.run_query(find_type, path))

    @json_write_endpoint(
        "POST /v1/compose",
        "Compose a file from ranges of other files, uploads and new data.",
        text="Data that the cluster already stores is not transferred or copied again, except for small fragments. "
        "Source files are read as of the moment when the new file is created, unless a part specifies a "
        "revision.",
        query=(ACK, _COMPLETES),
        headers=(IDEMPOTENCY_KEY, IN_PLACE_WRITE),
        body=shapes.ComposeRequest,
        bytes_max=TRANSACTION_BODY_BYTES_MAX,
        raises=_TRANSACTION_ERRORS,
        responses={201: ENTRY_CREATED, 200: ENTRY_REPLACED},
    )
    async def compose(self, request: Request, write: WriteOptions, body: shapes.ComposeRequest) -> Response:
        command = msgspec.structs.replace(_commit_file_command(body), in_place=is_in_place_request(request.headers))
        parts = _parse_compose_parts(body)
        composer = self.service.composer
        multipart_id = request.query.get("completes")
        if multipart_id is None:
            return entry_response(await composer.compose(command, parts, write))
        return entry_response(
            await composer.complete_multipart(_check_upload_name(multipart_id), command, parts, write)
        )


def _operation_result_json(one: AppliedOperation) -> dict[str, object]:
    fields: dict[str, object] = {
        "type": "directory" if one.is_directory else "file",
        "size": one.size,
        "revision": one.revision,
    }
    return fields | {"version_id": one.version_id} if one.version_id else fields


def _parse_transaction(
    body: shapes.TransactionRequest,
) -> tuple[commands.Transaction, dict[int, str], dict[int, list[ComposePart]]]:
    """Return the transaction's command, plus each operation's upload name and compose parts, keyed by its index. Raises
    InvalidRequest and similar errors, whose message starts with the index of the invalid item."""
    conditions, operations, uploads, composed = [], [], {}, {}
    where = ""
    try:
        for number, condition in enumerate(body.conditions):
            where = f"if[{number}]"
            conditions.append(_parse_condition(condition))
        for number, operation in enumerate(body.operations):
            where = f"do[{number}]"
            operations.append(_parse_operation(operation))
            if isinstance(operation, shapes.WriteOperation | shapes.AppendOperation) and operation.upload is not None:
                uploads[number] = _check_upload_name(operation.upload)
            if isinstance(operation, shapes.ComposeOperation):
                composed[number] = _parse_compose_parts(operation)
    except errors.RaftfsError as error:
        raise type(error)(f"{where}: {error.detail}") from None
    marker = None if body.marker is None else parse_standby_marker_change(body.marker)
    authors = [
        None if one is None else commands.Author(one.type, one.name, one.provider or "", one.subject or "")
        for one in body.authors or ()
    ]
    version_ids = [_supplied_version_id(one) for one in body.operations]
    if not any(version_ids):
        version_ids = []
    command = command_from(
        commands.Transaction,
        body,
        conditions=conditions,
        operations=operations,
        marker=marker,
        authors=authors,
        version_ids=version_ids,
    )
    return command, uploads, composed


def _supplied_version_id(operation: shapes.Operation) -> str:
    """Return the ID for the version that an operation creates; "" for a new one."""
    if isinstance(operation, shapes.PublicOperation):  # its field selects an existing version
        return ""
    return getattr(operation, "version_id", None) or ""


def _parse_condition(body: shapes.Precondition) -> commands.Condition:
    is_directory = None if body.type is None else body.type == "directory"
    return commands.Condition(normalize(body.path), body.exists, body.revision, is_directory, body.unchanged_since)


def _check_upload_name(name: str) -> str:
    if UPLOAD_NAME.fullmatch(name) is None:
        raise errors.InvalidRequest(f"{name!r} is not a valid upload name")
    return name


def _parse_operation(body: shapes.Operation) -> commands.Operation:
    match body:
        case shapes.WriteOperation() | shapes.AppendOperation():
            return _write_or_append_command(body)
        case shapes.MkdirOperation():
            return command_from(commands.MakeDirectory, body, path=normalize(body.path))
        case shapes.RenameOperation() | shapes.CopyOperation():
            return _move_command(body)
        case shapes.RemoveOperation():
            return command_from(commands.Remove, body, path=normalize(body.path), kind=body.type or "any")
        case shapes.MetadataOperation():
            return set_metadata_command(body.path, body, body.if_match)
        case shapes.ComposeOperation():
            return _commit_file_command(body)
        case shapes.ObjectLockOperation():
            return object_lock_configuration_command(body.path, body)
        case shapes.PublicOperation():
            return _set_public_command(body)
        case shapes.BucketOperation():
            return configure_command(body.path, body, body.if_match)
        case shapes.RevertOperation():
            return commands.Undelete(normalize(body.path), body.revision, replace=True, parents=True)
        case shapes.ImportMarkerOperation():
            return command_from(commands.ImportDeleteMarker, body, path=normalize(body.path))
        case shapes.ImportRemovalOperation():
            return command_from(commands.ImportRemoval, body, path=normalize(body.path))
        case shapes.ImportDirectoryOperation():
            check_metadata(body.metadata)
            return command_from(commands.ImportDirectory, body, path=normalize(body.path))
        case shapes.AmendVersionOperation():
            return _amend_command(body)


def _amend_command(body: shapes.AmendVersionOperation) -> commands.AmendVersion:
    attributes = None
    if (given := body.attributes) is not None:
        check_metadata(given.metadata)
        attributes = commands.VersionAttributes(check_content_type(given.content_type), given.metadata, given.public)
    lock = to_object_lock(body.object_lock)
    return command_from(commands.AmendVersion, body, path=normalize(body.path), attributes=attributes, lock=lock)


def _parse_imported(body: shapes.WriteOperation | shapes.ComposeRequest) -> commands.Imported | None:
    given = body.imported if isinstance(body, shapes.WriteOperation | shapes.ComposeOperation) else None
    if given is None:
        return None
    ended_ms = given.modified_ms if given.ended_ms is None else given.ended_ms
    return commands.Imported(given.created_ms, given.modified_ms, given.position or 0, ended_ms, bool(given.removed))


def _move_command(body: MoveRequest) -> commands.Rename | commands.Copy:
    source = normalize(body.source)
    target = normalize(body.target)
    if isinstance(body, CopyRequest):
        return command_from(commands.Copy, body, source=source, target=target, lock=to_object_lock(body.object_lock))
    return command_from(commands.Rename, body, source=source, target=target)


def _copy_version_command(body: shapes.CopyVersionRequest) -> commands.CopyVersion:
    check_metadata(body.metadata)
    file = commands.CommitFile(
        into_directory(body.target, split(normalize(body.source))[1]),
        size=0,
        content_type=check_content_type(body.content_type),
        metadata=body.metadata,
        if_absent=body.if_absent,
        lock=to_object_lock(body.object_lock),
        as_key=True,
        condition=etag_condition(body.if_etag),
    )
    path = normalize(body.source)
    source = commands.CopySource(
        path,
        body.version_id or "",
        body.source_revision,
        to_object_condition(body.source_condition),
        # Clients name the null version in buckets without versioning too, where `get` is enough.
        must_be_current=body.version_id == NULL_ID and not has_role("get-versions", path),
    )
    return commands.CopyVersion(with_acl(file, body.acl), source, body.replace_metadata, body.replace_tags)


def _set_public_command(body: PublicRequest) -> commands.SetPublic:
    return command_from(commands.SetPublic, body, path=normalize(body.path))


def _write_or_append_command(
    body: shapes.WriteOperation | shapes.AppendOperation,
) -> commands.CommitFile | commands.Append:
    data = body.data if body.text is None else body.text.encode()
    size = len(data) if data is not None else body.size or 0
    if isinstance(body, shapes.WriteOperation):
        return _commit_file_command(body, size, data)
    reject_trailing_slash(body.path)
    return commands.Append(
        normalize(body.path),
        size,
        data,
        offset=body.offset,
        if_match=body.if_match,
        create=body.create,
        content_type=check_content_type(body.content_type),
        parents=body.parents,
    )


def _commit_file_command(
    body: shapes.WriteOperation | shapes.ComposeRequest, size: int = 0, data: bytes | None = None
) -> commands.CommitFile:
    reject_trailing_slash(body.path)
    check_metadata(body.metadata)
    return commands.CommitFile(
        normalize(body.path),
        size,
        data,
        content_type=check_content_type(body.content_type),
        metadata=body.metadata,
        if_match=body.if_match,
        if_absent=body.if_absent,
        parents=body.parents,
        lock=to_object_lock(body.object_lock),
        public=bool(body.public),
        imported=_parse_imported(body),
        as_key=bool(body.as_key),
        condition=etag_condition(body.if_etag),
    )


def _parse_compose_parts(body: shapes.ComposeRequest) -> list[ComposePart]:
    return [_parse_compose_part(part) for part in body.parts]


def _parse_compose_part(body: shapes.FilePart) -> ComposePart:
    if body.path is not None:
        version = msgspec.UNSET if body.version is None else body.version
        unambiguous = body.unambiguous or msgspec.UNSET
        return Slice(normalize(body.path), body.offset, body.length, body.revision, version, unambiguous)
    if body.upload is not None:
        return StagedUpload(_check_upload_name(body.upload))
    return body.data if body.text is None else body.text.encode()  # type: ignore[return-value]  # one is set
