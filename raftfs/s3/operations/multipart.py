"""Multipart uploads.

All state is kept in the cluster as unfinished store uploads, so any gateway can continue a multipart upload, and an
abandoned one expires like any other upload (``upload_expiry_s``). The store uploads are named after the upload id:

- ``s3u-ID``: the multipart upload itself, with the metadata of the future object
- ``s3b-ID-RANDOM``: the data of a part
- ``s3p-ID-NUMBER-RANDOM``: the location and checksums of a part; the newest one for each number wins
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import secrets
import time
from collections.abc import AsyncIterator, Iterable
from datetime import UTC, datetime
from typing import Final, NamedTuple

from multidict import CIMultiDict

from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.http.request import is_digits
from raftfs.models import UploadEntry
from raftfs.models.transactions import ComposeOperation, FilePart
from raftfs.net.tokens import make_upload_name
from raftfs.s3.call import OWNER_ELEMENT, PARTS_MAX, Call, answer, directory_of, translated
from raftfs.s3.conditions import condition_of_write, read_date
from raftfs.s3.operations import public_access
from raftfs.s3.operations.copying import Source, read_sums
from raftfs.s3.operations.listing import KeyEncoder
from raftfs.s3.operations.writing import compose, no_content
from raftfs.s3.protocol import attributes, checksums
from raftfs.s3.protocol.attributes import Sums
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.xml import Element, Value, from_ms

PART_BYTES_MIN: Final = 5 * 1024 * 1024
PART_BYTES_MAX: Final = 5 * 1024**3
_UPLOADS_MAX: Final = 1000
_ID: Final = re.compile(r"[A-Za-z0-9_-]{32}")
_ALGORITHM: Final = "s3:algorithm"
_MADE: Final = "s3:made"
_PUBLIC: Final = "s3:public"
_CONDITIONS: Final = {"s3:if-match": "If-Match", "s3:if-none-match": "If-None-Match"}
"""Metadata key → header. These are stored because some clients send them only when they create the upload."""
_DROPS_AT_ONCE: Final = 8
_RANGE: Final = re.compile(r"bytes=([0-9]{1,18})-([0-9]{1,18})")


class Part(NamedTuple):
    """A part of a multipart upload. ``source`` locates its data; ``sequence`` increases with each part uploaded."""

    number: int
    size: int
    sums: Sums
    part: FilePart
    made_ms: int
    order: int


class Upload(NamedTuple):
    """A multipart upload. ``algorithm`` and ``checksum_type`` describe the object's checksum and are empty without one.
    ``conditions`` holds the conditional headers that were sent when the upload was created."""

    id: str
    metadata: dict[str, str]
    content_type: str
    algorithm: str
    kind: str
    made_ms: int
    conditions: dict[str, str]
    is_public: bool


def _upload(entry: UploadEntry) -> Upload:
    metadata = dict(entry.metadata)
    content_type = metadata.pop(attributes.TYPE, attributes.TYPE_DEFAULT)
    algorithm, _, kind = metadata.pop(_ALGORITHM, "").partition(" ")
    made_ms = int(metadata.pop(_MADE, 0))
    is_public = metadata.pop(_PUBLIC, "") != ""
    conditions = {header: metadata.pop(key) for key, header in _CONDITIONS.items() if key in metadata}
    return Upload(
        entry.name.removeprefix("s3u-"), metadata, content_type, algorithm, kind, made_ms, conditions, is_public
    )


async def _find(call: Call) -> Upload:
    """Return the upload that the request names, or raise NoSuchUpload."""
    name = call.request.query.text("uploadId")
    if _ID.fullmatch(name) and not call.is_folder:
        async for entry in _list_uploads(call, f"s3u-{name}"):
            if entry.path == call.path:  # the listing also includes uploads below the path
                return _upload(entry)
    await call.require_bucket()
    raise S3Error("NoSuchUpload", UploadId=name)


async def _list_uploads(call: Call, beginning: str, path: str | None = None) -> AsyncIterator[UploadEntry]:
    """Yield the unfinished store uploads whose names start with ``prefix``, at or below ``path`` or the object."""
    after = ""
    while True:
        try:
            page = await call.store.uploads_page(path or call.path, beginning=beginning, after=after)
        except RaftfsError as error:
            raise from_store(error) from None
        for entry in page.uploads:
            yield entry
        if page.next is None:
            return
        after = page.next


async def _parts(call: Call, upload: str) -> dict[int, Part]:
    """Return the newest part for each part number, sorted by number."""
    found: dict[int, Part] = {}
    async for entry in _list_uploads(call, f"s3p-{upload}-"):
        part = _part(entry)
        if part.number not in found or found[part.number].order <= part.order:
            found[part.number] = part
    return dict(sorted(found.items()))


def _part(entry: UploadEntry) -> Part:
    said = entry.metadata
    part, sums = FilePart.model_validate_json(said["part"]), Sums(*said["sums"].split(" "))
    return Part(int(said["number"]), int(said["size"]), sums, part, int(said["made"]), entry.expires_ms)


async def create(call: Call) -> Response:
    if call.is_folder:
        raise no_content(call)
    metadata = {
        **attributes.requested_metadata(call.request),
        attributes.TYPE: attributes.content_type(call.request),
        _MADE: _now_ms(),
        **{key: call.request.headers[header] for key, header in _CONDITIONS.items() if header in call.request.headers},
        **({_PUBLIC: "true"} if await public_access.prepare(call) else {}),
    }
    headers = {}
    if call.request.header("x-amz-checksum-type") and not call.request.header("x-amz-checksum-algorithm"):
        raise S3Error("InvalidRequest", "x-amz-checksum-type requires x-amz-checksum-algorithm")
    if text := call.request.header("x-amz-checksum-algorithm"):
        algorithm = checksums.known(text)
        kind = call.request.header("x-amz-checksum-type").upper() or checksums.default_type(algorithm)
        checksums.check_type(algorithm, kind)
        metadata[_ALGORITHM] = f"{algorithm} {kind}"
        headers = {"x-amz-checksum-algorithm": algorithm.upper(), "x-amz-checksum-type": kind}
    await call.require_bucket()
    await condition_of_write(call)
    name = make_upload_name()
    with translated(call.key):
        await call.store.begin_upload(f"s3u-{name}", call.path, metadata)
    content = {"Bucket": call.bucket, "Key": call.key, "UploadId": name}
    return answer("InitiateMultipartUploadResult", content, headers=headers)


def _now_ms() -> str:
    return str(time.time_ns() // 1_000_000)


async def upload_part(call: Call) -> Response:
    number, upload = call.part_number, await _find(call)
    content = call.content(upload.algorithm or None)
    if content.size is None:
        raise S3Error("MissingContentLength")
    if content.size > PART_BYTES_MAX:
        raise S3Error("EntityTooLarge", ProposedSize=str(content.size), MaxSizeAllowed=str(PART_BYTES_MAX))
    if upload.algorithm and content.algorithm != upload.algorithm:
        raise S3Error(
            "InvalidRequest", f"Checksum Type mismatch occurred, expected checksum Type: {upload.algorithm}, actual "
            f"checksum Type: {content.algorithm}",
        )  # fmt: skip
    held = await _store_bytes(call, upload.id, content.pieces(), content.size)
    sums = attributes.sums_of(content.md5, content.checksum)
    await _store_part(call, upload.id, number, content.size, sums, FilePart(upload=held))
    return Response(headers={"ETag": f'"{sums.etag}"', **sums.headers})


async def _store_bytes(call: Call, upload: str, pieces: AsyncIterator[bytes], size: int) -> str:
    """Store the data of a part and return the name of the store upload that holds it."""
    name = f"s3b-{upload}-{secrets.token_hex(8)}"
    try:
        with translated(call.key):
            await call.store.hold(name, call.path, pieces, size)
    except S3Error as error:
        if error.status < 500:
            await call.store.drop(name)
        raise
    return name


async def _store_part(call: Call, upload: str, number: int, size: int, sums: Sums, part: FilePart) -> None:
    """Record a part whose data is durable, in the metadata of a store upload that is never completed."""
    name = f"s3p-{upload}-{number:05}-{secrets.token_hex(8)}"
    metadata = {
        "number": str(number), "size": str(size), "sums": " ".join(filter(None, sums)),
        "part": part.model_dump_json(exclude_defaults=True), "made": _now_ms(),
    }  # fmt: skip
    with translated(call.key):
        await call.store.begin_upload(name, call.path, metadata)


async def copy_part(call: Call) -> Response:
    """Create a part from another object without copying data. The data is read only to compute a checksum."""
    number, upload, source = call.part_number, await _find(call), Source(call)
    entry = await source.stat(call)
    start, stop = 0, entry.size
    if text := call.request.header("x-amz-copy-source-range"):
        match = _RANGE.fullmatch(text)
        if match is None or not int(match[1]) <= int(match[2]) < entry.size:
            raise S3Error("InvalidArgument", f"Range specified is not valid for source object of size: {entry.size}")
        start, stop = int(match[1]), int(match[2]) + 1
    if stop - start > PART_BYTES_MAX:
        raise S3Error("InvalidRequest", "The specified copy source is larger than the maximum allowable size")
    part = source.part(entry, start, stop)
    sums = await _sums_of(call, part, upload.algorithm)
    await _store_part(call, upload.id, number, stop - start, sums, part)
    content: Value = {"LastModified": from_ms(entry.modified_ms), "ETag": f'"{sums.etag}"', **sums.part_elements}
    return answer("CopyPartResult", content, headers=await source.version_header(call, entry))


async def _sums_of(call: Call, part: FilePart, algorithm: str) -> Sums:
    """Return the ETag and checksum of a copied part. Without a checksum algorithm the data is not read, and the ETag
    has a form that clients do not mistake for an MD5."""
    if not algorithm:
        return Sums(hashlib.md5(part.model_dump_json().encode(), usedforsecurity=False).hexdigest() + "-0")
    return await read_sums(call, part, algorithm)


async def list_parts(call: Call) -> Response:
    query, encoder, upload = call.request.query, KeyEncoder(call, exact=False), await _find(call)
    limit, marker = query.number("max-parts", 1000, 1000), query.number("part-number-marker", 0, PARTS_MAX)
    following = [part for part in (await _parts(call, upload.id)).values() if part.number > marker]
    shown = following[:limit]
    return answer("ListPartsResult", {
        "Bucket": call.bucket, "Key": encoder.encode(call.key), "UploadId": upload.id, "PartNumberMarker": marker,
        "NextPartNumberMarker": shown[-1].number if shown else 0, "MaxParts": limit,
        "IsTruncated": len(following) > len(shown), "EncodingType": encoder.encoding or None,
        "Part": [
            {"PartNumber": part.number, "LastModified": from_ms(part.made_ms), "ETag": f'"{part.sums.etag}"',
             "Size": part.size, **part.sums.part_elements} for part in shown
        ],
        "Initiator": OWNER_ELEMENT, "Owner": OWNER_ELEMENT, "StorageClass": "STANDARD",
        "ChecksumAlgorithm": upload.algorithm.upper() or None, "ChecksumType": upload.kind or None,
    })  # fmt: skip


async def list_uploads(call: Call) -> Response:
    query, encoder = call.request.query, KeyEncoder(call, exact=False)
    prefix, delimiter = query.text("prefix"), query.text("delimiter")
    key_marker, id_marker = query.text("key-marker"), query.text("upload-id-marker")
    limit = query.number("max-uploads", _UPLOADS_MAX, _UPLOADS_MAX)
    await call.require_bucket()
    above = len(call.bucket_path) + 1
    folder = directory_of(call.bucket, prefix)  # works with access to only a part of the bucket
    found = []
    if folder is not None:
        found = [(entry.path[above:], _upload(entry), entry) async for entry in _list_uploads(call, "s3u-", folder)]
    found.sort(key=lambda each: (each[0], each[2].expires_ms, each[1].id))
    shown: list[Value] = []
    prefixes: list[str] = []
    last, truncated = ("", ""), False
    for key, upload, _ in found:
        if not key.startswith(prefix) or key < key_marker or (key == key_marker and not id_marker):
            continue
        if key == key_marker and not _is_after(found, key, upload.id, id_marker):
            continue
        begin, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
        common = prefix + begin + delimiter
        if is_common and (common in prefixes or common == key_marker):
            continue
        if len(shown) + len(prefixes) >= limit:
            truncated = True
            break
        last = (common, "") if is_common else (key, upload.id)
        if is_common:
            prefixes.append(common)
            continue
        shown.append({
            "Key": encoder.encode(key), "UploadId": upload.id, "Initiator": OWNER_ELEMENT, "Owner": OWNER_ELEMENT,
            "StorageClass": "STANDARD", "Initiated": from_ms(upload.made_ms),
            "ChecksumAlgorithm": upload.algorithm.upper() or None, "ChecksumType": upload.kind or None,
        })  # fmt: skip
    return answer("ListMultipartUploadsResult", {
        "Bucket": call.bucket, "KeyMarker": encoder.encode(key_marker), "UploadIdMarker": id_marker,
        "NextKeyMarker": encoder.encode(last[0]) if truncated else None,
        "NextUploadIdMarker": last[1] if truncated else None,
        "Prefix": encoder.encode(prefix), "Delimiter": encoder.encode(delimiter) or None, "MaxUploads": limit,
        "IsTruncated": truncated, "EncodingType": encoder.encoding or None, "Upload": shown,
        "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in prefixes],
    })  # fmt: skip


def _is_after(found: list[tuple[str, Upload, UploadEntry]], key: str, upload: str, marker: str) -> bool:
    """Return True if ``upload`` is listed after the upload ``marker`` of the same key."""
    order = [each[1].id for each in found if each[0] == key]
    return marker not in order or order.index(upload) > order.index(marker)


async def abort(call: Call) -> Response:
    upload, header = await _find(call), "x-amz-if-match-initiated-time"
    if (text := call.request.headers.get(header)) is not None:
        made = datetime.fromtimestamp(upload.made_ms // 1000, UTC)
        if read_date(text) != made:
            raise S3Error("PreconditionFailed", Condition=header)
    await call.store.drop(f"s3u-{upload.id}")
    await _forget(call, upload.id)
    return Response(status=204)


async def _forget(call: Call, upload: str) -> None:
    """Delete the parts of a completed or aborted upload."""
    turns = asyncio.Semaphore(_DROPS_AT_ONCE)

    async def drop(name: str) -> None:
        async with turns:
            await call.store.drop(name)

    names = [entry.name for kind in ("s3p", "s3b") async for entry in _list_uploads(call, f"{kind}-{upload}-")]
    await asyncio.gather(*map(drop, names))


async def complete(call: Call) -> Response:
    document = await call.document("CompleteMultipartUpload", is_summed=False)
    wanted = document.all("Part")
    try:
        upload = await _find(call)
    except S3Error as error:
        return await _answer_repeated(call, error)
    if not any(header in call.request.headers for header in _CONDITIONS.values()):
        call.request.headers = CIMultiDict([*call.request.headers.items(), *upload.conditions.items()])
    condition = await condition_of_write(call)
    parts = _choose_parts(wanted, await _parts(call, upload.id), upload)
    sums, size = _join_sums(call, upload, parts), sum(part.size for part in parts)
    if (said := call.request.header("x-amz-mp-object-size")) and said != str(size):
        raise S3Error("InvalidRequest", f"The object is {size} bytes long, but x-amz-mp-object-size is {said}")
    metadata = {
        **upload.metadata, **attributes.with_sums(sums, size),
        **attributes.with_parts([(part.size, part.sums) for part in parts], upload.id),
    }  # fmt: skip
    kept = {key: value for key, value in attributes.make_room({}, metadata).items() if value is not None}
    whole = ComposeOperation(
        path=call.path, parts=[each.part for each in parts], content_type=upload.content_type, metadata=kept,
        parents=True,
    )  # fmt: skip
    revision = await compose(call, whole, condition)
    if upload.is_public:
        await public_access.publish(call, call.path, revision)
    await call.store.drop(f"s3u-{upload.id}")
    call.later(_forget(call, upload.id))
    return _completed(call, sums, await call.written_header(revision))


def _completed(call: Call, sums: Sums, headers: dict[str, str]) -> Response:
    place = {"Location": call.location, "Bucket": call.bucket, "Key": call.key}
    content = {**place, "ETag": f'"{sums.etag}"', **sums.elements}
    return answer("CompleteMultipartUploadResult", content, headers=headers)


async def _answer_repeated(call: Call, error: S3Error) -> Response:
    """Repeat a lost completion response. Raise ``error`` if this upload did not create the object."""
    try:
        entry = await call.stat()
    except S3Error:
        raise error from None
    if attributes.upload_of(entry) != call.request.query.text("uploadId"):
        raise error
    return _completed(call, attributes.sums(entry), await call.written_header(entry.contents_revision))


def _choose_parts(wanted: Iterable[Element], there: dict[int, Part], upload: Upload) -> list[Part]:
    """Validate the client's list of parts against the ``uploaded`` ones, and return the listed parts."""
    found: list[Part] = []
    for each in wanted:
        number = each.required_text("PartNumber").strip()
        if not is_digits(number) or not 1 <= int(number) <= PARTS_MAX:
            raise S3Error("InvalidArgument", f"PartNumber must be an integer between 1 and {PARTS_MAX}, inclusive")
        if found and int(number) <= found[-1].number:
            raise S3Error("InvalidPartOrder", UploadId=upload.id)
        part, etag = there.get(int(number)), each.required_text("ETag").strip().strip('"')
        if part is None or etag != part.sums.etag:
            raise S3Error("InvalidPart", UploadId=upload.id, PartNumber=number, ETag=etag)
        said = {algorithm: each.stripped_text(checksums.element(algorithm)) for algorithm in checksums.ALGORITHMS}
        if any(text and (algorithm, text) != part.sums[1:3] for algorithm, text in said.items()):
            raise S3Error("InvalidPart", UploadId=upload.id, PartNumber=number, ETag=etag)
        found.append(part)
    if not found:
        raise S3Error("MalformedXML")
    for part in found[:-1]:
        if part.size < PART_BYTES_MIN:
            raise S3Error(
                "EntityTooSmall", ProposedSize=str(part.size), MinSizeAllowed=str(PART_BYTES_MIN),
                PartNumber=str(part.number), ETag=part.sums.etag,
            )  # fmt: skip
    return found


def _join_sums(call: Call, upload: Upload, parts: list[Part]) -> Sums:
    """Compute the object's ETag and checksum from its parts. Raise S3Error if the client's checksum differs."""
    whole = hashlib.md5(
        b"".join(bytes.fromhex(part.sums.etag.partition("-")[0]) for part in parts), usedforsecurity=False
    )
    etag = f"{whole.hexdigest()}-{len(parts)}"
    said = {checksums.algorithm_of(name) or "": value for name, value in call.request.headers.items()}
    said.pop("", None)
    # A checksum that was not declared when the upload was created can still be computed from those of the parts.
    algorithm, said_kind = upload.algorithm or next(iter(said), ""), call.request.header("x-amz-checksum-type").upper()
    kind = upload.kind or (algorithm and (said_kind or checksums.default_type(algorithm)))
    is_known = not algorithm or all(part.sums.algorithm == algorithm for part in parts)
    if said.keys() - {algorithm} or said_kind not in ("", kind) or not is_known:
        raise S3Error(
            "InvalidRequest", "The checksum algorithm or type does not match that of the upload and its parts"
        )
    if not algorithm:
        return Sums(etag)
    digests = [(checksums.decode(algorithm, part.sums.checksum), part.size) for part in parts]
    checksum = checksums.joined(algorithm, kind, digests)
    if algorithm in said and said[algorithm].partition("-")[0] != checksum.partition("-")[0]:
        raise S3Error("BadDigest", f"The {algorithm} you specified did not match the calculated checksum.")
    return Sums(etag, algorithm, checksum, kind)
