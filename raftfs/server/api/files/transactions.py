"""Routes for writes that a JSON body describes: rename, copy, undelete, compose and transactions."""

from __future__ import annotations

from typing import Final

from raftfs import errors
from raftfs.http import Request, Response, header_names, json_response
from raftfs.limits import TRANSACTION_BODY_BYTES_MAX
from raftfs.models import MoveRequest, UndeleteRequest
from raftfs.models import transactions as shapes
from raftfs.paths import normalize
from raftfs.server import state
from raftfs.server.api.cluster.standby import marker_change
from raftfs.server.api.files.writing import MADE, REPLACED, THERE, entry_response, metadata_command, revision_headers
from raftfs.server.api.protocol.entry_fields import check_content_type, check_metadata
from raftfs.server.api.protocol.json_writes import change
from raftfs.server.api.protocol.operations import Answer, Routes
from raftfs.server.api.protocol.parameters import ACK, REPLAYED, REVISION
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.compose import Held, Part, Slice

_REFUSES: Final = (
    errors.NotFound, errors.AlreadyExists, errors.NotADirectory, errors.IsADirectory, errors.DirectoryNotEmpty,
    errors.Conflict, errors.PreconditionFailed, errors.QuotaExceeded,
)  # fmt: skip
_COMPOSING: Final = (*_REFUSES, errors.UploadNotFound)


class TransactionRoutes(Routes):
    @change(
        "POST /v1/rename",
        "Atomically rename or move a file, or a directory of any size.",
        query=(ACK,),
        body=MoveRequest,
        answers={200: THERE},
        refuses=_REFUSES,
    )
    async def rename(self, request: Request, write: WriteOptions, asked: MoveRequest) -> Response:
        return entry_response(await self.service.proposer.write(_move_command(state.Rename, asked), write), status=200)

    @change(
        "POST /v1/copy",
        "Copy a file or directory on the server, without duplicating its data.",
        query=(ACK,),
        body=MoveRequest,
        answers={200: THERE},
        refuses=_REFUSES,
    )
    async def copy(self, request: Request, write: WriteOptions, asked: MoveRequest) -> Response:
        return entry_response(await self.service.proposer.write(_move_command(state.Copy, asked), write), status=200)

    @change(
        "POST /v1/undelete",
        "Restore a deleted file or directory, or an older version.",
        query=(ACK,),
        body=UndeleteRequest,
        answers={201: MADE, 200: REPLACED},
        refuses=(*_REFUSES, errors.Pruned),
    )
    async def undelete(self, request: Request, write: WriteOptions, asked: UndeleteRequest) -> Response:
        target = None if asked.target is None else normalize(asked.target)
        command = state.Undelete(normalize(asked.source), asked.revision, target, asked.replace, asked.parents)
        return entry_response(await self.service.proposer.write(command, write))

    @change(
        "POST /v1/transactions",
        "Apply several operations atomically, subject to preconditions.",
        text="Each operation sees the results of the preceding ones. If a precondition or operation fails, nothing is "
        "applied and the first error is returned. Its `detail` starts with the zero-based index of the item that "
        "failed, such as `if[0]: ...` or `do[3]: ...`.",
        query=(ACK,),
        body=shapes.TransactionRequest,
        bytes_max=TRANSACTION_BODY_BYTES_MAX,
        refuses=_COMPOSING,
        answers={200: Answer("All operations were applied.", shapes.TransactionResult, (REVISION, REPLAYED))},
    )
    async def run(self, request: Request, write: WriteOptions, asked: shapes.TransactionRequest) -> Response:
        command, uploads, composed = _parse_transaction(asked)
        result = await self.service.transactions.run(command, uploads, write, composed)
        results = [
            {"type": "directory" if one.is_directory else "file", "size": one.size, "revision": one.revision}
            for one in result.done
        ]
        return json_response({"revision": result.revision, "results": results}, headers=revision_headers(result))

    @change(
        "POST /v1/compose",
        "Compose a file from ranges of other files, uploads and new data.",
        text="Data that the cluster already stores is not transferred or copied again, except for small fragments. "
        "Source files are read as of the moment when the new file is created, unless a part specifies a "
        "revision.",
        query=(ACK,),
        body=shapes.ComposeRequest,
        bytes_max=TRANSACTION_BODY_BYTES_MAX,
        refuses=_COMPOSING,
        answers={201: MADE, 200: REPLACED},
    )
    async def compose(self, request: Request, write: WriteOptions, asked: shapes.ComposeRequest) -> Response:
        return entry_response(await self.service.composer.compose(_file(asked), _parts(asked), write))


def _parse_transaction(
    asked: shapes.TransactionRequest,
) -> tuple[state.Transaction, dict[int, str], dict[int, list[Part]]]:
    """Return the command, and the upload names and compose parts of its operations, by operation index. Raises
    InvalidRequest and similar errors, prefixed with the index of the failing item."""
    conditions, operations, uploads, composed = [], [], {}, {}
    where = ""
    try:
        for number, condition in enumerate(asked.conditions):
            where = f"if[{number}]"
            conditions.append(_condition(condition))
        for number, operation in enumerate(asked.operations):
            where = f"do[{number}]"
            if isinstance(operation, shapes.RevertOperation) and asked.marker is None:
                raise errors.InvalidRequest(
                    "only replicators can revert files in a transaction; use POST /v1/undelete instead"
                )
            operations.append(_operation(operation))
            if isinstance(operation, shapes.WriteOperation | shapes.AppendOperation) and operation.upload is not None:
                uploads[number] = _upload(operation.upload)
            if isinstance(operation, shapes.ComposeOperation):
                composed[number] = _parts(operation)
    except errors.RaftfsError as error:
        raise type(error)(f"{where}: {error.detail}") from None
    marker = None if asked.marker is None else marker_change(asked.marker)
    return state.Transaction(conditions, operations, marker), uploads, composed


def _condition(asked: shapes.Precondition) -> state.Condition:
    is_directory = None if asked.type is None else asked.type == "directory"
    return state.Condition(normalize(asked.path), asked.exists, asked.revision, is_directory)


def _upload(name: str) -> str:
    if header_names.UPLOAD_NAME.fullmatch(name) is None:
        raise errors.InvalidRequest(f"{name!r} is not a valid upload name")
    return name


def _operation(asked: shapes.Operation) -> state.Operation:
    match asked:
        case shapes.WriteOperation() | shapes.AppendOperation():
            return _with_bytes(asked)
        case shapes.MkdirOperation():
            return state.MakeDirectory(normalize(asked.path), parents=asked.parents, exist_ok=asked.exist_ok)
        case shapes.RenameOperation() | shapes.CopyOperation():
            return _move_command(state.Rename if isinstance(asked, shapes.RenameOperation) else state.Copy, asked)
        case shapes.RemoveOperation():
            return state.Remove(normalize(asked.path), asked.type or "any", asked.recursive, asked.if_match)
        case shapes.MetadataOperation():
            return metadata_command(asked.path, asked, asked.if_match)
        case shapes.ComposeOperation():
            return _file(asked)
        case shapes.RevertOperation():
            return state.Undelete(normalize(asked.path), asked.revision, replace=True, parents=True)


def _move_command(kind: type[state.Rename | state.Copy], asked: MoveRequest) -> state.Rename | state.Copy:
    return kind(normalize(asked.source), normalize(asked.target), asked.replace, asked.parents, asked.if_match)


def _with_bytes(asked: shapes.WriteOperation | shapes.AppendOperation) -> state.CommitFile | state.Append:
    data = asked.data if asked.text is None else asked.text.encode()
    size = len(data) if data is not None else asked.size or 0
    if isinstance(asked, shapes.WriteOperation):
        return _file(asked, size, data)
    return state.Append(
        normalize(asked.path), size, data, offset=asked.offset, if_match=asked.if_match, create=asked.create,
        content_type=check_content_type(asked.content_type), parents=asked.parents,
    )  # fmt: skip


def _file(
    asked: shapes.WriteOperation | shapes.ComposeRequest, size: int = 0, data: bytes | None = None
) -> state.CommitFile:
    check_metadata(asked.metadata)
    return state.CommitFile(
        normalize(asked.path), size, data, content_type=check_content_type(asked.content_type), metadata=asked.metadata,
        if_match=asked.if_match, if_absent=asked.if_absent, parents=asked.parents,
    )  # fmt: skip


def _parts(asked: shapes.ComposeRequest) -> list[Part]:
    return [_part(part) for part in asked.parts]


def _part(asked: shapes.FilePart) -> Part:
    if asked.path is not None:
        return Slice(normalize(asked.path), asked.offset, asked.length, asked.revision)
    if asked.upload is not None:
        return Held(_upload(asked.upload))
    return asked.data if asked.text is None else asked.text.encode()  # type: ignore[return-value]  # one is set
