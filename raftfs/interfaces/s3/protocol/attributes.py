"""The attributes of an S3 object, and how they are stored in a file's metadata.

The header ``x-amz-meta-NAME`` is stored under the key NAME, where other clients of the store see it. Keys private to
this gateway start with ``s3:``, which no header name can. Because other clients may append to a file, checksums are
stored with the file's size and are valid only while the size is unchanged.
"""

import re
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple, TypeAlias
from urllib.parse import parse_qsl, urlencode

from raftfs import limits
from raftfs.client.checksums import CHECKSUMS_KEY, PART_CHECKSUMS_KEY, PARTS_KEY, UPLOAD_KEY
from raftfs.common.http.proxies import Headers
from raftfs.common.protocol import object_metadata
from raftfs.common.protocol.header_values import encode_header_value, encode_standard_header
from raftfs.common.protocol.key_listing import KeyListingEntry
from raftfs.common.protocol.multiplexing_protocol import FramedEntry
from raftfs.interfaces.s3.protocol import checksums
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request, decode_text
from raftfs.limits import METADATA_BYTES_MAX
from raftfs.models import Entry
from raftfs.models.buckets import TAG_PATTERN

StoredObject: TypeAlias = Entry | FramedEntry
OWNER_ID: Final = "raftfs"
"""The nominal owner of all buckets and objects; S3 responses require one."""
_KEY_PREFIX: Final = "s3:"
_TAGS_KEY: Final = _KEY_PREFIX + "tags"
DIRECTORY_FLAG: Final = object_metadata.DIRECTORY_FLAG
CONTENT_TYPE_KEY: Final = object_metadata.CONTENT_TYPE_KEY
_PART_SIZES_BYTES_MAX: Final = 1024
_PART_SUMS_BYTES_MAX: Final = 2048
_AWS_CHUNKED_PATTERN: Final = re.compile(
    r"(?<!\s)\s*,\s*aws-chunked(?=\s*(?:,|$))|^\s*(?:aws-chunked\s*(?:,\s*|$))+", re.IGNORECASE
)
"""Matches ``aws-chunked`` in a Content-Encoding header, where it describes the request and not the object."""
_USER_META_PREFIX: Final = "x-amz-meta-"
_USER_META_BYTES_MAX: Final = 2048
_HEADER_NAME_PATTERN: Final = re.compile(r"[a-z0-9!#$&'*+.^_`|~-]+")
_STORED_HEADERS: Final = (
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Expires",
    "x-amz-website-redirect-location",
)
_STORED_HEADER_KEYS: Final = tuple((name, _KEY_PREFIX + name.lower()) for name in _STORED_HEADERS)
DEFAULT_CONTENT_TYPE: Final = "binary/octet-stream"


class Checksums(NamedTuple):
    """The unquoted ETag and the base64 checksum of an object or part. ``checksum_type`` is FULL_OBJECT or COMPOSITE.
    ``algorithm`` is empty if there is no checksum."""

    etag: str
    algorithm: str = ""
    checksum: str = ""
    checksum_type: str = ""

    @property
    def headers(self) -> dict[str, str]:
        """The checksum as response headers."""
        if not self.algorithm:
            return {}
        return {
            checksums.HEADER_PREFIX + self.algorithm: self.checksum,
            checksums.HEADER_PREFIX + "type": self.checksum_type,
        }

    @property
    def xml_elements(self) -> dict[str, str]:
        if not self.algorithm:
            return {}
        return {**self.part_xml_elements, "ChecksumType": self.checksum_type}

    @property
    def part_xml_elements(self) -> dict[str, str]:
        """The checksum as XML elements of a part, which has no ChecksumType."""
        return {checksums.xml_element_name(self.algorithm): self.checksum} if self.algorithm else {}


EMPTY_OBJECT_SUMS: Final = Checksums(object_metadata.EMPTY_ETAG)


def build_checksums(md5: bytes, checksum: tuple[str, bytes] | None) -> Checksums:
    """Return the ETag and checksum of data uploaded in a single request. ``checksum`` is (algorithm, digest)."""
    if checksum is None:
        return Checksums(md5.hex())
    return Checksums(md5.hex(), checksum[0], checksums.encode(checksum[1]), "FULL_OBJECT")


def is_attribute_header(lower_name: str) -> bool:
    """Return True if ``requested_metadata`` stores this header."""
    if lower_name.startswith(_USER_META_PREFIX) or lower_name == "x-amz-tagging":
        return True
    return lower_name in map(str.lower, _STORED_HEADERS)


def requested_metadata(request: S3Request) -> dict[str, str]:
    """Return the file metadata that a request's headers specify for an object."""
    found = metadata_from_headers(request.headers)
    if text := request.header("x-amz-tagging"):
        found |= tags_to_metadata(dict(_parse_tagging_header(text)))
    return found


def metadata_from_headers(headers: Headers) -> dict[str, str]:
    """Return the user metadata and the stored headers of a request or a response, as file metadata."""
    found = _parse_user_metadata(headers)
    for name in filter(headers.__contains__, _STORED_HEADERS):
        value = decode_text(", ".join(headers.getall(name, ())))
        if name == "Content-Encoding":
            value = _AWS_CHUNKED_PATTERN.sub("", value)
        if value:
            found[_KEY_PREFIX + name.lower()] = value
    return found


def _parse_user_metadata(headers: Mapping[str, str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for header, value in headers.items():
        if (name := header.lower()).startswith(_USER_META_PREFIX):
            key = name[len(_USER_META_PREFIX) :]
            if not key:
                raise S3Error("InvalidArgument", "A user metadata key is empty")
            found[key] = f"{found[key]},{decode_text(value)}" if key in found else decode_text(value)
    size = sum(len(key.encode()) + len(value.encode()) for key, value in found.items())
    if size > _USER_META_BYTES_MAX:
        raise S3Error("MetadataTooLarge", Size=str(size), MaxSizeAllowed=str(_USER_META_BYTES_MAX))
    return found


def requested_type(request: S3Request) -> str:
    return decode_text(request.header("Content-Type")) or DEFAULT_CONTENT_TYPE


def stored_content_type(entry: StoredObject) -> str | None:
    return entry.content_type or entry.metadata.get(CONTENT_TYPE_KEY)


def checksums_to_metadata(sums: Checksums, size: int) -> dict[str, str]:
    return {CHECKSUMS_KEY: " ".join((str(size), *filter(None, sums)))}


def tags_to_metadata(tags: Mapping[str, str]) -> dict[str, str]:
    return {_TAGS_KEY: urlencode(tags)} if tags else {}


def user_metadata_and_tags(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return file metadata without the checksums and the stored headers."""
    return {key: value for key, value in metadata.items() if key == _TAGS_KEY or not key.startswith(_KEY_PREFIX)}


def parts_to_metadata(parts: Sequence[tuple[int, Checksums]], upload: str) -> dict[str, str]:
    """Return the metadata of a multipart object: its upload id, its part sizes as ``SIZExCOUNT`` runs, and its
    concatenated part checksums. Sizes or checksums that take too much space are omitted; without sizes, clients cannot
    request single parts."""
    found = {UPLOAD_KEY: upload}
    runs = " ".join(f"{size}x{len(list(same))}" for size, same in groupby(size for size, _ in parts))
    if len(runs) > _PART_SIZES_BYTES_MAX:
        return found
    found[PARTS_KEY] = runs
    algorithm = parts[0][1].algorithm
    if algorithm and all(sums.algorithm == algorithm for _, sums in parts):
        digests = b"".join(checksums.decode(algorithm, sums.checksum) for _, sums in parts)
        if len(digests) * 4 // 3 <= _PART_SUMS_BYTES_MAX:
            found[PART_CHECKSUMS_KEY] = f"{algorithm} {checksums.encode(digests)}"
    return found


def changes_to_remove_tags() -> dict[str, str | None]:
    """Return the metadata change that removes all tags."""
    return {_TAGS_KEY: None}


def multipart_upload_id_of(entry: Entry) -> str | None:
    return entry.metadata.get(UPLOAD_KEY)


def stored_checksums(entry: StoredObject | KeyListingEntry) -> Checksums:
    """Return an object's ETag and checksum."""
    if entry.type == "directory":
        return EMPTY_OBJECT_SUMS
    found = object_metadata.file_checksums(entry.metadata, entry.size, entry.contents_revision or entry.revision)
    return tuple.__new__(Checksums, found)  # listings call this for every key, and the constructor takes twice as long


def part_sizes(entry: Entry) -> list[int]:
    """Return the part sizes of a multipart object, or an empty list if it has no parts or their sizes are unknown."""
    if entry.metadata.get(CHECKSUMS_KEY, "").partition(" ")[0] != str(entry.size):
        return []
    runs = (run.split("x") for run in entry.metadata.get(PARTS_KEY, "").split())
    return [int(size) for size, times in runs for _ in range(int(times))]


def drop_part_checksums_if_too_big(
    metadata: Mapping[str, str], changes: Mapping[str, str | None]
) -> dict[str, str | None]:
    """Return ``changes``, extended to remove the part checksums if the metadata would otherwise be too large."""
    after = {key: value for key, value in {**metadata, **changes}.items() if value is not None}
    size = sum(len(key.encode()) + len(value.encode()) for key, value in after.items())
    if PART_CHECKSUMS_KEY in after and size > METADATA_BYTES_MAX:
        return {**changes, PART_CHECKSUMS_KEY: None}
    return dict(changes)


def part_checksums(entry: Entry, number: int) -> Checksums | None:
    """Return the checksum of the part with this 1-based number, or None if it is unknown."""
    algorithm, _, text = entry.metadata.get(PART_CHECKSUMS_KEY, "").partition(" ")
    if not algorithm:
        return None
    digests, length = b64decode(text), len(checksums.new_hasher(algorithm).digest())
    digest = digests[(number - 1) * length : number * length]
    return Checksums("", algorithm, checksums.encode(digest), stored_checksums(entry).checksum_type)


def stored_tags(entry: StoredObject | KeyListingEntry) -> dict[str, str]:
    found = entry.metadata.get(_TAGS_KEY)
    return dict(parse_qsl(found, keep_blank_values=True)) if found else {}


def _parse_tagging_header(text: str) -> Iterator[tuple[str, str]]:
    """Yield the tags in an ``x-amz-tagging`` header, which is encoded like a URL query."""
    seen = dict[str, str]()
    try:
        pairs = parse_qsl(decode_text(text), keep_blank_values=True, errors="strict")
    except ValueError:
        raise S3Error("InvalidArgument", "The x-amz-tagging header must be a URL-encoded UTF-8 query string") from None
    for key, value in pairs:
        if key in seen:
            raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key")
        seen[key] = value
    yield from validate_tags(seen).items()


def validate_tags(tags: dict[str, str], limit: int = limits.S3_TAGS_MAX) -> dict[str, str]:
    """Return the tags if they are valid in S3; otherwise raise InvalidTag."""
    if len(tags) > limit:
        raise S3Error("InvalidTag", f"Object tags cannot be greater than {limit}")
    for key, value in tags.items():
        if not 1 <= len(key) <= 128 or TAG_PATTERN.fullmatch(key) is None:
            raise S3Error("InvalidTag", "The TagKey you have provided is invalid")
        if len(value) > 256 or TAG_PATTERN.fullmatch(value) is None:
            raise S3Error("InvalidTag", "The TagValue you have provided is invalid")
    return tags


def headers_from_metadata(entry: StoredObject) -> dict[str, str]:
    """Return the response headers for an object's stored attributes, excluding its ETag, length and date."""
    found = {"Content-Type": encode_header_value(stored_content_type(entry) or DEFAULT_CONTENT_TYPE)}
    missing = 0
    for key, value in entry.metadata.items():
        if key.startswith(_KEY_PREFIX):
            continue
        if _HEADER_NAME_PATTERN.fullmatch(key) is None:
            missing += 1
        else:
            found[_USER_META_PREFIX + key] = encode_header_value(value)
    for name, key in _STORED_HEADER_KEYS:
        if stored := entry.metadata.get(key):
            found[name] = encode_standard_header(name, stored)
    if missing:
        found["x-amz-missing-meta"] = str(missing)
    if count := len(stored_tags(entry)):
        found["x-amz-tagging-count"] = str(count)
    return found


def drop_checksum_headers(headers: dict[str, str]) -> None:
    for name in [name for name in headers if name.startswith(checksums.HEADER_PREFIX)]:
        del headers[name]


def stored_headers(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return an object's user metadata and stored headers by header name, without encoding their values."""
    found = {_USER_META_PREFIX + key: value for key, value in metadata.items() if _HEADER_NAME_PATTERN.fullmatch(key)}
    return found | {name: metadata[key] for name, key in _STORED_HEADER_KEYS if metadata.get(key)}
