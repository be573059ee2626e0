"""Converts the attributes of files and directories to and from HTTP headers and JSON."""

import base64
import binascii
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote

from raftfs import limits
from raftfs.common import paths
from raftfs.common.http import header_names
from raftfs.common.http.request import percent_decode
from raftfs.common.http.response import http_date
from raftfs.common.protocol.attribute_checks import check_metadata
from raftfs.common.protocol.headers import ENTRY_HEADERS, FILE_ID, IN_PLACE, NAMES_CHANGED_MS, PUBLIC, VERSION_ID
from raftfs.errors import InvalidRequest
from raftfs.server.state.commands import Stat

_DIGEST_ITEM: Final = re.compile(r"\s*([a-z][a-z0-9_.*-]*)=:([A-Za-z0-9+/]*={0,2}):\s*")
# Characters of a metadata value that are not percent-encoded in a header: visible ASCII except "%".
_VALUE_SAFE_CHARS: Final = "!\"#$&'()*+,/:;<=>?@[\\]^`{|}~"
_KEY_SAFE_CHARS: Final = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-_.!#$&'*+^`|~")
_UNSAFE_FILENAME_CHAR: Final = re.compile(r'[^ -~]|["\\%]')
_META_PREFIX: Final = header_names.META_PREFIX.lower()


def entry_json(stat: Stat) -> dict[str, Any]:
    """Return a ``raftfs.models.Entry`` as JSON."""
    fields = {
        "path": stat.path,
        "name": "" if stat.path == paths.ROOT else stat.path.rpartition("/")[2],
        "type": "directory" if stat.is_directory else "file",
        "size": stat.size,
        "revision": stat.revision,
        "created_ms": stat.created_ms,
        "modified_ms": stat.modified_ms,
        "content_type": stat.content_type,
        "metadata": stat.metadata,
        "inode": stat.inode,
        "contents_revision": stat.contents_revision,
        "version_id": stat.version_id or None,
    }
    if stat.identity_rev:
        fields["file_id"] = stat.file_id
    if stat.names_changed_ms:
        fields["names_changed_ms"] = stat.names_changed_ms
    if stat.is_public:
        fields["public"] = True
    return fields


def stat_headers(stat: Stat) -> dict[str, str]:
    headers = {
        "ETag": header_names.etag(stat.revision),
        "Last-Modified": http_date(stat.modified_ms // 1000),
        header_names.ENTRY_TYPE: "directory" if stat.is_directory else "file",
    }
    for field, name in ENTRY_HEADERS.items():
        headers[name] = str(getattr(stat, field))
    if stat.identity_rev:
        headers[FILE_ID] = str(stat.file_id)
    if stat.names_changed_ms:
        headers[NAMES_CHANGED_MS] = str(stat.names_changed_ms)
    if stat.is_public:
        headers[PUBLIC] = "true"
    if stat.version_id:
        headers[VERSION_ID] = stat.version_id
    for key, value in stat.metadata.items():
        headers[header_names.META_PREFIX + _quote_metadata_key(key)] = quote(value, safe=_VALUE_SAFE_CHARS)
    return headers


def content_disposition(name: str, *, attachment: bool = True) -> str:
    """Return a Content-Disposition value, with an ASCII fallback for clients without ``filename*``, such as curl."""
    fallback = _UNSAFE_FILENAME_CHAR.sub("_", name)
    kind = "attachment" if attachment else "inline"
    return f"{kind}; filename=\"{fallback}\"; filename*=UTF-8''{quote(name, safe='')}"


def _quote_metadata_key(key: str) -> str:
    """Percent-encode the characters that header names forbid, and uppercase letters, as header names ignore case."""
    return "".join(c if c in _KEY_SAFE_CHARS else "".join(f"%{byte:02x}" for byte in c.encode()) for c in key)


def parse_metadata(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata in Raftfs-Meta-* headers. Raises InvalidRequest, TooLarge."""
    metadata: dict[str, str] = {}
    for name, value in headers.items():
        if (key := _metadata_key(name)) is None:
            continue
        if key in metadata:
            raise InvalidRequest(f"duplicate header {name}")
        metadata[key] = percent_decode(value, f"header {name}")
    if metadata:
        del value  # the last header may be Authorization
        check_metadata(metadata)
    return metadata


@lru_cache(256)
def _metadata_key(header: str) -> str | None:
    """Return the metadata key that a header's name specifies, or None for other headers. Raises InvalidRequest."""
    if header[: len(_META_PREFIX)].lower() != _META_PREFIX:
        return None
    return percent_decode(header[len(_META_PREFIX) :].lower(), f"header {header}")


def parse_repr_digest(headers: Mapping[str, str]) -> bytes | None:
    """Return the expected SHA-256 digest of the content from Repr-Digest (RFC 9530), if any. Raises InvalidRequest."""
    text = headers.get(header_names.REPR_DIGEST)
    if text is None:
        return None
    for item in text.split(","):
        match = _DIGEST_ITEM.fullmatch(item)
        if match is None:
            raise InvalidRequest(f"{header_names.REPR_DIGEST}: {text!r} does not have the form sha-256=:BASE64:")
        if match[1] != "sha-256":
            continue
        digest = decode_base64_header(header_names.REPR_DIGEST, match[2])
        if len(digest) != 32:
            raise InvalidRequest(
                f"{header_names.REPR_DIGEST}: a SHA-256 digest must be 32 bytes long, not {len(digest)}"
            )
        return digest
    raise InvalidRequest(f"{header_names.REPR_DIGEST} must include sha-256, the only supported algorithm")


def decode_base64_header(header: str, text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error as error:
        raise InvalidRequest(f"{header}: {error}") from None


def is_append_request(headers: Mapping[str, str]) -> bool:
    return _parse_boolean_header(headers, header_names.APPEND)


def is_in_place_request(headers: Mapping[str, str]) -> bool:
    return _parse_boolean_header(headers, IN_PLACE)


def _parse_boolean_header(headers: Mapping[str, str], name: str) -> bool:
    text = headers.get(name, "false").strip().lower()
    if text not in ("true", "false"):
        raise InvalidRequest(f"{name}: {text!r} is neither true nor false")
    return text == "true"


def parse_idempotency_key(headers: Mapping[str, str]) -> str | None:
    key = headers.get(header_names.IDEMPOTENCY_KEY)
    size_max = limits.IDEMPOTENCY_KEY_BYTES_MAX
    if key is not None and not (1 <= len(key) <= size_max and key.isascii() and key.isprintable()):
        raise InvalidRequest(f"{header_names.IDEMPOTENCY_KEY} must be 1 to {size_max} printable ASCII characters")
    return key
