"""The operations that put, get and describe objects and their tags."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.client.http.pending_write import PendingWrite
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.http.request import is_digits
from raftfs.http.response import http_date
from raftfs.models import Entry, Version
from raftfs.s3.body import VerifiedBody
from raftfs.s3.bucket_settings import NULL_ID, BucketSettings
from raftfs.s3.call import S3Call, object_path, xml_response
from raftfs.s3.conditions import WriteCondition, etag_matches, evaluate_read_conditions, write_condition
from raftfs.s3.operations import public_access, writing
from raftfs.s3.operations.object_versions import start_version_download, stat_version
from raftfs.s3.protocol import attributes, checksums, lock_headers
from raftfs.s3.protocol.attributes import Checksums, StoredObject
from raftfs.s3.protocol.errors import S3Error, invalid_range_error, not_implemented_error, to_s3_error
from raftfs.s3.protocol.request import S3Request
from raftfs.s3.protocol.xml import Element, Value

_RANGE_PATTERN: Final = re.compile(r"bytes=([0-9]{1,18})?-([0-9]{1,18})?")
_RESPONSE_OVERRIDES: Final = {
    "response-cache-control": "Cache-Control", "response-content-disposition": "Content-Disposition",
    "response-content-encoding": "Content-Encoding", "response-content-language": "Content-Language",
    "response-content-type": "Content-Type", "response-expires": "Expires",
}  # fmt: skip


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
    is_public = await public_access.prepare_acl_before_write(call)
    if not call.is_directory_key:
        written = await writing.put_body(call, content, content_type, metadata, await write_condition(call))
        if is_public:
            await public_access.make_public(call, call.path, written.revision)
        return await _put_response(call, written)
    if content.size or await content.read():
        raise writing.directory_with_content_error(call)
    await writing.create_directory_key(call, content_type, metadata, await write_condition(call))
    return Response(headers=checksum_headers(attributes.build_checksums(content.md5, content.checksum)))


async def finish_pending_put(call: S3Call, new: writing.BufferedObject, pending: PendingWrite) -> Response:
    """Complete a PutObject that the fast path has sent to the leader."""
    return await _put_response(call, await writing.put_buffered(call, new, WriteCondition(), pending))


async def put_private_object(call: S3Call, new: writing.BufferedObject) -> Response:
    """Complete a PutObject with a private ACL that the fast path has read, but not sent."""
    await public_access.prepare_acl_before_write(call)
    return await _put_response(call, await writing.put_buffered(call, new, WriteCondition()))


async def _put_response(call: S3Call, written: writing.WriteResult) -> Response:
    headers = await call.headers_after_write(written.revision, written.size, written.metadata)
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
    if sums.algorithm and _is_checksum_requested(request):
        headers |= sums.headers
    if request.query_text and not _RESPONSE_OVERRIDES.keys().isdisjoint(request.query):
        for parameter, name in _RESPONSE_OVERRIDES.items():
            if value := request.query.get(parameter):
                headers[name] = attributes.encode_header_value(value)
    headers |= settings.version_header(entry)
    if settings.lifecycle.version and not (isinstance(entry, Version) and entry.until is not None):
        headers |= settings.lifecycle.expiration_header(request.key, entry.size, entry.metadata, entry.modified_ms)
    if isinstance(entry, Entry) and entry.object_lock is not None:  # nodes send no locked version as a FramedEntry
        headers |= lock_headers.response_headers(entry.object_lock)
    return headers


class RequestedRange(NamedTuple):
    """The requested part of an object. ``range`` is a Range header value, or None for the whole object. For a request
    by part number, ``part_count`` is the number of parts and ``sums`` holds the part's checksum."""

    range: str | None = None
    part_count: int = 0
    sums: Checksums | None = None


_WHOLE_OBJECT: Final = RequestedRange()


async def get_object(call: S3Call) -> Response:
    if call.is_directory_key:
        return await head_object(call)  # a directory has no content
    part = await _parse_range_or_part_number(call)
    entry, download = await start_version_download(call, part.range)
    try:
        headers = object_headers(call.request, entry, await call.bucket_cache.read(call.bucket_path))
        if evaluate_read_conditions(call.request.headers, entry):
            await download.aclose()
            return _not_modified_response(headers)
        if part.range is not None and not entry.size:
            raise invalid_range_error(0, part.range)
    except BaseException:
        await download.aclose()
        raise
    status = apply_range_to_response(call.request, headers, part, download.start, download.stop, entry.size)
    return Response(
        download.as_bytes_or_stream(takes_sockets=call.request.takes_sockets), status=status, headers=headers
    )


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


async def stat_object(
    call: S3Call, bucket: str | None = None, key: str | None = None, version: str | None = None
) -> Entry:
    """Return a version of an object, by default the one that the request names. A key that ends with a slash exists if
    its directory is empty or has metadata."""
    if bucket is None or key is None:
        bucket, key, version = call.bucket, call.key, call.request.query.get("versionId")
    path = object_path(bucket, key)
    if not key.endswith("/"):
        return await stat_version(call, path, version)
    if version not in (None, NULL_ID):
        raise S3Error("NoSuchVersion", Key=key)
    try:
        found = await call.store.first_entry_in_key_order(path)
    except (errors.NotFound, errors.NotADirectory):
        found = None
    except RaftfsError as error:
        raise to_s3_error(error) from None
    if found is None or found.path != path or found.type != "directory":
        raise await call.not_found_error(bucket=bucket)
    return found


def parse_range(request: S3Request) -> RequestedRange:
    """Return the part that the Range header selects. Like AWS, ignore a header that is not a single valid range."""
    text = request.headers.get("Range")
    match = None if text is None else _RANGE_PATTERN.fullmatch(text.strip())
    if match is None or (match[1] is None and match[2] is None):
        return _WHOLE_OBJECT
    if match[1] is not None and match[2] is not None and int(match[2]) < int(match[1]):
        return _WHOLE_OBJECT
    return RequestedRange(match[0])


async def _parse_range_or_part_number(call: S3Call) -> RequestedRange:
    if call.request.query.get("partNumber") is None:
        requested = parse_range(call.request)
        if_range = call.request.headers.get("If-Range")  # a date is too imprecise, so it never matches
        if requested.range is None or if_range is None:
            return requested
        is_unchanged = etag_matches(if_range, attributes.stored_checksums(await stat_object(call)).etag)
        return requested if is_unchanged else _WHOLE_OBJECT
    if "Range" in call.request.headers:
        raise S3Error("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
    number = call.part_number
    entry = await stat_object(call)
    sizes = attributes.part_sizes(entry)
    if number > max(1, len(sizes)):
        raise S3Error("InvalidPartNumber", ActualPartCount=str(max(1, len(sizes))), PartNumberRequested=str(number))
    if not sizes or not entry.size:
        return RequestedRange(None if not entry.size else f"bytes=0-{entry.size - 1}", len(sizes))
    start = sum(sizes[: number - 1])
    part = f"bytes={start}-{start + sizes[number - 1] - 1}"
    return RequestedRange(part, len(sizes), attributes.part_checksums(entry, number))


async def head_object(call: S3Call) -> Response:
    part, entry = await _parse_range_or_part_number(call), await stat_object(call)
    headers = object_headers(call.request, entry, await call.bucket_cache.read(call.bucket_path))
    if evaluate_read_conditions(call.request.headers, entry):
        return _not_modified_response(headers)
    start, stop = (0, entry.size) if part.range is None else _resolve_range(part.range, entry)
    status = apply_range_to_response(call.request, headers, part, start, stop, entry.size)
    return Response(status=status, headers=headers)


def _resolve_range(byte_range: str, entry: Entry) -> tuple[int, int]:
    """Return the offsets [start, stop) that a Range header value selects, or raise InvalidRange."""
    match = _RANGE_PATTERN.fullmatch(byte_range)
    assert match is not None
    first, last, size = match[1], match[2], entry.size
    start = max(0, size - int(last)) if first is None else int(first)
    stop = size if first is None or last is None else min(size, int(last) + 1)
    if start >= stop:
        raise invalid_range_error(size, byte_range)
    return start, stop


async def get_object_attributes(call: S3Call) -> Response:
    requested = {name.strip() for name in call.request.header("x-amz-object-attributes").split(",")} - {""}
    known = {"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"}
    if not requested or requested - known:
        raise S3Error("InvalidArgument", "Invalid attribute name specified.")
    entry = await stat_object(call)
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
            "PartsCount": len(sizes), "PartNumberMarker": int(marker), "NextPartNumberMarker": following,
            "MaxParts": int(limit), "IsTruncated": following < len(sizes),
            "Part": [
                {"PartNumber": number, "Size": size,
                    **(attributes.part_checksums(entry, number) or Checksums("")).part_xml_elements}
                for number, size in enumerate(shown, int(marker) + 1)
            ],
        }  # fmt: skip
    if "StorageClass" in requested:
        content["StorageClass"] = "STANDARD"
    if "ObjectSize" in requested:
        content["ObjectSize"] = entry.size
    headers = {"Last-Modified": http_date(entry.modified_ms // 1000)}
    return xml_response("GetObjectAttributesResponse", content, headers=headers | await call.version_header(entry))


async def get_tagging(call: S3Call) -> Response:
    entry = await stat_object(call)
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
        entry = await stat_object(call)
        if isinstance(entry, Version) and entry.until is not None:
            raise not_implemented_error("changing tags of an old version")
        try:
            await call.store.set_metadata(
                call.path, attributes.drop_part_checksums_if_too_big(entry.metadata, changes), if_match=entry.revision
            )
        except errors.PreconditionFailed:  # the object has changed, so this version may no longer be current
            continue
        except errors.NotFound:
            raise await call.not_found_error() from None
        except RaftfsError as error:
            raise to_s3_error(error) from None
        return Response(status=status, headers=await call.version_header(entry))
