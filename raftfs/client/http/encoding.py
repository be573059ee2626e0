"""Validates call arguments and encodes them as request targets, query parameters and headers."""

import base64
import functools
import hashlib
from collections.abc import AsyncIterator, Mapping
from typing import Literal, Protocol
from urllib.parse import quote
lazy import mimetypes
lazy from mimetypes import MimeTypes

from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import metadata_headers
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import InvalidRequest
lazy from raftfs.models import Consistency, ObjectLockRequest

Ack = Literal["quorum", "all"]

_TYPES_WITH_OWN_CHARSET = frozenset({"text/css", "text/html", "text/xml"})
_CONSISTENCIES = ("linearizable", "bounded", "stale")


class FencingLease(Protocol):
    """The interface of a lease whose fencing token can be sent with a write, such as ``HeldLease``."""

    @property
    def claim(self) -> str: ...


def named_target(collection: str, name: str) -> str:
    """Return the URL path of a named object, such as a token."""
    return f"/v1/{collection}/{quote(name, safe='')}"


def file_url_path(path: StorePath) -> str:
    """Return the request target of a file. Raises InvalidPath."""
    return "/v1/files" + quote_path(path)


def directory_url_path(path: StorePath) -> str:
    return "/v1/dirs" + quote_path(path)


def quote_path(path: StorePath) -> str:
    if isinstance(path, str) and paths.is_simple(path):
        return path.replace("=", "%3D")
    return quote(paths.normalize(path), safe="/")


def read_query_params(
    consistency: Consistency, max_staleness: float | None, revision: StoreRevision | None
) -> dict[str, str]:
    if consistency not in _CONSISTENCIES:
        raise InvalidRequest(f"consistency must be one of {', '.join(_CONSISTENCIES)}, not {consistency!r}")
    query: dict[str, str] = {}
    if consistency != "linearizable":
        query["consistency"] = consistency
    if max_staleness is not None:
        if consistency != "bounded":
            raise InvalidRequest("max_staleness requires consistency='bounded'")
        try:
            query["max_staleness"] = f"{max_staleness:g}"
        except TypeError, ValueError:
            raise TypeError(f"max_staleness must be a number, not {type(max_staleness).__name__}") from None
    if revision is not None:
        query["revision"] = format_integer("revision", revision)
    return query


def format_integer(name: str, value: object) -> str:
    """Format the argument ``name``. The server checks the range, but its errors cannot name the argument."""
    text = str(value)
    if not isinstance(value, int) and not text.strip().isdecimal():
        raise InvalidRequest(f"{name} must be an integer, not {value!r}", outcome="not_applied")
    return text


def flag_query_params(**values: bool) -> dict[str, str]:
    return {name: "true" for name, value in values.items() if value}


def ack_query_params(ack: Ack) -> dict[str, str]:
    if ack not in ("quorum", "all"):
        raise InvalidRequest(f"ack must be 'quorum' or 'all', not {ack!r}")
    return {} if ack == "quorum" else {"ack": ack}


def object_lock_query_params(lock: ObjectLockRequest | None) -> dict[str, str]:
    """Return the query of a PUT that locks the new version."""
    if lock is None:
        return {}
    if not hasattr(lock, "mode"):
        raise TypeError(f"object_lock must be an ObjectLockRequest, not {type(lock).__name__}")
    retention = {"retention_mode": lock.mode, "retain_until_ms": str(lock.retain_until_ms)} if lock.mode else {}
    return retention | flag_query_params(legal_hold=lock.legal_hold)


def condition_headers(
    if_match: FileRevision | None, if_absent: bool = False, lease: FencingLease | None = None
) -> dict[str, str]:
    """Return the headers for a write's preconditions. Raises LeaseLost if the lease is known to be lost."""
    if lease is not None:
        if not hasattr(lease, "claim"):
            raise TypeError(f"lease must be the object from `with fs.lease(name) as lease`, not {lease!r}")
        return {"Raftfs-Lease": lease.claim} | condition_headers(if_match, if_absent)
    if if_absent and if_match is not None:
        raise InvalidRequest("if_absent and if_match are mutually exclusive")
    if if_absent:
        return {"If-None-Match": "*"}
    if if_match is None:
        return {}
    if not str(if_match).isdecimal():
        raise InvalidRequest(f"if_match must be a revision, such as entry.revision, not {if_match!r}")
    return {"If-Match": f'"r{if_match}"'}


def content_headers(content_type: str | None, metadata: Mapping[str, str] | None) -> dict[str, str]:
    """Return the headers for a file's content type and metadata. Unsafe characters are percent-encoded."""
    headers: dict[str, str] = {}
    if content_type is not None:
        if not (isinstance(content_type, str) and content_type.isascii() and content_type.isprintable()) or (
            not content_type.strip()
        ):
            raise InvalidRequest(f"content_type must be printable ASCII, not {content_type!r}")
        headers["Content-Type"] = content_type
    for key, value in check_metadata(metadata).items():
        try:
            headers |= metadata_headers({key: value})
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"metadata {key!r} is not valid UTF-8: {error.reason}") from None
        if not key:
            raise InvalidRequest("a metadata key is empty")
    return headers


def check_metadata[V](metadata: Mapping[str, V] | None, *, allow_none: bool = False) -> dict[str, V]:
    """Return a copy of ``metadata``. Raises TypeError for non-strings; ``allow_none`` also permits None values."""
    if metadata is not None and not isinstance(metadata, Mapping):
        raise TypeError(f"metadata must be a dict such as {{'author': 'ann'}}, not {metadata!r}")
    for key, value in (metadata or {}).items():
        if not isinstance(key, str) or not (isinstance(value, str) or (allow_none and value is None)):
            hint = "omit the key" if value is None else "convert it to str"
            raise TypeError(f"metadata keys and values must be strings, not {{{key!r}: {value!r}}}; {hint}")
    return dict(metadata or {})


def guess_content_type(path: str) -> str | None:
    """Guess the content type from a normalized path's extension, or return None. Browsers need the type to display
    pages and images. Text types get ``charset=utf-8``, because browsers otherwise assume a legacy encoding."""
    mime_type, compression = _builtin_mime_types().guess_type(path, strict=False)
    if mime_type is None or compression is not None:
        return None
    if mime_type.startswith("text/") and mime_type not in _TYPES_WITH_OWN_CHARSET:
        return f"{mime_type}; charset=utf-8"
    return mime_type


@functools.cache
def _builtin_mime_types() -> MimeTypes:
    """Return Python's built-in MIME table, so that a file's type does not depend on the machine that uploads it."""
    return mimetypes.MimeTypes()


async def compute_sha256(chunks: AsyncIterator[bytes]) -> bytes:
    sha = hashlib.sha256()
    async for chunk in chunks:
        sha.update(chunk)
    return sha.digest()


def digest_header(sha256: bytes) -> dict[str, str]:
    """Return the ``Repr-Digest`` header (RFC 9530) of a body. It is optional, as it takes a second pass."""
    return {"Repr-Digest": f"sha-256=:{base64.b64encode(sha256).decode()}:"}
