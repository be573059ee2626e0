"""Object listings in S3 order, which compares whole keys byte by byte."""

from __future__ import annotations

import binascii
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs import errors, limits
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry
from raftfs.s3.call import OWNER_ELEMENT, Call, answer, directory_of
from raftfs.s3.protocol import attributes
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.xml import ListedKey, Value, from_ms

KEYS_MAX: Final = limits.S3_KEYS_MAX
LAST: Final = "\U0010ffff"
"""The highest code point, which no key contains. ``prefix + MAX_CHAR`` sorts after all keys with that prefix."""


class Found(NamedTuple):
    """One page of a listing. The next page starts after ``last_key`` (a key or common prefix; None at the end)."""

    objects: list[tuple[str, Entry]]
    prefixes: list[str]
    last: str | None


class _Keys:
    """Reads the keys of a bucket that start with ``prefix``, page by page."""

    def __init__(self, call: Call, prefix: str, *, recursive: bool) -> None:
        self._call, self._recursive = call, recursive
        folder, slash, self._name = prefix.rpartition("/")
        self._folder = folder + slash
        self._path = directory_of(call.bucket, prefix)

    async def page(self, after: str, limit: int) -> tuple[list[tuple[str, Entry]], str | None]:
        """Return up to ``limit`` objects after the key ``after``, and the last key if more follow."""
        below: str | None = None if self._folder else ""  # the bucket itself is not a key
        if after.startswith(self._folder):
            below = after[len(self._folder) :] or below
            below = "" if after == self._folder else below
        if self._path is None or (after > self._folder and not after.startswith(self._folder)):
            await self._call.require_bucket()
            return [], None
        try:
            page = await self._call.store.keys_page(
                self._path, limit=limit, recursive=self._recursive, prefix=self._name, after=below
            )
        except (errors.NotFound, errors.NotADirectory):
            await self._call.require_bucket()
            return [], None
        except RaftfsError as error:
            raise from_store(error) from None
        found = [(self._key(entry), entry) for entry in page.entries]
        return found, None if page.next is None else self._folder + page.next

    def _key(self, entry: Entry) -> str:
        if entry.path == self._path:
            return self._folder
        return entry.path[len(self._call.bucket_path) + 1 :] + ("/" if entry.type == "directory" else "")


async def find(call: Call, prefix: str, delimiter: str, after: str, limit: int) -> Found:
    """Return a page of at most ``limit`` objects and common prefixes."""
    if not limit:
        await call.require_bucket()
        return Found([], [], None)
    if delimiter not in ("", "/"):
        return await _grouped(call, prefix, delimiter, after, limit)
    found, last = await _Keys(call, prefix, recursive=not delimiter).page(after, limit)
    is_prefix = {key for key, entry in found if delimiter and entry.type == "directory" and key != prefix}
    return Found([each for each in found if each[0] not in is_prefix], sorted(is_prefix, key=str.encode), last)


async def _grouped(call: Call, prefix: str, delimiter: str, after: str, limit: int) -> Found:
    """Return a page for a delimiter other than ``/``. The store cannot group by it, so the listing skips to the end of
    each group after reading the group's first key."""
    keys, objects, prefixes = _Keys(call, prefix, recursive=True), list[tuple[str, Entry]](), list[str]()
    last: str | None = after

    def group(key: str) -> str | None:
        begin, found, _ = key[len(prefix) :].partition(delimiter)
        return prefix + begin + delimiter if found and key.startswith(prefix) else None

    if (passed := group(after)) is not None:
        last = passed + LAST
    shown, size = after, limit
    while last is not None:
        page, following = await keys.page(last, size)
        last, size = following, min(size * 8, limit)
        for key, entry in page:
            if len(objects) + len(prefixes) >= limit:
                return Found(objects, prefixes, shown)
            if (common := group(key)) is None:
                objects.append((key, entry))
                shown = key
                continue
            prefixes.append(common)
            shown, last, size = common, common + LAST, max(size // 64, 1)  # many groups: read smaller pages
            break
    return Found(objects, prefixes, None)


class KeyEncoder:
    """Encodes keys for a listing. ``encoding-type=url`` can represent characters that XML forbids. Without it they are
    replaced or, if ``exact``, written as character references, which strict parsers reject."""

    def __init__(self, call: Call, *, exact: bool = True) -> None:
        self._plain = ListedKey if exact else str
        self.encoding = call.request.query.get("encoding-type")
        if self.encoding not in (None, "", "url"):
            raise S3Error("InvalidArgument", "Invalid Encoding Method specified in Request")

    def encode(self, text: str) -> str:
        return quote(text, safe="/-_.~") if self.encoding else self._plain(text)


def object_element(key: str, entry: Entry, owner: bool) -> dict[str, Value]:
    """Return the XML elements that describe an object in a listing. ``key`` must already be encoded."""
    sums = attributes.sums(entry)
    content: dict[str, Value] = {
        "Key": key, "LastModified": from_ms(entry.modified_ms), "ETag": f'"{sums.etag}"',
        "ChecksumAlgorithm": sums.algorithm.upper() or None, "ChecksumType": sums.kind or None, "Size": entry.size,
        "StorageClass": "STANDARD",
    }  # fmt: skip
    return content | ({"Owner": OWNER_ELEMENT} if owner else {})


async def list_objects(call: Call) -> Response:
    """Handle ListObjects (version 1), which paginates by key instead of by continuation token."""
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, marker = query.text("prefix"), query.text("delimiter"), query.text("marker")
    limit = query.number("max-keys", KEYS_MAX, KEYS_MAX)
    found = await find(call, prefix, delimiter, marker, limit)
    return answer("ListBucketResult", {
        "Name": call.bucket, "Prefix": encoder.encode(prefix), "Marker": encoder.encode(marker), "MaxKeys": limit,
        "Delimiter": encoder.encode(delimiter) or None, "IsTruncated": found.last is not None,
        "EncodingType": encoder.encoding or None,
        "NextMarker": None if found.last is None or not delimiter else encoder.encode(found.last),
        "Contents": [object_element(encoder.encode(key), entry, True) for key, entry in found.objects],
        "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in found.prefixes],
    })  # fmt: skip


async def list_objects_v2(call: Call) -> Response:
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, start = query.text("prefix"), query.text("delimiter"), query.get("start-after")
    token = query.get("continuation-token")
    limit = query.number("max-keys", KEYS_MAX, KEYS_MAX)
    after = from_token(token) if token else start or ""
    found = await find(call, prefix, delimiter, after, limit)
    owner = query.text("fetch-owner").lower() == "true"
    return answer("ListBucketResult", {
        "Name": call.bucket, "Prefix": encoder.encode(prefix), "MaxKeys": limit,
        "Delimiter": encoder.encode(delimiter) or None,
        "KeyCount": len(found.objects) + len(found.prefixes), "IsTruncated": found.last is not None,
        "EncodingType": encoder.encoding or None, "ContinuationToken": token,
        "NextContinuationToken": None if found.last is None else to_token(found.last),
        "StartAfter": None if start is None else encoder.encode(start),
        "Contents": [object_element(encoder.encode(key), entry, owner) for key, entry in found.objects],
        "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in found.prefixes],
    })  # fmt: skip


def to_token(key: str) -> str:
    return urlsafe_b64encode(key.encode()).decode()


def from_token(token: str) -> str:
    """Return the key in a continuation token."""
    try:
        found = urlsafe_b64decode(token.encode("ascii")).decode()
    except (binascii.Error, ValueError):
        found = ""
    if not found or to_token(found) != token:
        raise S3Error("InvalidArgument", "The continuation token provided is incorrect")
    return found
