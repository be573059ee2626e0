"""PUT, PATCH and DELETE of files and directories.

A handler that receives file data validates what it can without the body, then returns a ``PreparedWrite``.
"""

from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from typing import Final

from msgspec.structs import replace

from raftfs import errors, limits, models
from raftfs.common.http import Request, Response, header_names, json_response, problem_response
from raftfs.common.http.proxies import Headers
from raftfs.common.http.request import is_digits
from raftfs.common.paths import normalize, reject_trailing_slash
from raftfs.common.protocol.attribute_checks import check_content_type, check_metadata
from raftfs.common.protocol.headers import VERSION_ID
from raftfs.errors import InvalidRequest
from raftfs.server.api.protocol.body_headers import reject_append_headers, require_whole_plain_body
from raftfs.server.api.protocol.bucket_headers import bucket_headers
from raftfs.server.api.protocol.conditions import (
    etag_condition,
    parse_if_none_match_star,
    parse_write_if_match,
    reject_date_conditions,
)
from raftfs.server.api.protocol.entry_fields import (
    entry_json,
    is_append_request,
    is_in_place_request,
    parse_metadata,
    parse_repr_digest,
)
from raftfs.server.api.protocol.json_writes import PreparedWrite, check_json_headers, json_write_endpoint, read_json
from raftfs.server.api.protocol.object_lock import OBJECT_LOCK_QUERY, parse_object_lock_query
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_upload_options, parse_write_options
from raftfs.server.api.protocol.parameters import (
    ACK,
    AS_KEY,
    DIGEST,
    IDEMPOTENCY_KEY,
    IF_ABSENT,
    IF_MATCH,
    IF_MATCH_ON_UPLOAD,
    IN_PLACE_WRITE,
    PARENTS,
    RECURSIVE,
    REPLAYED,
    REVISION,
    UPLOAD_NAME_SCHEMA,
    VERSION_ID_HEADER,
    WRITE_HEADERS,
    WRITE_QUERY,
    int_schema,
)
from raftfs.server.service import Service, WriteOptions, required_actions
from raftfs.server.service.authorization import has_role
from raftfs.server.service.bucket_cache import BucketCache
from raftfs.server.service.files.key_deletion import outcomes_of
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.proposals import raise_if_rejected
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    DeleteKeys,
    KeyDeletion,
    MakeDirectory,
    Result,
    SetMetadata,
)

ENTRY_CREATED: Final = ResponseSpec("The entry was created.", models.Entry, WRITE_HEADERS)
ENTRY_REPLACED: Final = ResponseSpec("An existing entry was replaced.", models.Entry, WRITE_HEADERS)
ENTRY_UPDATED: Final = ResponseSpec("The updated entry.", models.Entry, WRITE_HEADERS)
_ENTRY_DELETED: Final = ResponseSpec("The entry was deleted.", headers=(REVISION, REPLAYED, VERSION_ID_HEADER))
_CONDITION_HEADERS: Final = (IDEMPOTENCY_KEY, IF_MATCH)
_UPLOAD_PARAMETERS: Final = (
    Parameter(
        "upload", "A name for this upload, under which it can be resumed if it is interrupted.", UPLOAD_NAME_SCHEMA
    ),
    Parameter(
        "offset",
        "With `upload`, the byte offset in the upload at which the body starts.",
        int_schema(0, limits.FILE_BYTES_MAX),
    ),
)
_UPLOAD_SIZE: Final = Parameter(
    "size",
    "With `upload`, the total size of the file, or empty if it is not known yet. A body that ends before this "
    "size is stored as a partial upload.",
    {"type": "string", "pattern": "^[0-9]*$"},
)
_ACL: Final = Parameter(
    "acl",
    "`public-read` lets anyone read the new version without a token. `private` fails with 412 if a public share with "
    "listing would expose it.",
    {"type": "string", "enum": ["public-read", "private"]},
)
_IF_ETAG: Final = Parameter("if_etag", "S3's `If-Match`: the file must exist, and have one of these S3 ETags.")
_DELETE_AS_KEY: Final = Parameter(
    "as_key", "Delete the file as `POST /v1/delete-keys` does. This excludes `If-Match`.", AS_KEY.schema
)
_PART_STORED: Final = ResponseSpec(
    "The partial upload is stored durably.",
    headers=(Parameter("Upload-Offset", "The number of bytes of the upload that are stored durably.", int_schema()),),
)
_WRITE_ERRORS: Final = (errors.NotFound, errors.NotADirectory, errors.PreconditionFailed, errors.QuotaExceeded)


class WriteRoutes(RouteGroup):
    @operation(
        "PUT /v1/files/{path}",
        "Create or replace a file with the request body as its content.",
        text="`Content-Type` is stored with the file, and `Raftfs-Meta-NAME` headers become its metadata. The new "
        "version becomes visible atomically, once all of it is durable.",
        query=(*WRITE_QUERY, PARENTS, AS_KEY, _IF_ETAG, _ACL, *_UPLOAD_PARAMETERS, _UPLOAD_SIZE, *OBJECT_LOCK_QUERY),
        headers=(IDEMPOTENCY_KEY, IF_MATCH_ON_UPLOAD, IF_ABSENT, IN_PLACE_WRITE, DIGEST),
        body="*/*",
        responses={201: ENTRY_CREATED, 200: ENTRY_REPLACED, 204: _PART_STORED},
        raises=(
            *_WRITE_ERRORS,
            errors.BucketNotFound,
            errors.IsADirectory,
            errors.DigestMismatch,
            errors.Conflict,
            errors.ObjectLockNotEnabled,
        ),
    )
    def put_file(self, request: Request) -> PreparedWrite:
        reject_trailing_slash(request.path)
        upload, offset = parse_upload_options(request.query)
        more, size = _parse_upload_size(request, upload, offset)
        template = put_file_command(request.headers, request.query.get("parents"))
        template = with_acl(template, request.query.get("acl"))
        template = replace(template, condition=etag_condition(request.query.get("if_etag")))
        sha256, lock = parse_repr_digest(request.headers), parse_object_lock_query(request.query)
        require_whole_plain_body(request.headers)
        reject_append_headers(request.headers)

        async def run() -> Response:
            command = replace(template, path=normalize(request.path), lock=lock, as_key=request.query.get("as_key"))
            size_max = limits.FILE_BYTES_MAX if size is None else size
            body = UploadBody(request.body.bytes_or_stream(), request.body.size, start=offset, size_max=size_max)
            put = self.service.uploads.put(
                command, body, parse_write_options(request), sha256=sha256, name=upload, more=more, size=size
            )
            return await put_response(self.service.bucket_cache, command, put)

        return run

    @json_write_endpoint(
        "PUT /v1/dirs/{path}",
        "Create a directory.",
        query=(ACK, PARENTS),
        headers=(IDEMPOTENCY_KEY, IF_ABSENT),
        responses={201: ENTRY_CREATED, 200: ResponseSpec("The directory already exists.", models.Entry, WRITE_HEADERS)},
        raises=(*_WRITE_ERRORS, errors.AlreadyExists),
    )
    async def put_directory(self, request: Request, write: WriteOptions) -> Response:
        if_absent = parse_if_none_match_star(request.headers)
        reject_date_conditions(request.headers)
        if "If-Match" in request.headers:
            raise InvalidRequest("If-Match is not supported when creating a directory")
        command = MakeDirectory(normalize(request.path), request.query.get("parents"), exist_ok=not if_absent)
        try:
            result = await self.service.proposer.write(command, write, is_deferrable=True)
            return entry_response(_without_unreadable_metadata(result))
        except errors.AlreadyExists as error:
            if not if_absent:
                raise
            return problem_response(error, write=True, status=412)

    @json_write_endpoint(
        "DELETE /v1/files/{path}",
        "Delete a file.",
        query=(ACK, _DELETE_AS_KEY),
        headers=_CONDITION_HEADERS,
        responses={204: _ENTRY_DELETED},
        raises=(*_WRITE_ERRORS, errors.IsADirectory, errors.BucketNotFound),
    )
    async def delete_file(self, request: Request, write: WriteOptions) -> Response:
        if request.query.get("as_key"):
            must_exist, _ = _parse_if_match_only(request)
            path = normalize(request.path)
            applied = await self.service.proposer.write(delete_key_command(path, must_exist), write)
            return Response(status=204, headers=key_deleted_headers(self.service, path, applied))
        result = await self._remove_file_or_directory(request, "file", write)
        headers = file_deleted_headers(self.service, normalize(request.path), result)
        return Response(status=204, headers=headers)

    @json_write_endpoint(
        "DELETE /v1/dirs/{path}",
        "Delete a directory.",
        query=(ACK, RECURSIVE),
        headers=_CONDITION_HEADERS,
        responses={204: _ENTRY_DELETED},
        raises=(*_WRITE_ERRORS, errors.DirectoryNotEmpty, errors.ObjectLocked),
    )
    async def delete_directory(self, request: Request, write: WriteOptions) -> Response:
        return Response(
            status=204, headers=revision_headers(await self._remove_file_or_directory(request, "directory", write))
        )

    async def _remove_file_or_directory(self, request: Request, kind: str, write: WriteOptions) -> Result:
        must_exist, if_match = _parse_if_match_only(request)
        with not_found_as_412(must_exist):
            return await self.service.files.remove(
                request.path, kind=kind, recursive=bool(request.query.get("recursive")), if_match=if_match, write=write
            )

    @operation(
        "PATCH /v1/files/{path}",
        "Update a file's metadata with a JSON merge patch, or append to the file.",
        text="With `Raftfs-Append: true`, the body is appended to the file atomically. The file is created if it does "
        "not exist. `parents`, `upload`, `offset`, `Raftfs-Offset` and a body other than JSON require that header.",
        query=(*WRITE_QUERY, PARENTS, *_UPLOAD_PARAMETERS),
        headers=(
            *_CONDITION_HEADERS,
            DIGEST,
            Parameter(
                header_names.APPEND,
                "If `true`, append the body to the file instead of updating its metadata.",
                {"type": "string", "enum": ["true", "false"]},
            ),
            Parameter(
                header_names.OFFSET,
                "Append only if the file currently has this size.",
                int_schema(0, limits.FILE_BYTES_MAX),
            ),
        ),
        body=(models.MetadataPatch, "*/*"),
        responses={200: ENTRY_UPDATED, 201: ENTRY_CREATED},
        raises=(*_WRITE_ERRORS, errors.IsADirectory, errors.DigestMismatch, errors.Conflict),
    )
    def patch_file(self, request: Request) -> PreparedWrite:
        if is_append_request(request.headers):
            return self._prepare_append(request)
        if header_names.OFFSET in request.headers or request.query.get("parents"):
            raise InvalidRequest(
                f"{header_names.OFFSET} and the query parameter 'parents' require {header_names.APPEND}: true"
            )
        if "upload" in request.query or "offset" in request.query:
            raise InvalidRequest(f"the query parameters 'upload' and 'offset' require {header_names.APPEND}: true")
        must_exist, if_match = _parse_if_match_only(request)
        check_json_headers(request)

        async def run() -> Response:
            command = set_metadata_command(request.path, await read_json(request, models.MetadataPatch), if_match)
            with not_found_as_412(must_exist):
                result = await self.service.proposer.write(command, parse_write_options(request))
            return entry_response(_without_unreadable_metadata(result))

        return run

    def _prepare_append(self, request: Request) -> PreparedWrite:
        reject_trailing_slash(request.path)
        parents = request.query.get("parents")
        upload, start = parse_upload_options(request.query)
        must_exist, if_match = _parse_if_match_only(request)
        offset = request.parse_integer_header(header_names.OFFSET, limits.FILE_BYTES_MAX)
        content_type, sha256 = (
            check_content_type(request.headers.get("Content-Type")),
            parse_repr_digest(request.headers),
        )
        if parse_metadata(request.headers):
            raise InvalidRequest("a PATCH that appends cannot also change metadata; send a separate PATCH")
        require_whole_plain_body(request.headers)

        async def run() -> Response:
            command = Append(
                normalize(request.path),
                0,
                offset=offset,
                if_match=if_match,
                create=not must_exist,
                parents=parents,
                content_type=content_type,
            )
            body = UploadBody(
                request.body.bytes_or_stream(), request.body.size, start=start, size_max=limits.APPEND_BYTES_MAX
            )
            with not_found_as_412(must_exist):
                write = parse_write_options(request)
                result = await self.service.uploads.put(command, body, write, sha256=sha256, name=upload)
            return entry_response(_without_unreadable_metadata(result))

        return run


def put_file_command(headers: Headers, parents: bool) -> CommitFile:
    """Build a PUT's command, without path and data. Raises InvalidRequest, PreconditionFailed, TooLarge."""
    must_exist, if_match = parse_write_if_match(headers)
    if must_exist and if_match is None:
        raise InvalidRequest("If-Match: * is not supported on PUT; use If-Match with the ETag")
    return CommitFile(
        "",
        0,
        content_type=check_content_type(headers.get("Content-Type")),
        metadata=parse_metadata(headers),
        if_match=if_match,
        if_absent=parse_if_none_match_star(headers),
        parents=parents,
        in_place=is_in_place_request(headers),
    )


def with_acl(command: CommitFile, acl: str | None) -> CommitFile:
    return replace(command, public=acl == "public-read", private=acl == "private")


async def put_response(buckets: BucketCache, command: CommitFile, put: Awaitable[Result]) -> Response:
    """Await a PUT's result and return the response. Raises if it was rejected; a failed If-None-Match returns 412."""
    try:
        result = raise_if_rejected(await put)
    except errors.AlreadyExists as error:
        if not command.if_absent:
            raise
        return problem_response(error, write=True, status=412)
    if result.upload is not None:
        return Response(status=204, headers={"Upload-Offset": str(result.upload.offset)})
    response = entry_response(buckets.with_version_id(result))
    response.headers.update(bucket_headers(buckets, command.path))
    return response


def set_metadata_command(path: str, patch: models.MetadataPatch, if_match: int | None) -> SetMetadata:
    """Validate a metadata patch and return its command. Raises InvalidPath, InvalidRequest, TooLarge."""
    check_metadata(patch.metadata)
    if patch.content_type is not None:
        check_content_type(patch.content_type)
    return SetMetadata(normalize(path), patch.metadata, patch.content_type, if_match)


def entry_response(result: Result, *, status: int | None = None) -> Response:
    """Return the response to a write of one file or directory. ``status`` defaults to 201 if it is new, else 200."""
    assert result.stat is not None, "the state machine answers these commands with a stat"
    headers = {"ETag": header_names.etag(result.stat.revision), **revision_headers(result)}
    if result.stat.version_id:
        headers[VERSION_ID] = result.stat.version_id
    status = status or (201 if result.code is Code.CREATED else 200)
    return json_response(entry_json(result.stat), status=status, headers=headers)


def _without_unreadable_metadata(result: Result) -> Result:
    """Omit the metadata of an entry that existed before the write, if the caller may only write."""
    if result.stat is None or has_role(required_actions.STAT, result.stat.path):
        return result
    return replace(result, stat=replace(result.stat, metadata={}))


def delete_key_command(path: str, has_if_match: bool) -> DeleteKeys:
    if has_if_match:
        raise InvalidRequest("If-Match is not supported with as_key; send a condition to /v1/delete-keys")
    return DeleteKeys([KeyDeletion(path)])


def key_deleted_headers(service: Service, path: str, result: Result) -> dict[str, str]:
    """Return the response headers for a ``delete_key_command``, or raise the error of its key."""
    (outcome,) = outcomes_of(result)
    if outcome.error is not None:
        raise outcome.error
    return revision_headers(result) | bucket_headers(service.bucket_cache, path, outcome.version_id)


def file_deleted_headers(service: Service, path: str, result: Result) -> dict[str, str]:
    return revision_headers(result) | bucket_headers(service.bucket_cache, path, result.marker_id)


def revision_headers(result: Result) -> dict[str, str]:
    return {header_names.REVISION: str(result.revision)} | ({header_names.REPLAYED: "true"} if result.replayed else {})


@contextmanager
def not_found_as_412(must_exist: bool) -> Iterator[None]:
    """Turn NotFound into PreconditionFailed if If-Match requires the entry to exist."""
    try:
        yield
    except errors.NotFound as error:
        if must_exist:
            detail = f"{error.detail}, so the If-Match precondition failed"
            raise errors.PreconditionFailed(detail, outcome="not_applied") from None
        raise


def _parse_if_match_only(request: Request) -> tuple[bool, int | None]:
    """Like ``parse_write_if_match``, but reject If-None-Match, because the write needs an existing entry."""
    if "If-None-Match" in request.headers:
        raise InvalidRequest(f"If-None-Match is not supported on {request.method}")
    return parse_write_if_match(request.headers)


def _parse_upload_size(request: Request, upload: str | None, offset: int) -> tuple[bool, int | None]:
    """Return whether more parts of the upload follow, and the file's total size if known. Raises InvalidRequest."""
    if (text := request.query.get("size")) is None:
        return False, None
    if upload is None:
        raise InvalidRequest("query parameter 'size' requires upload=NAME")
    if text and not is_digits(text):
        raise InvalidRequest(f"query parameter size={text!r} is not a number of bytes")
    size = int(text) if text else None
    return size is None or request.body.size is None or offset + request.body.size < size, size
