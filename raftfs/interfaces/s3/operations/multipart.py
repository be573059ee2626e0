"""Multipart uploads.

All state is kept in the cluster as unfinished store uploads, so any gateway can continue a multipart upload, and an
abandoned one expires like any other upload (``upload_expiry_s``). ``protocol.upload_names`` describes these uploads.
"""

import hashlib
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

from multidict import CIMultiDict

from raftfs.common.http import Response
from raftfs.common.http.conditions import parse_byte_range_leniently
from raftfs.common.http.request import is_digits
from raftfs.common.net.tokens import make_upload_name
from raftfs.common.protocol.upload_names import MULTIPART_ID, PartNames, multipart_name
from raftfs.common.revisions import FileRevision
from raftfs.errors import Conflict, Pruned, RaftfsError
from raftfs.interfaces.s3.call import (
    OWNER_ELEMENT,
    PARTS_MAX,
    PUBLIC_READ,
    S3Call,
    directory_for_key_prefix,
    translate_write_errors,
    xml_response,
)
from raftfs.interfaces.s3.conditions import check_etag_now, parse_date, write_condition
from raftfs.interfaces.s3.operations import public_access
from raftfs.interfaces.s3.operations.copy_request import CopySourceObject, download_and_checksum, source_version_header
from raftfs.interfaces.s3.operations.listing import KeyEncoder
from raftfs.interfaces.s3.operations.writing import compose, directory_with_content_error
from raftfs.interfaces.s3.protocol import attributes, checksums
from raftfs.interfaces.s3.protocol.attributes import Checksums
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.xml import Element, Value, time_from_ms
from raftfs.models import ObjectLockRequest, UploadEntry
from raftfs.models.transactions import ComposeRequest, FilePart

PART_BYTES_MIN: Final = 5 * 1024 * 1024
PART_BYTES_MAX: Final = 5 * 1024**3
_UPLOADS_MAX: Final = 1000
_ALGORITHM_KEY: Final = "s3:algorithm"
_CREATED_KEY: Final = "s3:made"
_BUCKET_KEY: Final = "s3:bucket"  # its creation time, which tells it from other buckets that had or get its name
_PUBLIC_KEY: Final = "s3:public"
_LOCK_KEY: Final = "s3:lock"
_CONDITION_KEYS: Final = {"s3:if-match": "If-Match", "s3:if-none-match": "If-None-Match"}
"""Metadata key → header. These are stored because some clients send them only when they create the upload."""
_ERRORS_AFTER_COMPLETION: Final = ("NoSuchUpload", "InvalidPart", "PreconditionFailed", "NoSuchVersion")
"""The errors that a CompleteMultipartUpload can get because an earlier or concurrent one has created the object."""


class UploadedPart(NamedTuple):
    """A part of a multipart upload. ``source`` locates its data; ``sequence`` increases with each part uploaded."""

    number: int
    size: int
    sums: Checksums
    source: FilePart
    created_ms: int
    sequence: int


class MultipartUpload(NamedTuple):
    """A multipart upload. ``algorithm`` and ``checksum_type`` describe the object's checksum and are empty without one.
    ``conditions`` holds the conditional headers that were sent when the upload was created."""

    id: str
    metadata: dict[str, str]
    content_type: str
    algorithm: str
    checksum_type: str
    created_ms: int
    conditions: dict[str, str]
    is_public: bool
    lock: ObjectLockRequest | None


def _decode_multipart_upload(entry: UploadEntry) -> MultipartUpload:
    metadata = dict(entry.metadata)
    metadata.pop(_BUCKET_KEY, None)
    content_type = metadata.pop(attributes.CONTENT_TYPE_KEY, attributes.DEFAULT_CONTENT_TYPE)
    algorithm, _, kind = metadata.pop(_ALGORITHM_KEY, "").partition(" ")
    created_ms = int(metadata.pop(_CREATED_KEY, 0))
    is_public = metadata.pop(_PUBLIC_KEY, "") != ""
    conditions = {header: metadata.pop(key) for key, header in _CONDITION_KEYS.items() if key in metadata}
    lock = ObjectLockRequest.model_validate_json(metadata.pop(_LOCK_KEY)) if _LOCK_KEY in metadata else None
    name = entry.name.removeprefix("s3u-")
    return MultipartUpload(name, metadata, content_type, algorithm, kind, created_ms, conditions, is_public, lock)


async def _get_requested_upload(call: S3Call) -> MultipartUpload:
    """Return the upload that the request names, or raise NoSuchUpload."""
    name = call.request.query.get_text("uploadId")
    if MULTIPART_ID.fullmatch(name):
        async for key, upload, _ in _iter_multipart_uploads(call, call.path, name):
            if key == call.key.removeprefix("/"):  # the listing also includes uploads below the path
                return upload
    await call.require_bucket()
    raise S3Error("NoSuchUpload", UploadId=name)


async def _iter_multipart_uploads(
    call: S3Call, path: str, id: str = ""
) -> AsyncIterator[tuple[str, MultipartUpload, UploadEntry]]:
    """Yield the multipart uploads at or below ``path`` with their keys, except those that a lifecycle rule aborts."""
    settings = None
    async for entry in _iter_unfinished_uploads(call, multipart_name(id), path):
        if settings is None:  # after the listing, which has the stamp that saves a request
            settings = await call.bucket_settings_for(call.bucket_path)
        if entry.metadata.get(_BUCKET_KEY) not in (None, str(settings.created_ms)):  # None: in an old upload
            continue
        upload = _decode_multipart_upload(entry)
        key = entry.path[len(call.bucket_path) + 1 :] + ("/" if attributes.DIRECTORY_FLAG in entry.metadata else "")
        if not settings.lifecycle.aborts_upload(key, upload.created_ms):
            yield key, upload, entry


async def _iter_unfinished_uploads(call: S3Call, prefix: str, path: str | None = None) -> AsyncIterator[UploadEntry]:
    """Yield the store uploads whose names start with ``prefix``, at or below ``path`` (default: the object's)."""
    after = ""
    while True:
        try:
            page = await call.store.list_uploads_page(path or call.path, name_prefix=prefix, after=after)
        except RaftfsError as error:
            raise to_s3_error(error) from None
        for entry in page.uploads:
            yield entry
        if page.next is None:
            return
        after = page.next


async def _load_parts(call: S3Call, upload: str) -> dict[int, UploadedPart]:
    """Return the newest part for each part number, sorted by number."""
    found: dict[int, UploadedPart] = {}
    async for entry in _iter_unfinished_uploads(call, f"s3p-{upload}-"):
        part = _decode_uploaded_part(entry)
        if part.number not in found or found[part.number].sequence <= part.sequence:
            found[part.number] = part
    return dict(sorted(found.items()))


def _decode_uploaded_part(entry: UploadEntry) -> UploadedPart:
    fields = entry.metadata
    part, sums = FilePart.model_validate_json(fields["part"]), Checksums(*fields["sums"].split(" "))
    if "version" in fields:  # in an old upload, a copied part is a reference to its source
        part.version = FileRevision(int(fields["version"]))
    return UploadedPart(int(fields["number"]), int(fields["size"]), sums, part, int(fields["made"]), entry.expires_ms)


async def create_upload(call: S3Call) -> Response:
    """Create an upload. As on AWS, its key may end with a slash, but such an upload accepts no parts."""
    metadata = {
        **({attributes.DIRECTORY_FLAG: "true"} if call.is_directory_key else {}),
        **attributes.requested_metadata(call.request),
        attributes.CONTENT_TYPE_KEY: attributes.requested_type(call.request),
        _CREATED_KEY: _now_ms_text(),
        **{
            key: call.request.headers[header]
            for key, header in _CONDITION_KEYS.items()
            if header in call.request.headers
        },
    }
    await public_access.prepare_acl_before_write(call)
    if public_access.requested_acl(call) == PUBLIC_READ and await public_access.keeps_public_acl(call):
        metadata[_PUBLIC_KEY] = "true"
    headers = {}
    if call.request.header("x-amz-checksum-type") and not call.request.header("x-amz-checksum-algorithm"):
        raise S3Error("InvalidRequest", "x-amz-checksum-type requires x-amz-checksum-algorithm")
    if text := call.request.header("x-amz-checksum-algorithm"):
        algorithm = checksums.parse_algorithm(text)
        kind = call.request.header("x-amz-checksum-type").upper() or checksums.default_multipart_type(algorithm)
        checksums.check_multipart_checksum_type(algorithm, kind)
        metadata[_ALGORITHM_KEY] = f"{algorithm} {kind}"
        headers = {"x-amz-checksum-algorithm": algorithm.upper(), "x-amz-checksum-type": kind}
    await call.require_bucket()
    if created_ms := (await call.bucket_settings_for(call.bucket_path)).created_ms:
        metadata[_BUCKET_KEY] = str(created_ms)
    await check_etag_now(call, write_condition(call))
    name = make_upload_name()
    if call.requested_lock is not None:
        await call.require_object_lock()
        metadata[_LOCK_KEY] = call.requested_lock.model_dump_json()
    with translate_write_errors(call.key):
        await call.store.create_upload(multipart_name(name), call.path, metadata)
    content = {"Bucket": call.bucket, "Key": call.key, "UploadId": name}
    return xml_response("InitiateMultipartUploadResult", content, headers=headers)


def _now_ms_text() -> str:
    return str(time.time_ns() // 1_000_000)


async def upload_part(call: S3Call) -> Response:
    if call.is_directory_key:
        raise directory_with_content_error(call)
    number, upload = call.part_number, await _get_requested_upload(call)
    content = call.open_body(upload.algorithm or None)
    if content.size is None:
        raise S3Error("MissingContentLength")
    if content.size > PART_BYTES_MAX:
        raise S3Error("EntityTooLarge", ProposedSize=str(content.size), MaxSizeAllowed=str(PART_BYTES_MAX))
    if upload.algorithm and content.algorithm != upload.algorithm:
        raise S3Error(
            "InvalidRequest",
            f"Checksum Type mismatch occurred, expected checksum Type: {upload.algorithm}, actual "
            f"checksum Type: {content.algorithm}",
        )
    async with _new_part(call, upload.id, number) as names:
        with translate_write_errors(call.key):
            await call.store.stage_upload(names.data, call.path, content.pieces(), content.size)
        sums = attributes.build_checksums(content.md5, content.checksum)
    await _record_part(call, names, content.size, sums)
    return Response(headers={"ETag": f'"{sums.etag}"', **sums.headers})


@asynccontextmanager
async def _new_part(call: S3Call, upload: str, number: int) -> AsyncIterator[PartNames]:
    """Yield the names for a part, whose data the block stores. The data is discarded if the block fails."""
    names = PartNames.make(upload, number)
    async with call.store.private_uploads(names.data_owner) as uploads:
        uploads.add(names.data)
        yield names


async def _record_part(call: S3Call, names: PartNames, size: int, sums: Checksums) -> None:
    """Record a part whose data is durable, in the metadata of a store upload that is never completed.

    A record with an unknown outcome may have replaced an acknowledged part, so its data must stay. The leader aborts
    the data if the record does not exist.
    """
    metadata = {
        "number": str(names.number),
        "size": str(size),
        "sums": " ".join(filter(None, sums)),
        "part": FilePart(upload=names.data).model_dump_json(exclude_defaults=True),
        "made": _now_ms_text(),
    }
    with translate_write_errors(call.key):
        try:
            await call.store.create_upload(names.record, call.path, metadata)
        except RaftfsError as error:
            if error.outcome == "not_applied":
                await call.store.discard_uploads([names.data])
            raise


async def upload_part_copy(call: S3Call) -> Response:
    """Create a part that shares the chunks of another object. The data is read only to compute a checksum."""
    if call.is_directory_key:
        raise directory_with_content_error(call)
    number, upload, source = call.part_number, await _get_requested_upload(call), CopySourceObject(call)
    found = await source.locate(call)
    entry = found.entry
    headers = source_version_header(await source.version_id(call, entry))
    part = source.byte_range_reference(found, *_parse_copied_range(call, entry.size))
    async with _new_part(call, upload.id, number) as names:
        with translate_write_errors(call.key):
            try:
                await call.store.stage_copy(names.data, call.path, part)
                sums = await _copied_part_checksums(call, part, upload.algorithm)
            except Pruned, Conflict:
                raise S3Error("ServiceUnavailable", "The copy source changed during the copy. Try again.") from None
    await _record_part(call, names, part.length or 0, sums)
    modified = time_from_ms(entry.modified_ms)
    content: Value = {"LastModified": modified, "ETag": f'"{sums.etag}"', **sums.part_xml_elements}
    return xml_response("CopyPartResult", content, headers=headers)


def _parse_copied_range(call: S3Call, size: int) -> tuple[int, int]:
    """Return the start and the exclusive end of the bytes to copy from a source of ``size`` bytes."""
    start, stop = 0, size
    if text := call.request.header("x-amz-copy-source-range"):
        first, last = parse_byte_range_leniently(text) or (None, None)
        if first is None or last is None or last >= size:
            raise S3Error("InvalidArgument", f"Range specified is not valid for source object of size: {size}")
        start = first
        stop = last + 1
    if stop - start > PART_BYTES_MAX:
        raise S3Error("InvalidRequest", "The specified copy source is larger than the maximum allowable size")
    return start, stop


async def _copied_part_checksums(call: S3Call, part: FilePart, algorithm: str) -> Checksums:
    """Return the ETag and checksum of a copied part. Without a checksum algorithm the data is not read, and the ETag
    has a form that clients do not mistake for an MD5."""
    if not algorithm:
        return Checksums(hashlib.md5(part.model_dump_json().encode(), usedforsecurity=False).hexdigest() + "-0")
    return await download_and_checksum(call, part, algorithm)


async def list_parts(call: S3Call) -> Response:
    query, encoder, upload = call.request.query, KeyEncoder(call, exact=False), await _get_requested_upload(call)
    limit, marker = query.get_int("max-parts", 1000, 1000), query.get_int("part-number-marker", 0, PARTS_MAX)
    following = [part for part in (await _load_parts(call, upload.id)).values() if part.number > marker]
    shown = following[:limit]
    return xml_response(
        "ListPartsResult",
        {
            "Bucket": call.bucket,
            "Key": encoder.encode(call.key),
            "UploadId": upload.id,
            "PartNumberMarker": marker,
            "NextPartNumberMarker": shown[-1].number if shown else 0,
            "MaxParts": limit,
            "IsTruncated": len(following) > len(shown),
            "EncodingType": encoder.encoding or None,
            "Part": [
                {
                    "PartNumber": part.number,
                    "LastModified": time_from_ms(part.created_ms),
                    "ETag": f'"{part.sums.etag}"',
                    "Size": part.size,
                    **part.sums.part_xml_elements,
                }
                for part in shown
            ],
            "Initiator": OWNER_ELEMENT,
            "Owner": OWNER_ELEMENT,
            "StorageClass": "STANDARD",
            "ChecksumAlgorithm": upload.algorithm.upper() or None,
            "ChecksumType": upload.checksum_type or None,
        },
    )


async def list_uploads(call: S3Call) -> Response:
    query, encoder = call.request.query, KeyEncoder(call, exact=False)
    prefix, delimiter = query.get_text("prefix"), query.get_text("delimiter")
    key_marker, id_marker = query.get_text("key-marker"), query.get_text("upload-id-marker")
    limit = query.get_int("max-uploads", _UPLOADS_MAX, _UPLOADS_MAX)
    await call.require_bucket()
    directory = directory_for_key_prefix(call.bucket, prefix)  # works with access to only a part of the bucket
    found = [] if directory is None else [each async for each in _iter_multipart_uploads(call, directory)]
    found.sort(key=lambda each: (each[0], each[2].expires_ms, each[1].id))
    shown: list[Value] = []
    prefixes: list[str] = []
    last, truncated = ("", ""), False
    for key, upload, _ in found:
        if not key.startswith(prefix) or key < key_marker or (key == key_marker and not id_marker):
            continue
        if key == key_marker and not _is_after_upload_id_marker(found, key, upload.id, id_marker):
            continue
        head, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
        common = prefix + head + delimiter
        if is_common and (common in prefixes or common == key_marker):
            continue
        if len(shown) + len(prefixes) >= limit:
            truncated = True
            break
        last = (common, "") if is_common else (key, upload.id)
        if is_common:
            prefixes.append(common)
            continue
        shown.append(
            {
                "Key": encoder.encode(key),
                "UploadId": upload.id,
                "Initiator": OWNER_ELEMENT,
                "Owner": OWNER_ELEMENT,
                "StorageClass": "STANDARD",
                "Initiated": time_from_ms(upload.created_ms),
                "ChecksumAlgorithm": upload.algorithm.upper() or None,
                "ChecksumType": upload.checksum_type or None,
            }
        )
    return xml_response(
        "ListMultipartUploadsResult",
        {
            "Bucket": call.bucket,
            "KeyMarker": encoder.encode(key_marker),
            "UploadIdMarker": id_marker,
            "NextKeyMarker": encoder.encode(last[0]) if truncated else None,
            "NextUploadIdMarker": last[1] if truncated else None,
            "Prefix": encoder.encode(prefix),
            "Delimiter": encoder.encode(delimiter) or None,
            "MaxUploads": limit,
            "IsTruncated": truncated,
            "EncodingType": encoder.encoding or None,
            "Upload": shown,
            "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in prefixes],
        },
    )


def _is_after_upload_id_marker(
    found: list[tuple[str, MultipartUpload, UploadEntry]], key: str, upload: str, marker: str
) -> bool:
    """Return True if ``upload`` is listed after the upload ``marker`` of the same key."""
    order = [each[1].id for each in found if each[0] == key]
    return marker not in order or order.index(upload) > order.index(marker)


async def abort_upload(call: S3Call) -> Response:
    upload, header = await _get_requested_upload(call), "x-amz-if-match-initiated-time"
    if (text := call.request.headers.get(header)) is not None:
        created = datetime.fromtimestamp(upload.created_ms // 1000, UTC)
        if parse_date(text) != created:
            raise S3Error("PreconditionFailed", Condition=header)
    await call.store.abort_multipart(upload.id)  # unless this succeeds, the upload can still be completed
    with suppress(S3Error):  # the upload has ended
        await _discard_upload_parts(call, upload.id)
    return Response(status=204)


async def _discard_upload_parts(call: S3Call, upload: str) -> None:
    """Delete the parts of an aborted upload. The leader aborts any that this misses."""
    names = [
        entry.name for kind in ("s3p", "s3b") async for entry in _iter_unfinished_uploads(call, f"{kind}-{upload}-")
    ]
    await call.store.discard_uploads(names)


async def complete_upload(call: S3Call) -> Response:
    document = await call.read_xml_body("CompleteMultipartUpload", verify_checksum=False)
    try:
        return await _compose_object(call, document.find_all("Part"))
    except S3Error as error:
        if error.code not in _ERRORS_AFTER_COMPLETION:
            raise
        return await _handle_retried_completion(call, error)


async def _compose_object(call: S3Call, requested: Iterable[Element]) -> Response:
    upload = await _get_requested_upload(call)
    if not any(header in call.request.headers for header in _CONDITION_KEYS.values()):
        call.request.headers = CIMultiDict([*call.request.headers.items(), *upload.conditions.items()])
    condition = write_condition(call)
    uploaded = await _load_parts(call, upload.id)
    try:
        parts = _validate_requested_parts(requested, uploaded, upload)
    except S3Error:
        await _get_requested_upload(call)  # the parts also disappear when the upload ends
        raise
    sums, size = _combine_part_checksums(call, upload, parts), sum(part.size for part in parts)
    if (declared := call.request.header("x-amz-mp-object-size")) and declared != str(size):
        raise S3Error("InvalidRequest", f"The object is {size} bytes long, but x-amz-mp-object-size is {declared}")
    metadata = {
        **upload.metadata,
        **attributes.checksums_to_metadata(sums, size),
        **attributes.parts_to_metadata([(part.size, part.sums) for part in parts], upload.id),
    }
    stored = {
        key: value
        for key, value in attributes.drop_part_checksums_if_too_big({}, metadata).items()
        if value is not None
    }
    if upload.is_public:
        await public_access.prepare_public_write(call)
    request = ComposeRequest(
        path=call.path,
        parts=[each.source for each in parts],
        content_type=upload.content_type,
        metadata=stored,
        object_lock=_without_ended_retention(upload.lock),
    )
    written = await compose(call, request, condition, upload.id)
    headers = await call.headers_after_write(written.revision, written.version_id, size, stored)
    return _completion_response(call, sums, headers)


def _without_ended_retention(lock: ObjectLockRequest | None) -> ObjectLockRequest | None:
    """The cluster rejects a date in the past, so an upload that outlasts its retention could never be completed."""
    if lock is None or lock.retain_until_ms is None or lock.retain_until_ms > time.time() * 1000:
        return lock
    return ObjectLockRequest(legal_hold=lock.legal_hold)


def _completion_response(call: S3Call, sums: Checksums, headers: dict[str, str]) -> Response:
    location = {"Location": call.object_url, "Bucket": call.bucket, "Key": call.key}
    etag = {"ETag": f'"{sums.etag}"'}  # MinIO's SDKs read the header
    content = {**location, **etag, **sums.xml_elements}
    return xml_response("CompleteMultipartUploadResult", content, headers=headers | etag)


async def _handle_retried_completion(call: S3Call, error: S3Error) -> Response:
    """Respond to a retried CompleteMultipartUpload. Raise ``error`` if this upload did not create the object."""
    try:
        entry = await call.for_lookups().stat()
    except S3Error as failure:
        if failure.status >= 500:  # an earlier request may have created the object
            raise
        raise error from None
    upload = call.request.query.get_text("uploadId")
    if attributes.multipart_upload_id_of(entry) != upload:
        raise error
    headers = await call.headers_after_write(entry.contents_revision, entry.version_id, entry.size, entry.metadata)
    return _completion_response(call, attributes.stored_checksums(entry), headers)


def _validate_requested_parts(
    requested: Iterable[Element], uploaded: dict[int, UploadedPart], upload: MultipartUpload
) -> list[UploadedPart]:
    """Validate the client's list of parts against the ``uploaded`` ones, and return the listed parts."""
    found: list[UploadedPart] = []
    for each in requested:
        number = each.required_text("PartNumber").strip()
        if not is_digits(number) or not 1 <= int(number) <= PARTS_MAX:
            raise S3Error("InvalidArgument", f"PartNumber must be an integer between 1 and {PARTS_MAX}, inclusive")
        if found and int(number) <= found[-1].number:
            raise S3Error("InvalidPartOrder", UploadId=upload.id)
        part, etag = uploaded.get(int(number)), each.required_text("ETag").strip().strip('"')
        if part is None or etag != part.sums.etag:
            raise S3Error("InvalidPart", UploadId=upload.id, PartNumber=number, ETag=etag)
        declared = {
            algorithm: each.stripped_text(checksums.xml_element_name(algorithm)) for algorithm in checksums.ALGORITHMS
        }
        if any(text and (algorithm, text) != part.sums[1:3] for algorithm, text in declared.items()):
            raise S3Error("InvalidPart", UploadId=upload.id, PartNumber=number, ETag=etag)
        found.append(part)
    if not found:
        raise S3Error("MalformedXML")
    for part in found[:-1]:
        if part.size < PART_BYTES_MIN:
            raise S3Error(
                "EntityTooSmall",
                ProposedSize=str(part.size),
                MinSizeAllowed=str(PART_BYTES_MIN),
                PartNumber=str(part.number),
                ETag=part.sums.etag,
            )
    return found


def _combine_part_checksums(call: S3Call, upload: MultipartUpload, parts: list[UploadedPart]) -> Checksums:
    """Compute the object's ETag and checksum from its parts. Raise S3Error if the client's checksum differs."""
    md5 = hashlib.md5(
        b"".join(bytes.fromhex(part.sums.etag.partition("-")[0]) for part in parts), usedforsecurity=False
    )
    etag = f"{md5.hexdigest()}-{len(parts)}"
    sent = {checksums.algorithm_of_header(name) or "": value for name, value in call.request.headers.items()}
    sent.pop("", None)
    # A checksum that was not declared when the upload was created can still be computed from those of the parts.
    algorithm, sent_kind = upload.algorithm or next(iter(sent), ""), call.request.header("x-amz-checksum-type").upper()
    kind = upload.checksum_type or (algorithm and (sent_kind or checksums.default_multipart_type(algorithm)))
    is_known = not algorithm or all(part.sums.algorithm == algorithm for part in parts)
    if sent.keys() - {algorithm} or sent_kind not in ("", kind) or not is_known:
        raise S3Error(
            "InvalidRequest", "The checksum algorithm or type does not match that of the upload and its parts"
        )
    if not algorithm:
        return Checksums(etag)
    digests = [(checksums.decode(algorithm, part.sums.checksum), part.size) for part in parts]
    checksum = checksums.combine_part_checksums(algorithm, kind, digests)
    if algorithm in sent and sent[algorithm].partition("-")[0] != checksum.partition("-")[0]:
        raise S3Error("BadDigest", f"The {algorithm} you specified did not match the calculated checksum.")
    return Checksums(etag, algorithm, checksum, kind)
