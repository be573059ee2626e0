"""The operations that put, get and describe objects and their tags."""

from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.client.gateway_client import RangeDownload
from raftfs.client.http.pending_write import PendingWrite
from raftfs.common import permissions
from raftfs.common.http import Response
from raftfs.common.http.conditions import ByteRange, has_conditions, if_range_matches, parse_byte_range_leniently
from raftfs.common.http.request import is_digits
from raftfs.common.http.response import http_date
from raftfs.common.protocol.header_values import encode_standard_header
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.body import VerifiedBody
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.conditions import WriteCondition, evaluate_read_conditions, write_condition
from raftfs.interfaces.s3.operations import public_access, writing
from raftfs.interfaces.s3.operations.object_versions import start_version_download, stat_object
from raftfs.interfaces.s3.protocol import attributes, checksums, lock_headers, minio_metadata
from raftfs.interfaces.s3.protocol.attributes import Checksums, StoredObject
from raftfs.interfaces.s3.protocol.errors import (
    S3Error,
    invalid_range_error,
    to_s3_error,
)
from raftfs.interfaces.s3.protocol.request import S3Request
from raftfs.interfaces.s3.protocol.xml import Element, Value
from raftfs.models import Entry, Version

_RESPONSE_OVERRIDES: Final = {
    "response-cache-control": "Cache-Control",
    "response-content-disposition": "Content-Disposition",
    "response-content-encoding": "Content-Encoding",
    "response-content-language": "Content-Language",
    "response-content-type": "Content-Type",
    "response-expires": "Expires",
}


async def put_object(call: S3Call) -> Response:
    return await put_object_from_body(call, open_object_body(call))


def open_object_body(call: S3Call) -> VerifiedBody:
    if call.request.header("x-amz-checksum-type").upper() not in ("", "FULL_OBJECT"):
        raise S3Error("InvalidRequest", "An object uploaded in a single part must use the checksum type FULL_OBJECT")
    return call.open_body()


async def put_object_from_body(call: S3Call, content: VerifiedBody) -> Response:
    """Store ``content`` as the object, with the attributes given in the request headers."""
    metadata, content_type = attributes.requested_metadata(call.request), attributes.requested_type(call.request)
    if call.requested_lock is not None and (content.size is None or content.size > limits.CHUNK_BYTES):
        await call.require_object_lock()  # the commit would fail, but only after the whole transfer
    await public_access.prepare_acl_before_write(call)
    if not call.is_directory_key:
        written = await writing.put_body(call, content, content_type, metadata, write_condition(call))
        return await _put_response(call, written)
    if content.size or await content.read():
        raise writing.directory_with_content_error(call)
    await writing.create_directory_key(call, content_type, metadata, write_condition(call))
    return Response(headers=checksum_headers(attributes.build_checksums(content.md5, content.checksum)))


async def finish_pending_put(call: S3Call, new: writing.BufferedObject, pending: PendingWrite) -> Response:
    """Complete a PutObject that the fast path has sent to the leader."""
    try:
        written = await writing.put_buffered(call, new, WriteCondition(), pending)
    except S3Error as error:
        if error.code == "AccessDenied" and call.writes_public:
            await public_access.explain_denial(call, error)
        if error.code != "PreconditionFailed":
            raise
        await public_access.prepare_acl_before_write(call)  # the ACL is private, but a share covers the path
        written = await writing.put_buffered(call, new, WriteCondition())
    return await _put_response(call, written)


async def _put_response(call: S3Call, written: writing.WriteResult) -> Response:
    headers = await call.headers_after_write(written.revision, written.version_id, written.size, written.metadata)
    return Response(headers=checksum_headers(written.sums) | headers)


def checksum_headers(sums: Checksums) -> dict[str, str]:
    return {"ETag": f'"{sums.etag}"', **sums.headers}


def _is_checksum_requested(request: S3Request) -> bool:
    return request.header("x-amz-checksum-mode").upper() == "ENABLED"


def object_headers(request: S3Request, entry: StoredObject, settings: BucketSettings) -> dict[str, str]:
    """Return the response headers that describe an object, with the request's ``response-*`` overrides."""
    headers = attributes.headers_from_metadata(entry)
    sums = attributes.stored_checksums(entry)
    headers["ETag"] = f'"{sums.etag}"'
    headers["Last-Modified"] = http_date(entry.modified_ms // 1000)
    headers["Accept-Ranges"] = "bytes"
    headers["Vary"] = "Origin"  # or a browser answers a fetch with the cached response of an <img>, which lacks CORS
    if sums.algorithm and _is_checksum_requested(request):
        headers |= sums.headers
    if request.query_text and not _RESPONSE_OVERRIDES.keys().isdisjoint(request.query):
        for parameter, name in _RESPONSE_OVERRIDES.items():
            if value := request.query.get(parameter):
                headers[name] = encode_standard_header(name, value)
    headers |= settings.version_header(entry)
    headers |= settings.encryption_header
    if settings.lifecycle.version and not (isinstance(entry, Version) and entry.until is not None):
        headers |= settings.lifecycle.expiration_header(request.key, entry.size, entry.metadata, entry.modified_ms)
    return headers


async def _headers_for_caller(call: S3Call, entry: Entry) -> dict[str, str]:
    """Return ``object_headers``, and those that need another action than ``get``. The fast path has neither: nodes send
    it no locked version, and it declines a request for an object's tags."""
    headers = object_headers(call.request, entry, await call.bucket_cache.read(call.bucket_path))
    if call.store is call.anonymous_store:
        headers.pop("x-amz-expiration", None)  # it names a lifecycle rule, which may select by tags
        return headers
    grants = await call.current_grants()  # here, a denial still closes the download
    if entry.object_lock is not None:
        has_fixed_roles = grants is None  # every role includes the action
        if has_fixed_roles or permissions.allows(grants or (), "get-retention", call.path):
            headers |= lock_headers.response_headers(entry.object_lock)
    if minio_metadata.wants_tags(call.request) and (tags := minio_metadata.encoded_tags(entry)):
        grants = grants or await call.fetch_grants()
        if permissions.allows(grants, "get-tags", call.path, is_directory=call.is_directory_key):
            headers["x-amz-tagging"] = tags
    return headers


class RequestedRange(NamedTuple):
    """The requested part of an object. ``range`` is None for the whole object. For a request
    by part number, ``part_count`` is the number of parts and ``sums`` holds the part's checksum."""

    range: ByteRange | None = None
    part_count: int = 0
    sums: Checksums | None = None


_WHOLE_OBJECT: Final = RequestedRange()


async def get_object(call: S3Call) -> Response:
    if call.is_directory_key:
        return await head_object(call)  # a directory has no content
    try:
        part, (entry, download, _) = await _start_download(call)
    except S3Error as error:
        if error.status != 416 or not has_conditions(call.request.headers):
            raise
        # A failed condition takes precedence: a client that resumes a download takes 416 to mean that it is complete.
        current = await stat_object(call)
        if not evaluate_read_conditions(call.request.headers, current):
            raise
        return _not_modified_response(await _headers_for_caller(call, current))
    try:
        headers = await _headers_for_caller(call, entry)
        if evaluate_read_conditions(call.request.headers, entry):
            await download.aclose()
            return _not_modified_response(headers)
        if part.range is not None and not entry.size:
            raise invalid_range_error(0, call.request.header("Range"))
    except BaseException:
        await download.aclose()
        raise
    status = apply_range_to_response(call.request, headers, part, download.start, download.stop, entry.size)
    return Response(
        download.as_bytes_or_stream(takes_sockets=call.request.takes_sockets), status=status, headers=headers
    )


async def _start_download(call: S3Call) -> tuple[RequestedRange, RangeDownload]:
    """Start downloading the part of the object that the Range and If-Range headers or the part number select."""
    if (number := _parse_part_number(call)) is not None:
        return await _start_part_download(call, number)
    requested = parse_range(call.request).range
    opened = await start_version_download(call, requested, if_range="If-Range" in call.request.headers)
    return RequestedRange(opened.byte_range), opened


async def _start_part_download(call: S3Call, number: int) -> tuple[RequestedRange, RangeDownload]:
    """Start downloading a part. Start over if the object is replaced by one with other parts after they were read."""
    entry = await stat_object(call)
    while True:
        byte_range = _select_part(entry, number).range
        try:
            opened = await start_version_download(call, byte_range)
        except S3Error as error:
            if error.code != "InvalidRange":
                raise
            entry = await stat_object(call)
            continue
        if opened.entry.size == entry.size and attributes.part_sizes(opened.entry) == attributes.part_sizes(entry):
            return _select_part(opened.entry, number), opened
        await opened.download.aclose()
        entry = opened.entry


def apply_range_to_response(
    request: S3Request, headers: dict[str, str], part: RequestedRange, start: int, stop: int, size: int
) -> int:
    """Adjust the headers for a response with the bytes [start, stop), and return its status."""
    headers["Content-Length"] = str(stop - start)
    if stop - start != size or part.part_count:
        attributes.drop_checksum_headers(headers)
    if part.sums and _is_checksum_requested(request):
        headers.update(part.sums.headers)
    if part.part_count:
        headers["x-amz-mp-parts-count"] = str(part.part_count)
    if part.range is None:
        return 200
    headers["Content-Range"] = f"bytes {start}-{stop - 1}/{size}"
    return 206


def _not_modified_response(headers: dict[str, str]) -> Response:
    del headers["Content-Type"]
    attributes.drop_checksum_headers(headers)
    return Response(status=304, headers=headers)


def parse_range(request: S3Request) -> RequestedRange:
    """Return the part that the Range header selects. Like AWS, ignore a header that is not a single valid range."""
    header = request.headers.get("Range")
    return _WHOLE_OBJECT if header is None else RequestedRange(parse_byte_range_leniently(header))


def _parse_part_number(call: S3Call) -> int | None:
    if "partNumber" not in call.request.query:
        return None
    if "Range" in call.request.headers:
        raise S3Error("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
    return call.part_number


def _select_part(entry: Entry, number: int) -> RequestedRange:
    """Return the range of a part. An object that was not uploaded in parts has one."""
    sizes = attributes.part_sizes(entry)
    if number > max(1, len(sizes)):
        raise S3Error("InvalidPartNumber", ActualPartCount=str(max(1, len(sizes))), PartNumberRequested=str(number))
    if not entry.size:
        return RequestedRange(None, len(sizes))
    if not sizes:
        return RequestedRange(ByteRange(0, entry.size - 1))
    start = sum(sizes[: number - 1])
    stop = start + sizes[number - 1]
    if not start < stop <= entry.size:  # the last part may be empty
        raise invalid_range_error(entry.size)
    return RequestedRange(ByteRange(start, stop - 1), len(sizes), attributes.part_checksums(entry, number))


async def head_object(call: S3Call) -> Response:
    number = _parse_part_number(call)
    entry = await stat_object(call)
    headers = await _headers_for_caller(call, entry)
    if evaluate_read_conditions(call.request.headers, entry):
        return _not_modified_response(headers)
    if number is not None:
        part = _select_part(entry, number)
    elif if_range_matches(call.request.headers, headers["ETag"]):
        part = parse_range(call.request)
    else:
        part = _WHOLE_OBJECT
    start, stop = (0, entry.size) if part.range is None else _resolve_range(call, part.range, entry.size)
    status = apply_range_to_response(call.request, headers, part, start, stop, entry.size)
    return Response(status=status, headers=headers)


def _resolve_range(call: S3Call, byte_range: ByteRange, size: int) -> tuple[int, int]:
    """Return the offsets [start, stop) of a range, or raise InvalidRange. An empty object has no valid range."""
    try:
        offsets = byte_range.resolve(size)
    except errors.RangeNotSatisfiable:
        offsets = None
    if offsets is None:
        raise invalid_range_error(size, call.request.header("Range"))
    return offsets


async def get_object_attributes(call: S3Call) -> Response:
    requested = {name.strip() for name in call.request.header("x-amz-object-attributes").split(",")} - {""}
    known = {"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"}
    if not requested or requested - known:
        raise S3Error("InvalidArgument", "Invalid attribute name specified.")
    entry = await stat_object(call)
    if evaluate_read_conditions(call.request.headers, entry):
        raise S3Error("NotModified")
    sums, sizes = attributes.stored_checksums(entry), attributes.part_sizes(entry)
    content: dict[str, Value] = {}
    if "ETag" in requested:
        content["ETag"] = sums.etag
    if "Checksum" in requested and sums.algorithm:
        content["Checksum"] = {
            **sums.xml_elements,
            checksums.xml_element_name(sums.algorithm): sums.checksum.partition("-")[0],
        }
    if "ObjectParts" in requested and sizes:
        limit = call.request.header("x-amz-max-parts") or "1000"
        marker = call.request.header("x-amz-part-number-marker") or "0"
        if not (is_digits(limit) and is_digits(marker)):
            raise S3Error(
                "InvalidArgument", "x-amz-max-parts and x-amz-part-number-marker must be non-negative integers"
            )
        shown = sizes[int(marker) :][: int(limit)]
        following = int(marker) + len(shown)
        content["ObjectParts"] = {
            "PartsCount": len(sizes),
            "PartNumberMarker": int(marker),
            "NextPartNumberMarker": following,
            "MaxParts": int(limit),
            "IsTruncated": following < len(sizes),
            "Part": [
                {
                    "PartNumber": number,
                    "Size": size,
                    **(attributes.part_checksums(entry, number) or Checksums("")).part_xml_elements,
                }
                for number, size in enumerate(shown, int(marker) + 1)
            ],
        }
    if "StorageClass" in requested:
        content["StorageClass"] = "STANDARD"
    if "ObjectSize" in requested:
        content["ObjectSize"] = entry.size
    headers = {"Last-Modified": http_date(entry.modified_ms // 1000)}
    return xml_response("GetObjectAttributesResponse", content, headers=headers | await call.version_header(entry))


async def get_tagging(call: S3Call) -> Response:
    entry = await stat_object(call.for_lookups())
    return xml_response("Tagging", tag_set_xml(attributes.stored_tags(entry)), headers=await call.version_header(entry))


def tag_set_xml(tags: dict[str, str]) -> Value:
    return {"TagSet": {"Tag": [{"Key": key, "Value": value} for key, value in tags.items()]}}


def parse_tagging(document: Element, limit: int = limits.S3_TAGS_MAX) -> dict[str, str]:
    """Return the tags in a Tagging document. More than ``limit`` tags are an error."""
    found = document.find("TagSet")
    if found is None:
        raise S3Error("MalformedXML", f"{document.name} requires a TagSet element")
    return parse_tag_set(found, limit)


def parse_tag_set(element: Element, limit: int) -> dict[str, str]:
    pairs = [(tag.required_text("Key"), tag.required_text("Value")) for tag in element.find_all("Tag")]
    if len(dict(pairs)) != len(pairs):
        raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key")
    return attributes.validate_tags(dict(pairs), limit)


async def put_tagging(call: S3Call) -> Response:
    return await _set_tags_and_respond(call, parse_tagging(await call.read_xml_body("Tagging")), 200)


async def delete_tagging(call: S3Call) -> Response:
    return await _set_tags_and_respond(call, {}, 204)


async def _set_tags_and_respond(call: S3Call, tags: dict[str, str], status: int) -> Response:
    changes = {**attributes.changes_to_remove_tags(), **attributes.tags_to_metadata(tags)}
    while True:
        entry = await stat_object(call.for_lookups())
        headers = await call.version_header(entry)
        try:
            if isinstance(entry, Version) and entry.until is not None:
                await call.store.history.tag(call.path, call.request.query.get_text("versionId"), tags)
            else:
                fitting = attributes.drop_part_checksums_if_too_big(entry.metadata, changes)
                await call.store.set_metadata(call.path, fitting, if_match=entry.revision)
        except errors.PreconditionFailed:  # the object has changed, so another version may be current
            continue
        except errors.NotFound:
            raise await call.not_found_error(
                "NoSuchVersion" if "versionId" in call.request.query else "NoSuchKey"
            ) from None
        except RaftfsError as error:
            raise to_s3_error(error) from None
        return Response(status=status, headers=headers)
