"""Encodes a file's type and metadata as S3 headers, in several forms, as providers limit their size and characters."""

import json
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs.client.export_pages import TreeEntry
from raftfs.common.disk.file_attributes import MTIME, OWNERSHIP, S3_SUMS, time_text

_DIGEST_KEY: Final = "raftfs-digest"
_OVERFLOW_KEY: Final = "raftfs-metadata"  # holds, as JSON, the metadata that is not valid in a header
_HEADER_NAME: Final = re.compile(r"(?!raftfs-)[a-z0-9][a-z0-9.-]*")
_HEADER_VALUE: Final = re.compile(r"[!-~]+(?: [!-~]+)*")
_METADATA_BYTES_MAX: Final = 2048
_DEFAULT_CONTENT_TYPE: Final = "application/octet-stream"
_NATIVE_ARGUMENTS: Final = {
    "s3:cache-control": "CacheControl",
    "s3:content-disposition": "ContentDisposition",
    "s3:content-encoding": "ContentEncoding",
    "s3:content-language": "ContentLanguage",
    "s3:tags": "Tagging",
    "s3:x-amz-website-redirect-location": "WebsiteRedirectLocation",
}
"""Metadata key of the S3 gateway → the boto3 argument that carries its value without counting as user metadata."""

TOO_LARGE_REASON: Final = f"they exceed the {_METADATA_BYTES_MAX} bytes that S3 allows"

Headers = dict[str, Any]


class MetadataEncodings(NamedTuple):
    """Alternative S3 headers for a file's metadata: lossless ones, best first, and a fallback with mtime and owner."""

    complete: list[Headers]
    reduced: Headers


def content_digest(entry: TreeEntry) -> str:
    return blake3(b"2" + msgspec.msgpack.encode(entry.chunks)).hexdigest(16)


def unverified_digest(entry: TreeEntry) -> str:
    """Return the digest that earlier releases stored. If the provider does not enforce copy conditions, an object with
    this digest may contain the bytes of another file."""
    return blake3(msgspec.msgpack.encode(entry.chunks)).hexdigest(16)


def stored_digest(head: Headers) -> str | None:
    return _user_metadata(head).get(_DIGEST_KEY)


def build_metadata_encodings(entry: TreeEntry) -> MetadataEncodings:
    # The S3 gateway's checksums describe the parts of the upload to the source, which do not apply to this object.
    own = {name: text for name, text in entry.metadata.items() if name not in S3_SUMS}
    dated, kind, checksum = _mtime_metadata(entry) | own, entry.content_type or "", content_digest(entry)
    native = {name: text for name, text in own.items() if name in _NATIVE_ARGUMENTS and _HEADER_VALUE.fullmatch(text)}
    compact = _encode_metadata_headers(
        {name: text for name, text in own.items() if name not in native}, kind, None, is_compact=True
    )
    candidates = [
        _encode_metadata_headers(dated, kind, checksum),
        _encode_metadata_headers(dated, kind, checksum, is_type_hidden=True),
        compact | {_NATIVE_ARGUMENTS[name]: text for name, text in native.items()},
    ]
    complete = [one for at, one in enumerate(candidates) if one not in candidates[:at] and _fits_size_limit(one)]
    essential = {name: text for name, text in dated.items() if name in (MTIME, *OWNERSHIP) and len(text) < 64}
    return MetadataEncodings(complete, _encode_metadata_headers(essential, kind, checksum))


def unverified_metadata_headers(entry: TreeEntry) -> Headers:
    return _encode_metadata_headers(
        _mtime_metadata(entry) | entry.metadata, entry.content_type or "", unverified_digest(entry)
    )


def headers_match(head: Headers, form: Headers) -> bool:
    """Return True if an object's HEAD response has the headers in ``form``, including a digest of its contents."""
    is_equal = (head.get("ContentType"), _user_metadata(head)) == (form["ContentType"], form["Metadata"])
    return is_equal and stored_digest(head) is not None


def _mtime_metadata(entry: TreeEntry) -> dict[str, str]:
    return {MTIME: time_text(entry.modified_ms * 10**6)}


def _encode_metadata_headers(
    given: Mapping[str, str], kind: str, checksum: str | None, *, is_type_hidden: bool = False, is_compact: bool = False
) -> Headers:
    """Encode metadata as S3 headers. ``is_compact`` allows underscores in header names, which some proxies drop."""
    headers = {
        name: text
        for name, text in given.items()
        if _HEADER_NAME.fullmatch(name.replace("_", ".") if is_compact else name) and _HEADER_VALUE.fullmatch(text)
    }
    others = {name: text for name, text in given.items() if name not in headers}
    if is_type_hidden or not _HEADER_VALUE.fullmatch(kind):
        others["content-type"], kind = kind, _DEFAULT_CONTENT_TYPE
    if others:  # spaces are escaped because a provider may collapse consecutive ones
        headers[_OVERFLOW_KEY] = json.dumps(others, separators=(",", ":"), sort_keys=True).replace(" ", "\\u0020")
    return {"ContentType": kind, "Metadata": headers | ({} if checksum is None else {_DIGEST_KEY: checksum})}


def _fits_size_limit(form: Headers) -> bool:
    return sum(len(name) + len(text) for name, text in form["Metadata"].items()) <= _METADATA_BYTES_MAX


def _user_metadata(head: Headers) -> dict[str, str]:
    return {name.lower(): text for name, text in head.get("Metadata", {}).items()}
