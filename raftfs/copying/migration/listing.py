"""Lists the buckets of the source, and the keys of a bucket with their versions and delete markers."""

import asyncio
import heapq
from collections.abc import AsyncGenerator, Mapping
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, unquote_plus
from xml.etree import ElementTree

from multidict import CIMultiDict

from raftfs.copying.migration.source import S3Source, SourceError

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_VERSION_CURSOR: Final = {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"}
_OBJECT_CURSOR: Final = {"continuation-token": "NextContinuationToken"}
"""Parameter of the next request → element of the response."""


class ListedVersion(NamedTuple):
    """A version or a delete marker. ``id`` is None in a bucket that never had versioning. Only MinIO lists ``headers``
    and ``tags``; the headers are incomplete, but they reveal a change without a request for each version."""

    key: str
    id: str | None
    is_marker: bool
    is_latest: bool
    modified_ms: int
    size: int
    etag: str
    headers: CIMultiDict[str] | None
    tags: dict[str, str]


class Page(NamedTuple):
    versions: list[ListedVersion]
    directories: list[str]
    next_cursor: dict[str, str] | None


async def list_buckets(source: S3Source) -> dict[str, int]:
    """Return the creation time of each bucket that the access key may see, by name. Raises SourceError."""
    buckets = {}
    query = dict[str, str]()
    while True:
        document = _parse((await source.request("GET", "/", query)).body, "ListAllMyBucketsResult")
        if document.findtext("Owner/DisplayName") == "minio":  # a proxy may have replaced the header Server
            source.is_minio = True
        for bucket in document.iterfind("Buckets/Bucket"):
            buckets[_required(bucket, "Name")] = parse_time_ms(_required(bucket, "CreationDate"))
        token = document.findtext("ContinuationToken")
        if not token or token == query.get("continuation-token"):
            return buckets
        query = {"continuation-token": token}


async def list_keys(
    source: S3Source, bucket: str, *, is_versioned: bool, prefix: str = ""
) -> AsyncGenerator[list[ListedVersion]]:
    """Yield the versions of each key, oldest first. Raises SourceError."""
    unfinished = list[ListedVersion]()
    scope = {"prefix": prefix} if prefix else {}
    request = asyncio.ensure_future(read_page(source, bucket, scope, is_versioned))
    try:
        while True:
            page = await request
            if page.next_cursor is not None:
                request = asyncio.ensure_future(read_page(source, bucket, scope | page.next_cursor, is_versioned))
            for version in page.versions:
                if unfinished and unfinished[0].key != version.key:
                    yield _oldest_first(unfinished)
                    unfinished = []
                unfinished.append(version)
            if page.next_cursor is None:
                break
    finally:
        request.cancel()
        await asyncio.gather(request, return_exceptions=True)
    if unfinished:
        yield _oldest_first(unfinished)


def _oldest_first(listed: list[ListedVersion]) -> list[ListedVersion]:
    """The listing's order counts, because times can be equal or out of order. But some stores list the delete markers
    apart from the versions, so two such groups are merged by time."""
    newest_first = list({version.id: version for version in listed}.values())
    groups = [list(group) for _, group in groupby(newest_first, lambda version: version.is_marker)]
    if len(groups) == 2:
        newest_first = list(heapq.merge(*groups, key=lambda version: -version.modified_ms))
    newest_first.sort(key=lambda version: not version.is_latest)
    return newest_first[::-1]


async def read_page(source: S3Source, bucket: str, parameters: Mapping[str, str], is_versioned: bool) -> Page:
    query = {"encoding-type": "url", **parameters}
    query |= {"versions": ""} if is_versioned else {"list-type": "2"}
    root = "ListVersionsResult" if is_versioned else "ListBucketResult"
    document = None
    if source.is_minio:
        try:
            document = _parse((await source.request("GET", f"/{bucket}", query | {"metadata": "true"})).body, root)
        except SourceError as error:  # MinIO names elements after metadata keys, which need not be valid in XML
            if error.code != "MalformedResponse":
                raise
    if document is None:
        document = _parse((await source.request("GET", f"/{bucket}", query)).body, root)
    is_encoded = document.findtext("EncodingType") == "url"
    versions = [
        _parse_version(element, is_encoded=is_encoded, is_versioned=is_versioned)
        for element in document
        if element.tag in ("Version", "DeleteMarker", "Contents")
    ]
    versions.sort(key=lambda version: version.key)
    directories = [_required(element, "Prefix") for element in document.iterfind("CommonPrefixes")]
    if is_encoded:
        directories = list(map(unquote_plus, directories))
    if _required(document, "IsTruncated") != "true":
        return Page(versions, directories, None)
    next_cursor = {}
    for parameter, name in (_VERSION_CURSOR if is_versioned else _OBJECT_CURSOR).items():
        if value := document.findtext(name):
            next_cursor[parameter] = unquote_plus(value) if is_encoded and parameter == "key-marker" else value
    if next_cursor.items() <= parameters.items():
        raise malformed_response("the listing is truncated, but does not advance")
    return Page(versions, directories, next_cursor)


def _parse_version(element: ElementTree.Element, *, is_encoded: bool, is_versioned: bool) -> ListedVersion:
    key = _required(element, "Key")
    is_marker = element.tag == "DeleteMarker"
    size = "0" if is_marker else _required(element, "Size")
    if not size.isdecimal():
        raise malformed_response(f"{size!r} is not a size")
    headers = None
    if (metadata := element.find("UserMetadata")) is not None:
        headers = CIMultiDict((child.tag, child.text or "") for child in metadata)
    tags = element.findtext("UserTags")
    return ListedVersion(
        key=unquote_plus(key, errors="surrogateescape") if is_encoded else key,
        id=(element.findtext("VersionId") or "null") if is_versioned else None,
        is_marker=is_marker,
        is_latest=not is_versioned or element.findtext("IsLatest") == "true",
        modified_ms=parse_time_ms(_required(element, "LastModified")),
        size=int(size),
        etag=(element.findtext("ETag") or "").strip('"'),
        headers=headers,
        tags=dict(parse_qsl(tags, keep_blank_values=True)) if tags else {},
    )


def _parse(body: bytes, root: str) -> ElementTree.Element:
    """Parse a response, and remove the namespaces from its names."""
    try:
        document = ElementTree.fromstring(body)
    except ElementTree.ParseError:
        raise malformed_response("it is not XML") from None
    for element in document.iter():
        element.tag = element.tag.rpartition("}")[2]
    if document.tag != root:
        raise malformed_response(f"it is not a {root}")
    return document


def _required(element: ElementTree.Element, name: str) -> str:
    text = element.findtext(name)
    if text is None:
        raise malformed_response(f"{element.tag} lacks the element {name}")
    return text


def parse_time_ms(text: str) -> int:
    """Return an ISO 8601 time as milliseconds since the Unix epoch. Raises SourceError."""
    try:
        return max(0, (datetime.fromisoformat(text) - _EPOCH) // timedelta(milliseconds=1))
    except ValueError, TypeError:
        raise malformed_response(f"{text!r} is not a time") from None


def malformed_response(reason: str) -> SourceError:
    return SourceError(200, "MalformedResponse", f"the response is not valid in S3: {reason}")
