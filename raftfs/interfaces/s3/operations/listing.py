"""Object listings in S3 order, which compares whole keys byte by byte."""

import re
from base64 import b64decode, urlsafe_b64encode
from functools import lru_cache
from typing import Final, NamedTuple

from raftfs import errors, limits
from raftfs.common import permissions
from raftfs.common.http import Response
from raftfs.common.protocol.key_listing import KeyListingEntry
from raftfs.common.protocol.misses import miss_of
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import OWNER_ELEMENT, S3Call, directory_for_key_prefix, xml_response
from raftfs.interfaces.s3.protocol import attributes, minio_metadata
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.xml import ListedKey, RawXml, escape, format_time_ms, needs_escape, render_children
from raftfs.models import Entry, Grant

KEYS_MAX: Final = limits.S3_KEYS_MAX
MAX_CHAR: Final = "\U0010ffff"
"""The highest code point, which no key contains. ``prefix + MAX_CHAR`` sorts after all keys with that prefix."""
_OWNER_XML: Final = render_children({"Owner": OWNER_ELEMENT})
_RESERVED_CHARS: Final = re.compile(r"[^A-Za-z0-9/_.~-]+")


class ObjectPage(NamedTuple):
    """One page of a listing. The next page starts after ``last_key`` (a key or common prefix; None at the end)."""

    objects: list[tuple[str, KeyListingEntry]]
    prefixes: list[str]
    last_key: str | None


class _KeyPager:
    """Reads the keys of a bucket that start with ``prefix``, page by page."""

    def __init__(self, call: S3Call, prefix: str, *, recursive: bool) -> None:
        self._call, self._recursive = call, recursive
        directory, slash, self._name_prefix = prefix.rpartition("/")
        self._dir_prefix = directory + slash
        self._key_start = len(call.bucket) + 2  # in a path, after the bucket's name and its slashes
        self._path = directory_for_key_prefix(call.bucket, prefix)

    async def read_page(self, after: str, limit: int) -> tuple[list[tuple[str, KeyListingEntry]], str | None]:
        """Return up to ``limit`` objects after the key ``after``, and the last key if more follow."""
        start: str | None = None if self._dir_prefix else ""  # the bucket itself is not a key
        if after.startswith(self._dir_prefix):
            start = after[len(self._dir_prefix) :] or start
            start = "" if after == self._dir_prefix else start
        if self._path is None or (after > self._dir_prefix and not after.startswith(self._dir_prefix)):
            await self._call.require_bucket()
            return [], None
        try:
            page = await self._call.store.list_keys_page(
                self._path, limit=limit, recursive=self._recursive, prefix=self._name_prefix, after=start
            )
        except (errors.NotFound, errors.NotADirectory) as error:
            await self._call.require_bucket(miss_of(error))
            return [], None
        except RaftfsError as error:
            raise to_s3_error(error) from None
        key_start = self._key_start
        found = [
            (entry.path[key_start:] if entry.type == "file" else self._directory_key(entry), entry)
            for entry in page.entries
        ]
        return found, None if page.next is None else self._dir_prefix + page.next

    def _directory_key(self, entry: KeyListingEntry) -> str:
        return self._dir_prefix if entry.path == self._path else entry.path[self._key_start :] + "/"


async def list_page(call: S3Call, prefix: str, delimiter: str, after: str, limit: int) -> ObjectPage:
    """Return a page of at most ``limit`` objects and common prefixes."""
    if not limit:
        await call.require_bucket()
        return ObjectPage([], [], None)
    if delimiter not in ("", "/"):
        return await _list_page_custom_delimiter(call, prefix, delimiter, after, limit)
    found, last = await _KeyPager(call, prefix, recursive=not delimiter).read_page(after, limit)
    if not delimiter:
        return ObjectPage(found, [], last)
    prefixes = [key for key, entry in found if entry.type == "directory" and key != prefix]
    return ObjectPage([each for each in found if each[1].type == "file" or each[0] == prefix], prefixes, last)


async def _list_page_custom_delimiter(call: S3Call, prefix: str, delimiter: str, after: str, limit: int) -> ObjectPage:
    """Return a page for a delimiter other than ``/``. The store cannot group by it, so the listing skips to the end of
    each group after reading the group's first key."""
    keys, objects, prefixes = _KeyPager(call, prefix, recursive=True), list[tuple[str, KeyListingEntry]](), list[str]()
    last: str | None = after

    def common_prefix(key: str) -> str | None:
        begin, found, _ = key[len(prefix) :].partition(delimiter)
        return prefix + begin + delimiter if found and key.startswith(prefix) else None

    if (passed := common_prefix(after)) is not None:
        last = passed + MAX_CHAR
    listed, size = after, limit
    while last is not None:
        page, following = await keys.read_page(last, size)
        last, size = following, min(size * 8, limit)
        for key, entry in page:
            if len(objects) + len(prefixes) >= limit:
                return ObjectPage(objects, prefixes, listed)
            if (common := common_prefix(key)) is None:
                objects.append((key, entry))
                listed = key
                continue
            prefixes.append(common)
            listed, last, size = common, common + MAX_CHAR, max(size // 64, 1)  # many groups: read smaller pages
            break
    return ObjectPage(objects, prefixes, None)


class KeyEncoder:
    """Encodes keys for a listing. ``encoding-type=url`` can represent characters that XML forbids. Without it they are
    replaced or, if ``exact``, written as character references, which strict parsers reject."""

    def __init__(self, call: S3Call, *, exact: bool = True) -> None:
        self._as_xml_text = ListedKey if exact else str
        self.encoding = call.request.query.get("encoding-type")
        if self.encoding not in (None, "", "url"):
            raise S3Error("InvalidArgument", "Invalid Encoding Method specified in Request")

    def encode(self, text: str) -> str:
        return _RESERVED_CHARS.sub(_percent_encode, text) if self.encoding else self._as_xml_text(text)

    def to_xml(self, keys: list[str]) -> list[str]:
        """Return encoded and escaped keys. Most pages need neither, which one search over all of them shows."""
        joined = "".join(keys)
        if _RESERVED_CHARS.search(joined) if self.encoding else needs_escape(joined):
            return [escape(self.encode(key)) for key in keys]
        return keys


def _percent_encode(found: re.Match[str]) -> str:
    """Encode only the matched characters. ``urllib.parse.quote`` processes every byte of a key in Python."""
    return "%" + found[0].encode().hex("%").upper()


def object_listing_xml(key_xml: str, entry: Entry | KeyListingEntry, with_owner: bool) -> str:
    """Return the XML elements that describe an object in a listing. ``key_xml`` must be escaped already. They are
    formatted directly, because a tree of values for each of 1,000 objects costs several times the CPU time."""
    etag, algorithm, _, checksum_type = attributes.stored_checksums(entry)
    if not etag.encode().isalnum():  # several times faster than the test of a string
        etag = escape(etag)
    checksum_xml = _checksum_xml(algorithm, checksum_type) if algorithm or checksum_type else ""
    return (
        f"<Key>{key_xml}</Key><LastModified>{format_time_ms(entry.modified_ms)}</LastModified>"
        f'<ETag>"{etag}"</ETag>{checksum_xml}'
        f"<Size>{entry.size}</Size><StorageClass>STANDARD</StorageClass>{_OWNER_XML if with_owner else ''}"
    )


@lru_cache(64)
def _checksum_xml(algorithm: str, checksum_type: str) -> str:
    return render_children({"ChecksumAlgorithm": algorithm.upper() or None, "ChecksumType": checksum_type or None})


async def grants_for_metadata(call: S3Call) -> list[Grant]:
    """Return the client's grants if it has requested MinIO's listing with metadata, and otherwise none."""
    if call.request.query.get_text("metadata").lower() != "true":
        return []
    if call.store is call.anonymous_store:  # whatever anyone can list, anyone can read
        return [Grant(role="get", prefix=call.bucket_path)]
    return await call.current_grants() or await call.fetch_grants()


def object_metadata_xml(entry: Entry | KeyListingEntry, grants: list[Grant]) -> str:
    """Return the elements with an object's metadata and tags, as far as the grants allow reading them."""
    allowed = permissions.actions_at(grants, entry.path, is_directory=entry.type == "directory")
    metadata = minio_metadata.metadata_xml(entry) if "get" in allowed else ""
    tags = minio_metadata.tags_xml(entry) if "get-tags" in allowed else ""
    return metadata + tags


def _page_elements(
    page: ObjectPage, encoder: KeyEncoder, grants: list[Grant], *, with_owner: bool
) -> dict[str, RawXml | None]:
    """Return the repeated elements of a listing. Those of one name are joined here, which is cheaper than a list."""
    keys = encoder.to_xml([key for key, _ in page.objects])
    objects = [object_listing_xml(key, entry, with_owner) for key, (_, entry) in zip(keys, page.objects, strict=True)]
    if grants:
        objects = [
            text + object_metadata_xml(entry, grants) for text, (_, entry) in zip(objects, page.objects, strict=True)
        ]
    prefixes = [f"<Prefix>{each}</Prefix>" for each in encoder.to_xml(page.prefixes)]
    return {
        name: RawXml(f"</{name}><{name}>".join(elements)) if elements else None
        for name, elements in (("Contents", objects), ("CommonPrefixes", prefixes))
    }


async def list_objects(call: S3Call) -> Response:
    """Handle ListObjects (version 1), which paginates by key instead of by continuation token."""
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, marker = query.get_text("prefix"), query.get_text("delimiter"), query.get_text("marker")
    limit = query.get_int("max-keys", KEYS_MAX, KEYS_MAX)
    found = await list_page(call, prefix, delimiter, marker, limit)
    return xml_response(
        "ListBucketResult",
        {
            "Name": call.bucket,
            "Prefix": encoder.encode(prefix),
            "Marker": encoder.encode(marker),
            "MaxKeys": limit,
            "Delimiter": encoder.encode(delimiter) or None,
            "IsTruncated": found.last_key is not None,
            "EncodingType": encoder.encoding or None,
            "NextMarker": None if found.last_key is None or not delimiter else encoder.encode(found.last_key),
            **_page_elements(found, encoder, [], with_owner=True),
        },
    )


async def list_objects_v2(call: S3Call) -> Response:
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, start = query.get_text("prefix"), query.get_text("delimiter"), query.get("start-after")
    token = query.get("continuation-token")
    limit = query.get_int("max-keys", KEYS_MAX, KEYS_MAX)
    after = decode_token(token) if token else start or ""
    found = await list_page(call, prefix, delimiter, after, limit)
    owner = query.get_text("fetch-owner").lower() == "true"
    grants = await grants_for_metadata(call)
    return xml_response(
        "ListBucketResult",
        {
            "Name": call.bucket,
            "Prefix": encoder.encode(prefix),
            "MaxKeys": limit,
            "Delimiter": encoder.encode(delimiter) or None,
            "KeyCount": len(found.objects) + len(found.prefixes),
            "IsTruncated": found.last_key is not None,
            "EncodingType": encoder.encoding or None,
            "ContinuationToken": token,
            "NextContinuationToken": None if found.last_key is None else encode_continuation_token(found.last_key),
            "StartAfter": None if start is None else encoder.encode(start),
            **_page_elements(found, encoder, grants, with_owner=owner),
        },
    )


def encode_continuation_token(key: str) -> str:
    return urlsafe_b64encode(key.encode()).decode()


def decode_token(token: str) -> str:
    try:
        found = b64decode(token, altchars=b"-_", ignorechars=b"").decode()
    except ValueError:
        found = ""
    if not found or encode_continuation_token(found) != token:
        raise S3Error("InvalidArgument", "The continuation token provided is incorrect")
    return found
