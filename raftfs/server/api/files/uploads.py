"""Resumable uploads with tus 1.0 (https://tus.io/protocols/resumable-upload): the core protocol and the creation,
checksum, expiration and termination extensions. ``raftfs.server.service.files.uploading.uploads`` executes them.

The destination is the ``path`` query parameter, or else ``path`` or ``filename`` in Upload-Metadata. In that header,
``filetype`` is the content type, and all other pairs become the file's metadata.
"""

import re
from io import BytesIO
from typing import Final
from urllib.parse import quote

import msgspec

from raftfs import errors, limits, models
from raftfs.common.http import Request, Response, header_names, problem_response
from raftfs.common.http.request import is_digits
from raftfs.common.http.response import http_date
from raftfs.common.net.tokens import make_upload_name, part_name
from raftfs.common.paths import has_trailing_slash, into_directory, normalize, reject_trailing_slash
from raftfs.common.protocol.attribute_checks import check_content_type, check_metadata
from raftfs.common.protocol.headers import EXACT_COPY
from raftfs.common.protocol.upload_names import UPLOAD_NAME
from raftfs.errors import InvalidRequest, TooLarge
from raftfs.server.api.protocol.body_headers import reject_content_range, reject_encoded_body
from raftfs.server.api.protocol.conditions import parse_if_none_match_star, parse_write_if_match
from raftfs.server.api.protocol.entry_fields import decode_base64_header, parse_metadata
from raftfs.server.api.protocol.json_writes import PreparedWrite, json_write_endpoint
from raftfs.server.api.protocol.object_lock import OBJECT_LOCK_QUERY, parse_object_lock_query
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_lease_claim, parse_upload_options, parse_write_options
from raftfs.server.api.protocol.parameters import (
    ACK,
    FLAG_SCHEMA,
    IDEMPOTENCY_KEY,
    IF_ABSENT,
    IF_MATCH_ON_UPLOAD,
    PARENTS,
    PATH_SCHEMA,
    UPLOAD_NAME_SCHEMA,
    WRITE_QUERY,
    int_schema,
)
from raftfs.server.service import UploadProgress, WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.upload_patching import UploadRange
from raftfs.server.state.commands import UploadPlan

UPLOAD_CHECKED_BYTES_MAX: Final = 1024**3  # a body with a checksum is stored whole or not at all

_DIGEST_BYTES: Final = {"sha1": 20, "sha256": 32}  # by checksum algorithm; tus requires sha1
_PATCH_MEDIA_TYPE: Final = "application/offset+octet-stream"
_PLAIN_MEDIA_TYPE: Final = "application/octet-stream"  # generated clients cannot send the type of tus
_BAD_CHECKSUM_STATUS: Final = 460
_RESERVED_METADATA_KEYS: Final = ("path", "filename", "filetype")
_METADATA_PAIR: Final = re.compile(r"([\x21-\x2b\x2d-\x7e]+)(?: ([A-Za-z0-9+/]*={0,2}))?")

_SIZE_SCHEMA: Final = int_schema(0, limits.FILE_BYTES_MAX)
_TUS_VERSION: Final = Parameter(
    "Tus-Resumable", "The tus protocol version.", {"type": "string", "enum": [header_names.TUS_VERSION]}
)
_UPLOAD_LENGTH: Final = Parameter("Upload-Length", "The size of the file in bytes.", _SIZE_SCHEMA, required=True)
_OFFSET: Final = Parameter(
    "Upload-Offset", "The number of bytes of the upload that are stored durably.", _SIZE_SCHEMA, required=True
)
_EXPIRES: Final = Parameter("Upload-Expires", "When the upload expires unless more data is added.")
_LOCATION: Final = Parameter(
    "Location", "The URL of the upload. It is relative if the request had a `Tus-Resumable` header.", required=True
)
_CONTENT_LOCATION: Final = Parameter("Content-Location", "The URL of the file that the completed upload created.")
_UPLOAD_METADATA: Final = Parameter(
    "Upload-Metadata",
    "Comma-separated pairs, each a key and a base64-encoded value.",
    {"type": "string", "pattern": f"^(?: *(?:{_METADATA_PAIR.pattern} *)?(?:,|$))*$"},
)
_CHECKSUM: Final = Parameter(
    "Upload-Checksum",
    "The algorithm (`sha1` or `sha256`), followed by the base64-encoded digest of the body.",
    {"type": "string", "pattern": "^(sha1 [A-Za-z0-9+/]{27}|sha256 [A-Za-z0-9+/]{43})=$"},
)
_STATE_HEADERS: Final = (_EXPIRES, _CONTENT_LOCATION)
_NAME_PARAMETER: Final = Parameter(
    "upload",
    "A name for the upload, generated from at least 16 random bytes. By default, the server generates one.",
    UPLOAD_NAME_SCHEMA,
)
_STAGING_PARAMETERS: Final = (
    Parameter("path", "The path that the data will be written to.", PATH_SCHEMA | {"minLength": 1}, required=True),
    Parameter(
        "upload", "A name for the upload, generated from at least 16 random bytes.", UPLOAD_NAME_SCHEMA, required=True
    ),
    Parameter("offset", "Resume the upload at this byte offset.", _SIZE_SCHEMA),
    Parameter(
        "sizes",
        f"Up to {limits.UPLOADS_TOGETHER_MAX} comma-separated sizes. The body is split into consecutive parts of these "
        "sizes, which become the uploads `NAME-0`, `NAME-1` and so on.",
        {"type": "string", "pattern": "^0*[1-9][0-9]*(,0*[1-9][0-9]*)*$"},
    ),
    Parameter(
        "source",
        "Copy the data from the file at this path, instead of receiving it in the body. The upload keeps the data even "
        "if the file is deleted. The other `source_` parameters are like the fields of a part in `POST /v1/compose`.",
        PATH_SCHEMA | {"minLength": 1},
    ),
    Parameter("source_revision", "The revision of the store at which to read `source`.", int_schema()),
    Parameter("source_version", "The revision that `source` must have.", int_schema()),
    Parameter("source_offset", "The first byte of `source` to copy.", _SIZE_SCHEMA),
    Parameter("source_length", "The number of bytes to copy. By default, the rest of `source`.", _SIZE_SCHEMA),
    Parameter(
        "source_upload",
        "Append `source_length` bytes of this other upload, from `offset` on. The body holds up to 1 MiB of patches "
        "for the last 4 MiB of these bytes, in ascending order: each is an offset in the upload (8 bytes, big-endian), "
        "a length (4 bytes) and the new bytes.",
        UPLOAD_NAME_SCHEMA,
    ),
)
_COMMIT_ERRORS: Final = (
    errors.NotFound,
    errors.AlreadyExists,
    errors.IsADirectory,
    errors.NotADirectory,
    errors.PreconditionFailed,
    errors.QuotaExceeded,
    errors.Conflict,
    errors.ObjectLockNotEnabled,
)
"""Errors that can occur when the last byte arrives and the file is created."""


class UploadRoutes(RouteGroup):
    @operation(
        "OPTIONS /v1/uploads",
        "List the supported tus 1.0 extensions.",
        responses={
            204: ResponseSpec(
                "The `Tus-Extension`, `Tus-Checksum-Algorithm` and `Tus-Max-Size` headers describe what is supported."
            )
        },
    )
    @operation(
        "OPTIONS /v1/uploads/{upload}",
        "List the supported tus 1.0 extensions.",
        responses={204: ResponseSpec("The same headers as for `OPTIONS /v1/uploads`.")},
        raises=(errors.NoSuchRoute,),
    )
    async def options(self, request: Request) -> Response:
        headers = {
            "Tus-Extension": "creation,checksum,expiration,termination",
            "Tus-Checksum-Algorithm": ",".join(_DIGEST_BYTES),
            "Tus-Max-Size": str(limits.FILE_BYTES_MAX),
        }
        return Response(status=204, headers=headers)

    @json_write_endpoint(
        "POST /v1/uploads",
        "Start a resumable upload (tus 1.0).",
        text="The destination is `path` in the query or in `Upload-Metadata`. If neither is set, `filename` in "
        "`Upload-Metadata` is used. If `path` ends with a slash, the file goes into that directory, under `filename`.",
        query=(
            ACK,
            PARENTS,
            Parameter("path", "The path of the file.", PATH_SCHEMA),
            _NAME_PARAMETER,
            *OBJECT_LOCK_QUERY,
        ),
        headers=(_TUS_VERSION, _UPLOAD_LENGTH, _UPLOAD_METADATA, IDEMPOTENCY_KEY, IF_MATCH_ON_UPLOAD, IF_ABSENT),
        responses={201: ResponseSpec("The upload was created.", headers=(_LOCATION, _OFFSET, *_STATE_HEADERS))},
        raises=(*_COMMIT_ERRORS, TooLarge),
    )
    async def create(self, request: Request, write: WriteOptions) -> Response:
        name = parse_upload_options(request.query)[0]
        if "Upload-Concat" in request.headers:
            raise InvalidRequest(
                "Upload-Concat is not supported: send the file in one upload, not in parallel ones (parallelUploads: 1)"
            )
        if "Upload-Defer-Length" in request.headers:
            raise InvalidRequest("Upload-Defer-Length is not supported: specify the file's size in Upload-Length")
        size = _parse_byte_count(request, "Upload-Length")
        if size > limits.FILE_BYTES_MAX:
            raise TooLarge(f"the file is {size} bytes long; the limit is {limits.FILE_BYTES_MAX} bytes")
        raw_metadata = request.headers.get("Upload-Metadata", "")
        pairs = _parse_upload_metadata(raw_metadata)
        filename, path = pairs.pop("filename", None), pairs.pop("path", None)
        path = _upload_destination(request.query.get("path") or path, filename)
        content_type = check_content_type(pairs.pop("filetype", None) or None)
        metadata = pairs | parse_metadata(request.headers)
        check_metadata(metadata)
        must_exist, if_match = parse_write_if_match(request.headers)
        if must_exist and if_match is None:
            raise InvalidRequest("If-Match: * is not supported here; use If-Match with the ETag")
        plan = UploadPlan(
            size,
            content_type,
            metadata,
            if_match=if_match,
            if_absent=parse_if_none_match_star(request.headers),
            parents=request.query.get("parents"),
            ack_all=write.ack == "all",
            note=raw_metadata,
            lease=parse_lease_claim(request),
            lock=parse_object_lock_query(request.query),
        )

        upload = await self.service.uploads.create(path, plan, name or make_upload_name(), write)
        # tus clients resolve the URL, and a relative one works under any URL prefix of a reverse proxy. Other clients
        # append the URL to the store's address.
        prefix = ".." if "Tus-Resumable" in request.headers else ""
        return Response(
            status=201, headers={"Location": f"{prefix}/v1/uploads/{upload.name}", **_upload_progress_headers(upload)}
        )

    @operation(
        "PUT /v1/uploads",
        "Upload data that a later transaction turns into files.",
        text="The data is not visible until the transaction commits. If the request is interrupted, the bytes "
        "received so far are kept.",
        query=(*WRITE_QUERY, *_STAGING_PARAMETERS),
        body="*/*",
        responses={
            204: ResponseSpec(
                "The data is stored durably; the response reports the number of bytes.",
                headers=(_OFFSET, *_STATE_HEADERS),
            )
        },
        raises=(
            errors.Conflict,
            errors.NotFound,
            errors.IsADirectory,
            errors.Pruned,
            errors.UploadNotFound,
            errors.QuotaExceeded,
        ),
    )
    def stage_data(self, request: Request) -> PreparedWrite:
        name, offset = parse_upload_options(request.query)
        path, text = request.query.get("path"), request.query.get("sizes")
        if name is None or not path:
            raise InvalidRequest(
                "PUT /v1/uploads requires the query parameters upload=NAME and path (the destination of the data)"
            )
        sizes = None if text is None else _parse_batch_sizes(name, offset, text)
        patched = _parse_patched_range(request, name, offset)
        source = _parse_source(request) if patched is None else None
        reject_encoded_body(request.headers)
        reject_content_range(request.headers)

        async def run() -> Response:
            uploads, write = self.service.uploads, parse_write_options(request)
            if EXACT_COPY in request.headers:
                write = msgspec.structs.replace(write, is_exact_copy=True)
            if patched is not None:
                patches = await request.body.read_all(limits.BUFFERED_BODY_BYTES_MAX)
                progress = await self.service.upload_patcher.append(name, normalize(path), patched, patches, write)
                return Response(status=204, headers=_upload_progress_headers(progress))
            if source is not None:
                progress = await self.service.composer.stage_copy(name, normalize(path), source, write)
                return Response(status=204, headers=_upload_progress_headers(progress))
            if sizes is None:
                body = UploadBody(aiter(request.body), request.body.size, start=offset)
                return Response(
                    status=204, headers=_upload_progress_headers(await uploads.stage(name, path, body, write))
                )
            data = await request.body.read_all(limits.UPLOADS_TOGETHER_BYTES_MAX)
            if len(data) != sum(sizes):
                raise InvalidRequest(
                    f"the request body is {len(data)} bytes long, but the sizes add up to {sum(sizes)}"
                )
            rest = BytesIO(data)
            await uploads.stage_many(name, path, [rest.read(size) for size in sizes], write)
            return Response(status=204, headers={"Upload-Offset": str(len(data))})

        return run

    @json_write_endpoint(
        "HEAD /v1/uploads/{upload}",
        "Get the offset at which an upload can be resumed.",
        query=(
            ACK,
            Parameter("peek", "Respond immediately, even while another request is writing to the upload.", FLAG_SCHEMA),
        ),
        headers=(_TUS_VERSION,),
        responses={
            200: ResponseSpec(
                "`Upload-Offset` contains the number of bytes stored durably.", headers=(_OFFSET, *_STATE_HEADERS)
            )
        },
        raises=(errors.UploadNotFound, *_COMMIT_ERRORS),
    )
    async def head(self, request: Request, write: WriteOptions) -> Response:
        uploads, name = self.service.uploads, request.path
        progress = (
            uploads.peek_progress(name)
            if request.query.get("peek")
            else await uploads.interrupt_and_get_progress(name, write)
        )
        headers = {"Cache-Control": "no-store", **_upload_progress_headers(progress)}
        headers |= {"Upload-Defer-Length": "1"} if progress.size is None else {"Upload-Length": str(progress.size)}
        if progress.note:
            headers["Upload-Metadata"] = progress.note
        return Response(headers=headers)

    @operation(
        "PATCH /v1/uploads/{upload}",
        "Append data to an upload. The file is created when the last byte arrives.",
        text=f"A tus client, which sends `Tus-Resumable`, must use the content type `{_PATCH_MEDIA_TYPE}`.",
        query=WRITE_QUERY,
        headers=(_OFFSET, _CHECKSUM),
        body=_PLAIN_MEDIA_TYPE,
        responses={
            204: ResponseSpec("The data is stored durably.", headers=(_OFFSET, *_STATE_HEADERS)),
            415: ResponseSpec("The request has an unsupported `Content-Type`.", models.Problem),
            _BAD_CHECKSUM_STATUS: ResponseSpec(
                "The body does not match its checksum and was discarded.", models.Problem
            ),
        },
        raises=(errors.UploadNotFound, *_COMMIT_ERRORS),
    )
    def patch(self, request: Request) -> PreparedWrite:
        content_type = request.headers.get("Content-Type", "")
        is_plain = content_type == _PLAIN_MEDIA_TYPE and "Tus-Resumable" not in request.headers
        offset = _parse_byte_count(request, "Upload-Offset")
        algorithm, digest = _parse_checksum(request)
        reject_encoded_body(request.headers)

        async def run() -> Response:
            if content_type != _PATCH_MEDIA_TYPE and not is_plain:
                error = InvalidRequest(f"Content-Type must be {_PATCH_MEDIA_TYPE}, not {content_type!r}")
                return problem_response(error, write=True, status=415)
            body = UploadBody(aiter(request.body), request.body.size, start=offset)
            try:
                done = await self.service.uploads.append(
                    request.path, body, parse_write_options(request), algorithm=algorithm, digest=digest
                )
            except errors.DigestMismatch as error:
                return problem_response(error, write=True, status=_BAD_CHECKSUM_STATUS)
            return Response(status=204, headers=_upload_progress_headers(done))

        return run

    @json_write_endpoint(
        "DELETE /v1/uploads/{upload}",
        "Abort an upload.",
        text="If the upload has already completed, the file is kept.",
        query=(ACK,),
        headers=(_TUS_VERSION,),
        responses={204: ResponseSpec("The upload was aborted, or had already completed.")},
        raises=(errors.UploadNotFound, errors.PreconditionFailed),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await self.service.uploads.abort_by_name(request.path, write)
        return Response(status=204)


def _parse_patched_range(request: Request, name: str, offset: int) -> UploadRange | None:
    """Parse the parameters that select a range of another upload. Raises InvalidRequest."""
    query = request.query
    source = query.get("source_upload")
    if source is None:
        return None
    if source == name or UPLOAD_NAME.fullmatch(source) is None:
        raise InvalidRequest(f"query parameter source_upload={source!r} must be the name of another upload")
    others = ("sizes", "source", "source_revision", "source_version", "source_offset")
    if "offset" not in query or "source_length" not in query or any(other in query for other in others):
        raise InvalidRequest(
            "query parameter 'source_upload' requires 'offset' and 'source_length', and no other source"
        )
    return UploadRange(source, offset, offset + query.get("source_length"))


def _parse_source(request: Request) -> Slice | None:
    """Parse the parameters that select a range of a stored file as an upload's data. Raises InvalidRequest."""
    query = request.query
    if "source" not in query:
        if any(f"source_{field}" in query for field in ("revision", "version", "offset", "length")):
            raise InvalidRequest("query parameters that start with 'source_' require source=PATH")
        return None
    if request.body.size != 0 or "offset" in query or "sizes" in query:
        raise InvalidRequest("query parameter 'source' cannot be combined with a request body, 'offset' or 'sizes'")
    return Slice(
        normalize(query.get("source")),
        offset=query.get("source_offset") or 0,
        length=query.get("source_length"),
        revision=query.get("source_revision"),
        version=query.get("source_version") if "source_version" in query else msgspec.UNSET,
    )


def _parse_batch_sizes(name: str, offset: int, text: str) -> list[int]:
    """Parse the ``sizes`` parameter, which splits one body into several uploads. Raises InvalidRequest."""
    sizes = text.split(",")
    if len(sizes) > limits.UPLOADS_TOGETHER_MAX:
        raise InvalidRequest(
            f"query parameter 'sizes' has {len(sizes)} values; the limit is {limits.UPLOADS_TOGETHER_MAX}"
        )
    if not all(is_digits(size) and int(size) for size in sizes):
        raise InvalidRequest(f"query parameter sizes={text!r} is not a comma-separated list of positive integers")
    if offset:
        raise InvalidRequest(
            "query parameters 'sizes' and 'offset' cannot be combined: a batch of uploads must be sent in one request"
        )
    if UPLOAD_NAME.fullmatch(part_name(name, limits.UPLOADS_TOGETHER_MAX)) is None:
        raise InvalidRequest(f"upload={name!r} is too long to add the suffixes (-0, -1, ...) that name its parts")
    return [int(size) for size in sizes]


def _upload_progress_headers(progress: UploadProgress) -> dict[str, str]:
    """Return the headers with an upload's durable offset, and either its expiry or the file that it created."""
    headers = {"Upload-Offset": str(progress.offset)}
    if progress.file is not None:
        headers |= {
            "Content-Location": "/v1/files" + quote(progress.file.path),
            "ETag": header_names.etag(progress.file.revision),
        }
    elif progress.expires_at_ms is not None:
        headers["Upload-Expires"] = http_date(progress.expires_at_ms // 1000)
    return headers


def _parse_byte_count(request: Request, name: str) -> int:
    text = request.headers.get(name, "")
    if not is_digits(text, limits.HEADER_DIGITS_MAX):
        raise InvalidRequest(f"{name}: {text!r} is not a number of bytes" if text else f"header {name} is missing")
    return int(text)


def _upload_destination(path: str | None, filename: str | None) -> str:
    destination = path or filename
    if not destination:
        raise InvalidRequest(
            "the upload has no destination: set path or filename in Upload-Metadata, or path in the query"
        )
    if path and filename and has_trailing_slash(path) and not has_trailing_slash(filename):
        return into_directory(path, filename)
    reject_trailing_slash(destination)
    return destination


def _parse_upload_metadata(text: str) -> dict[str, str]:
    """Parse ``key BASE64,key BASE64``. Values are optional; binary values stay in base64. Raises InvalidRequest."""
    pairs: dict[str, str] = {}
    for item in filter(str.strip, text.split(",")):
        match = _METADATA_PAIR.fullmatch(item.strip())
        if match is None or match[1] in pairs:
            raise InvalidRequest(
                f"Upload-Metadata: {item!r} is not a key with a base64-encoded value, or the key is a duplicate"
            )
        key, encoded = match[1], match[2] or ""
        try:
            pairs[key] = decode_base64_header(f"Upload-Metadata: {key}", encoded).decode()
        except UnicodeDecodeError as error:
            if key in _RESERVED_METADATA_KEYS:
                raise InvalidRequest(f"Upload-Metadata: {key}: {error}") from None
            pairs[key] = encoded
    return pairs


def _parse_checksum(request: Request) -> tuple[str, bytes]:
    """Return the ``hashlib`` algorithm and digest in Upload-Checksum; both empty if absent. Raises InvalidRequest."""
    text = request.headers.get("Upload-Checksum")
    if text is None:
        return "", b""
    algorithm, _, encoded = text.partition(" ")
    if algorithm not in _DIGEST_BYTES:
        raise InvalidRequest(f"Upload-Checksum: {algorithm!r} is not one of {', '.join(_DIGEST_BYTES)}")
    digest = decode_base64_header("Upload-Checksum", encoded)
    if len(digest) != _DIGEST_BYTES[algorithm]:
        raise InvalidRequest(
            f"Upload-Checksum: a {algorithm} digest must be {_DIGEST_BYTES[algorithm]} bytes long, not {len(digest)}"
        )
    if request.body.size is None or request.body.size > UPLOAD_CHECKED_BYTES_MAX:
        raise TooLarge(
            f"a request with Upload-Checksum must have a Content-Length of at most {UPLOAD_CHECKED_BYTES_MAX}"
        )
    return algorithm, digest
