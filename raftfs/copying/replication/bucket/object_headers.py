"""Encodes a file's type and metadata as S3 headers, with fallbacks for a provider that rejects some of them."""

import json
import re
from collections.abc import Mapping
from email.utils import format_datetime, parsedate_to_datetime
from typing import Any, Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs.client.export_pages import TreeEntry
from raftfs.common.disk.file_attributes import MTIME, OWNERSHIP, S3_SUMS, time_text
from raftfs.common.protocol.header_values import encode_header_value, encode_standard_header

_DIGEST_KEY: Final = "raftfs-digest"
_OVERFLOW_KEY: Final = "raftfs-metadata"  # holds, as JSON, the metadata that is not valid in a header
_HEADER_NAME: Final = re.compile(r"(?!raftfs-)[a-z0-9!#$&'*+.^_`|~-]+")
_METADATA_BYTES_MAX: Final = 2048
_DEFAULT_CONTENT_TYPE: Final = "application/octet-stream"
_NATIVE_ARGUMENTS: Final = {
    "s3:cache-control": "CacheControl",
    "s3:content-disposition": "ContentDisposition",
    "s3:content-encoding": "ContentEncoding",
    "s3:content-language": "ContentLanguage",
    "s3:expires": "Expires",
    "s3:tags": "Tagging",
    "s3:x-amz-website-redirect-location": "WebsiteRedirectLocation",
}
"""Metadata key of the S3 gateway → the boto3 argument that carries its value without counting as user metadata."""
_OFTEN_UNSUPPORTED: Final = ("s3:tags", "s3:x-amz-website-redirect-location")

TOO_LARGE_REASON: Final = f"they exceed the {_METADATA_BYTES_MAX} bytes that S3 allows"

Headers = dict[str, Any]


class MetadataEncodings(NamedTuple):
    """Alternative S3 headers for a file, best first: those that have all its metadata, and those that lack some."""

    complete: list[Headers]
    partial: list[Headers]


def content_digest(entry: TreeEntry) -> str:
    return blake3(b"2" + msgspec.msgpack.encode(entry.chunks)).hexdigest(16)


def unverified_digest(entry: TreeEntry) -> str:
    """Return the digest that earlier releases stored. If the provider does not enforce copy conditions, an object with
    this digest may contain the bytes of another file."""
    return blake3(msgspec.msgpack.encode(entry.chunks)).hexdigest(16)


def stored_digest(head: Headers) -> str:
    return _user_metadata(head).get(_DIGEST_KEY, "").partition(".")[0]


def may_have_tags(head: Headers) -> bool:
    return "." in _user_metadata(head).get(_DIGEST_KEY, "")


def timestamp_of(entry: TreeEntry) -> str:
    return entry.metadata.get(MTIME) or time_text(entry.modified_ms * 10**6)


def build_metadata_encodings(entry: TreeEntry, digest: str) -> MetadataEncodings:
    # The S3 gateway's checksums describe the parts of the upload to the source, which do not apply to this object.
    own = {name: text for name, text in entry.metadata.items() if name not in S3_SUMS}
    dated = {MTIME: timestamp_of(entry)} | own
    kind = entry.content_type or _DEFAULT_CONTENT_TYPE
    common = {name: text for name, text in dated.items() if name not in _OFTEN_UNSUPPORTED}
    standard = {name: text for name, text in common.items() if name in _NATIVE_ARGUMENTS}
    essential = {name: text for name, text in dated.items() if name in (MTIME, *OWNERSHIP) and len(text) < 64}
    complete = [_encode(dated, kind, digest), _encode(own, kind, None)]  # the second is for metadata at the size limit
    partial = [
        _encode(common, kind, digest),
        _encode(essential | standard, kind, digest),
        _encode(essential, _DEFAULT_CONTENT_TYPE, digest),
    ]
    forms = list[Headers]()
    for form in complete + partial:
        if form not in forms and _fits_size_limit(form):
            forms.append(form)
    return MetadataEncodings([one for one in forms if one in complete], [one for one in forms if one not in complete])


def headers_match(head: Headers, form: Headers) -> bool:
    """Return True if an object's HEAD response has the headers in ``form``, including a digest of its contents."""
    is_equal = (head.get("ContentType"), _user_metadata(head)) == (form["ContentType"], form["Metadata"])
    return is_equal and bool(stored_digest(head))


def _encode(given: Mapping[str, str], kind: str, digest: str | None) -> Headers:
    native = {}
    metadata = {}
    others = {}
    for name, text in given.items():
        is_intact = text == text.strip()  # HTTP drops the spaces around a value
        if is_intact and name in _NATIVE_ARGUMENTS and (name != "s3:expires" or _is_http_date(text)):
            native[_NATIVE_ARGUMENTS[name]] = encode_standard_header(name.removeprefix("s3:").title(), text)
        elif is_intact and _HEADER_NAME.fullmatch(name):
            metadata[name] = encode_header_value(text)
        else:
            others[name] = text
    if others:  # spaces are escaped because a provider may collapse consecutive ones
        metadata[_OVERFLOW_KEY] = json.dumps(others, separators=(",", ":"), sort_keys=True).replace(" ", "\\u0020")
    if digest is not None and native:  # HEAD shows no tags, and providers normalize the other values
        digest += "." + blake3(json.dumps(native, sort_keys=True).encode()).hexdigest(8)
    if digest is not None:
        metadata[_DIGEST_KEY] = digest
    return {"ContentType": encode_header_value(kind.strip()), "Metadata": metadata, **native}


def _is_http_date(text: str) -> bool:
    """boto3 can send only a valid date as ``Expires``."""
    try:
        return format_datetime(parsedate_to_datetime(text), usegmt=True) == text
    except ValueError:
        return False


def _fits_size_limit(form: Headers) -> bool:
    return sum(len(name) + len(text) for name, text in form["Metadata"].items()) <= _METADATA_BYTES_MAX


def _user_metadata(head: Headers) -> dict[str, str]:
    return {name.lower(): text for name, text in head.get("Metadata", {}).items()}
