"""The attributes of an S3 object beside its bytes, and how they are stored in the metadata of a file.

The header ``x-amz-meta-NAME`` is stored as the metadata NAME, as other clients of the store see it. Names that only
this endpoint uses begin with ``s3:``, which no header name can. Another client may append bytes to the file. So
checksums are stored together with the size of the file, and count only while it has that size.
"""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from multidict import CIMultiDict

from raftfs import limits
from raftfs.client.checksums import PART_SUMS, PARTS, SUMS, UPLOAD, without_sums
from raftfs.limits import METADATA_BYTES_MAX
from raftfs.models import Entry
from raftfs.s3.protocol import checksums
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import Request, as_text

_OURS: Final = "s3:"
_TAGS: Final = _OURS + "tags"
_REDIRECT: Final = _OURS + "x-amz-website-redirect-location"
FOLDER: Final = _OURS + "folder"
"""Marks a directory that a client created as a key with a slash at its end."""
TYPE: Final = _OURS + "type"
"""The content type of directories and of unfinished uploads, which have no other place for it."""
_PARTS_BYTES_MAX: Final = 1024
_PART_SUMS_BYTES_MAX: Final = 2048
_ENCODED: Final = re.compile(
    r"(?<!\s)\s*,\s*aws-chunked(?=\s*(?:,|$))|^\s*(?:aws-chunked\s*(?:,\s*|$))+", re.IGNORECASE
)
"""Matches ``aws-chunked`` in a Content-Encoding header: it is the encoding of the request, not of the object."""
_META: Final = "x-amz-meta-"
_META_BYTES_MAX: Final = 2048
_TAGS_MAX: Final = limits.S3_TAGS_MAX
_TOKEN: Final = re.compile(r"[a-z0-9!#$&'*+.^_`|~-]+")
_TAG: Final = re.compile(r"[\w\s+\-=._:/@]*")
_HEADERS: Final = (
    "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires",
    "x-amz-website-redirect-location",
)  # fmt: skip
"""Headers of an object that are stored and returned unchanged."""
_KEPT: Final = tuple((name, _OURS + name.lower()) for name in _HEADERS)
TYPE_DEFAULT: Final = "binary/octet-stream"


class Sums(NamedTuple):
    """The ETag (without quotes) and the checksum of an object or a part. ``checksum``: in base64; ``kind``: FULL_OBJECT
    or COMPOSITE. Without a checksum, ``algorithm`` is empty."""

    etag: str
    algorithm: str = ""
    checksum: str = ""
    kind: str = ""

    @property
    def headers(self) -> dict[str, str]:
        """The checksum as headers of an answer."""
        if not self.algorithm:
            return {}
        return {checksums.HEADER + self.algorithm: self.checksum, checksums.HEADER + "type": self.kind}

    @property
    def elements(self) -> dict[str, str]:
        """The checksum as elements of an XML answer."""
        if not self.algorithm:
            return {}
        return {**self.part_elements, "ChecksumType": self.kind}

    @property
    def part_elements(self) -> dict[str, str]:
        """The same for a part of an object, which has no ChecksumType."""
        return {checksums.element(self.algorithm): self.checksum} if self.algorithm else {}


EMPTY: Final = Sums("d41d8cd98f00b204e9800998ecf8427e")
"""The sums of an empty object."""


def sums_of(md5: bytes, checksum: tuple[str, bytes] | None) -> Sums:
    """Return the sums of bytes that came in a single request. ``checksum``: (algorithm, digest)."""
    if checksum is None:
        return Sums(md5.hex())
    return Sums(md5.hex(), checksum[0], checksums.encode(checksum[1]), "FULL_OBJECT")


def requested_metadata(request: Request) -> dict[str, str]:
    """Return the metadata that the headers of a request give to an object. Raises S3Error."""
    found = _user_metadata(request.headers)
    for name in _HEADERS:
        value = request.text(name)
        if name == "Content-Encoding":
            value = _ENCODED.sub("", value)
        if value:
            found[_OURS + name.lower()] = value
    if text := request.header("x-amz-tagging"):
        found |= with_tags(dict(_split_tags(text)))
    return found


def _user_metadata(headers: Mapping[str, str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for header, value in headers.items():
        if (name := header.lower()).startswith(_META):
            key = name[len(_META) :]
            if not key:
                raise S3Error("InvalidArgument", "A user metadata key is empty")
            found[key] = f"{found[key]},{as_text(value)}" if key in found else as_text(value)
    size = sum(len(key.encode()) + len(value.encode()) for key, value in found.items())
    if size > _META_BYTES_MAX:
        raise S3Error("MetadataTooLarge", Size=str(size), MaxSizeAllowed=str(_META_BYTES_MAX))
    return found


def content_type(request: Request) -> str:
    return as_text(request.header("Content-Type")) or TYPE_DEFAULT


def stored_content_type(entry: Entry) -> str | None:
    """Return the content type that a file or directory was given, None if it has none."""
    return entry.content_type or entry.metadata.get(TYPE)


def with_sums(sums: Sums, size: int) -> dict[str, str]:
    return {SUMS: " ".join((str(size), *filter(None, sums)))}


def with_tags(tags: Mapping[str, str]) -> dict[str, str]:
    return {_TAGS: urlencode(tags)} if tags else {}


def with_parts(parts: Sequence[tuple[int, Sums]], upload: str) -> dict[str, str]:
    """Return the metadata of an object that was uploaded in parts: the id of its ``upload``; the sizes of its parts, as
    runs ``SIZExTIMES``; and their checksums in a row. If sizes or checksums take too much room, they are left out;
    without sizes, clients cannot request single parts."""
    found = {UPLOAD: upload}
    runs = " ".join(f"{size}x{len(list(same))}" for size, same in groupby(size for size, _ in parts))
    if len(runs) > _PARTS_BYTES_MAX:
        return found
    found[PARTS] = runs
    algorithm = parts[0][1].algorithm
    if algorithm and all(sums.algorithm == algorithm for _, sums in parts):
        digests = b"".join(checksums.decode(algorithm, sums.checksum) for _, sums in parts)
        if len(digests) * 4 // 3 <= _PART_SUMS_BYTES_MAX:
            found[PART_SUMS] = f"{algorithm} {checksums.encode(digests)}"
    return found


def copied(source: Entry, asked: Mapping[str, str], *, is_new: bool, is_tagged: bool) -> dict[str, str]:
    """Return the metadata of a copy. ``asked``: those in the request. ``is_new``: they replace the metadata of the
    source; ``is_tagged``: they replace its tags. A website redirect is never copied."""
    described = without_sums(source.metadata)  # the rest counts for the copy, too, as it has the same bytes
    found = {
        key: value for key, value in source.metadata.items()
        if not (is_tagged if key == _TAGS else is_new and key in described) and key not in (_REDIRECT, TYPE, FOLDER)
    }  # fmt: skip
    for key, value in asked.items():
        if is_tagged if key == _TAGS else is_new or key == _REDIRECT:
            found[key] = value
    return found


def no_tags() -> dict[str, str | None]:
    """Return the change of metadata that removes all tags."""
    return {_TAGS: None}


def upload_of(entry: Entry) -> str | None:
    """Return the id of the multipart upload that made the object, None if none did."""
    return entry.metadata.get(UPLOAD)


def sums(entry: Entry) -> Sums:
    """Return ETag and checksum of an object. The MD5 of a file that another client has written or changed is not known:
    its ETag has a form that S3 clients do not take for an MD5."""
    if entry.type == "directory":
        return EMPTY
    size, *found = entry.metadata.get(SUMS, "").split(" ")
    if size == str(entry.size) and len(found) in (1, 4):
        return Sums(*found)
    return Sums(f"{entry.contents_revision:032x}-0")


def parts(entry: Entry) -> list[int]:
    """Return the sizes of the parts from which an object was made; empty if it was not made from parts, or their sizes
    are not known."""
    if entry.metadata.get(SUMS, "").partition(" ")[0] != str(entry.size):
        return []
    runs = (run.split("x") for run in entry.metadata.get(PARTS, "").split())
    return [int(size) for size, times in runs for _ in range(int(times))]


def make_room(metadata: Mapping[str, str], changes: Mapping[str, str | None]) -> dict[str, str | None]:
    """Return ``changes`` of metadata; if the result would be too large, they also remove the checksums of the parts."""
    after = {key: value for key, value in {**metadata, **changes}.items() if value is not None}
    size = sum(len(key.encode()) + len(value.encode()) for key, value in after.items())
    return {**changes, PART_SUMS: None} if PART_SUMS in after and size > METADATA_BYTES_MAX else dict(changes)


def part_sums(entry: Entry, number: int) -> Sums | None:
    """Return the checksum of a part, counted from 1; None if it is not known."""
    algorithm, _, text = entry.metadata.get(PART_SUMS, "").partition(" ")
    if not algorithm:
        return None
    digests, length = b64decode(text), len(checksums.start(algorithm).digest())
    return Sums("", algorithm, checksums.encode(digests[(number - 1) * length : number * length]), sums(entry).kind)


def tags(entry: Entry) -> dict[str, str]:
    found = entry.metadata.get(_TAGS)
    return dict(parse_qsl(found, keep_blank_values=True)) if found else {}


def _split_tags(text: str) -> Iterator[tuple[str, str]]:
    """Yield the tags in a header, which are encoded like a query. Raises S3Error."""
    seen = dict[str, str]()
    try:
        pairs = parse_qsl(as_text(text), keep_blank_values=True, errors="strict")
    except ValueError:
        raise S3Error("InvalidArgument", "The x-amz-tagging header must be a URL-encoded UTF-8 query string") from None
    for key, value in pairs:
        if key in seen:
            raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key")
        seen[key] = value
    yield from check_tags(seen).items()


def check_tags(found: dict[str, str], most: int = _TAGS_MAX) -> dict[str, str]:
    """Return the tags if S3 allows them. Raises S3Error."""
    if len(found) > most:
        raise S3Error("InvalidTag", f"Object tags cannot be greater than {most}")
    for key, value in found.items():
        if not 1 <= len(key) <= 128 or _TAG.fullmatch(key) is None:
            raise S3Error("InvalidTag", "The TagKey you have provided is invalid")
        if len(value) > 256 or _TAG.fullmatch(value) is None:
            raise S3Error("InvalidTag", "The TagValue you have provided is invalid")
    return found


def headers(entry: Entry) -> CIMultiDict[str]:
    """Return the headers that describe an object, without its ETag, length and date."""
    found: CIMultiDict[str] = CIMultiDict({"Content-Type": encode_header(stored_content_type(entry) or TYPE_DEFAULT)})
    missing = 0
    for key, value in entry.metadata.items():
        if key.startswith(_OURS):
            continue
        if _TOKEN.fullmatch(key) is None:
            missing += 1
        else:
            found[_META + key] = encode_header(value)
    for name, key in _KEPT:
        if kept := entry.metadata.get(key):
            found[name] = encode_header(kept)
    if missing:
        found["x-amz-missing-meta"] = str(missing)
    if count := len(tags(entry)):
        found["x-amz-tagging-count"] = str(count)
    return found


def drop_sums(headers: CIMultiDict[str]) -> None:
    """Remove the checksums from the headers of an answer that has only a part of the object."""
    for name in [name for name in headers if name.lower().startswith(checksums.HEADER)]:
        del headers[name]


def encode_header(text: str) -> str:
    """Return a text as a header can contain it: encoded by RFC 2047 if it is not printable ASCII."""
    if text.isascii() and text.isprintable():
        return text
    return f"=?UTF-8?B?{b64encode(text.encode()).decode()}?="
