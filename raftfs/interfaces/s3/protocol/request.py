"""Parsing of an HTTP request into an S3 bucket, key and query.

Text is preserved exactly as sent. Whitespace is trimmed only from keywords and numbers that S3 defines.
"""

import random
import re
from collections.abc import Iterator, Sequence
from copy import copy
from functools import lru_cache
from typing import Final
from urllib.parse import unquote_to_bytes

from raftfs.client.http.pending_request import StartedRead
from raftfs.common import http
from raftfs.common.http.interned_headers import MutableHeaders
from raftfs.interfaces.s3.protocol import checksums
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.limits import QUERY_PARAMETERS_MAX

SESSION_TOKEN: Final = "x-amz-security-token"
PAYLOAD_HASH: Final = "x-amz-content-sha256"
FORCE_DELETE: Final = "x-minio-force-delete"
TAGGING_DIRECTIVE: Final = "x-amz-tagging-directive"
SNOWBALL_EXTRACT: Final = "x-amz-meta-snowball-auto-extract"
DEFAULT_HEADER_VALUES: Final = ("", "false", "off")
"""Header values that are equivalent to omitting the header."""
SUBRESOURCES: Final = frozenset({
    "abac", "accelerate", "acl", "analytics", "annotation", "attributes", "cors", "default-storage-class", "delete",
    "encryption", "intelligent-tiering", "inventory", "legal-hold", "lifecycle", "location", "logging",
    "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable", "metadataJournalTable",
    "metadataTable", "metrics", "notification", "object-lock", "ownershipControls", "part", "policy", "policyStatus",
    "publicAccessBlock", "renameObject", "replication", "requestPayment", "restore", "retention", "select", "session",
    "tagging", "torrent", "uploadId", "uploads", "versioning", "versions", "website",
    # MinIO's
    "events", "lambdaArn", "replication-check", "replication-metrics", "replication-reset", "replication-reset-status",
})  # fmt: skip
"""Query parameters that select an operation."""
SIGV4_PARAMETERS: Final = frozenset(
    {
        "x-amz-algorithm",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-expires",
        "x-amz-signedheaders",
        "x-amz-signature",
        PAYLOAD_HASH,
        SESSION_TOKEN,
    }
)
_CACHED_QUERY_BYTES_MAX: Final = 1024
"""Longer queries are not cached, because even unauthenticated clients can send them."""
_BUCKET_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{1,255}")
_URL_ORIGIN_PATTERN: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://[^/?#]*")


class S3Query:
    """A decoded URL query, in which names may have no value. ``pairs`` holds the names and values in order."""

    def __init__(self, text: str) -> None:
        if text.count("&") >= QUERY_PARAMETERS_MAX:
            raise S3Error("InvalidRequest", f"Too many query parameters; the limit is {QUERY_PARAMETERS_MAX}")
        self._text = text
        part = _cached_decode if len(text) <= _CACHED_QUERY_BYTES_MAX else _url_decode
        decode = part if "+" not in text else lambda raw: part(raw.replace("+", " "))
        split = [piece.partition("=") for piece in text.split("&") if piece]
        self.pairs = [(decode(name), decode(value)) for name, _, value in split]
        self._values = dict(reversed(self.pairs))  # the first value of a repeated name wins

    @property
    def names_with_value(self) -> set[str]:
        """The names that are followed by ``=``, even if the value is empty."""
        return {_url_decode(piece.partition("=")[0]) for piece in self._text.split("&") if "=" in piece}

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def get(self, name: str) -> str | None:
        return self._values.get(name)

    def get_text(self, name: str) -> str:
        """Return a parameter's value, or "" if it is missing."""
        return self._values.get(name, "")

    def get_int(self, name: str, default: int, maximum: int) -> int:
        """Return a parameter as a non-negative integer, capped at ``maximum``. Raise S3Error if it is malformed."""
        text = self._values.get(name)
        if text is None or text == "":
            return default
        if not (text.isascii() and text.isdigit() and len(text) < 20) or int(text) > 2**31 - 1:
            raise S3Error("InvalidArgument", f"Provided {name} not an integer or within integer range")
        return min(int(text), maximum)


class S3Request:
    """A parsed S3 request. ``path`` is the whole decoded path; ``bucket`` and ``key`` are empty if it names none. A
    host ``BUCKET.DOMAIN`` with one of ``domains`` names the bucket; otherwise the request ``is_path_style``.
    ``pending_read`` is the object read that the fast path has already started, if any."""

    def __init__(self, raw: http.Request, domains: Sequence[str], pending_read: StartedRead | None = None) -> None:
        self.pending_read = pending_read
        self.method, self.headers, self.body = raw.method, raw.headers, raw.body
        self.takes_sockets = raw.peer.supports_zero_copy
        self.claim_connection_share = raw.claim_connection_share
        # For the audit log. Copies of the request share ``client`` and ``reported_errors``.
        self.client = raw.client
        self.operation = ""
        self.reported_errors: list[S3Error] = []  # all that the response contains
        target = raw.target
        if not target.startswith("/") and (absolute := _URL_ORIGIN_PATTERN.match(target)):
            target = target[absolute.end() :] or "/"
        self.raw_path, _, query = target.partition("?")
        self.query_text = query
        self.query = _cached_query(query) if len(query) <= _CACHED_QUERY_BYTES_MAX else S3Query(query)
        self.path = _url_decode(self.raw_path)
        self.host = self.headers.get("Host", "")
        self.bucket = _bucket_of_host(self.host, tuple(domains))
        self.is_path_style = not self.bucket
        if self.bucket:
            self.key = self.path[1:]
        else:
            self.bucket, _, self.key = self.path[1:].partition("/")

    def headers_in_query(self) -> dict[str, str]:
        """Return the query parameters that are named like S3's headers, by lower-case name. Raise S3Error if a name has
        two values, because the one that is signed could differ from the one that is used."""
        found = dict[str, str]()
        for name, value in self.query.pairs:
            lower = name.lower()
            if is_s3_header(lower) and found.setdefault(lower, value) != value:
                raise S3Error("InvalidArgument", f"The query has conflicting values for {name}", ArgumentName=name)
        return found

    def copy_headers_from_query(self) -> None:
        """Copy the headers that a presigned URL carries in its query back into the headers. The query is always signed,
        so it replaces a header of the same name. Skip the checksum of an empty body, which SDKs add when they sign a
        URL before the body is known."""
        found = {
            name: value
            for name, value in self.headers_in_query().items()
            if not _is_signature_parameter(name) and not checksums.is_empty_body_checksum(name, value)
        }
        if found:
            headers = MutableHeaders(self.headers)
            headers.update(found)
            self.headers = headers

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is missing. Different values are joined, as they are in a signature."""
        values = self.headers.getall(name, ("",))
        if len(values) == 1:
            return values[0]
        return ",".join(dict.fromkeys(values))

    @property
    def is_from_minio_client(self) -> bool:
        """True for ``mc`` and MinIO's SDKs."""
        return self.header("User-Agent").startswith("MinIO ")

    def without_headers(self, prefix: str) -> S3Request:
        """Return a copy without the headers whose names start with ``prefix``."""
        other = copy(self)
        remaining = ((name, value) for name, value in self.headers.items() if not name.lower().startswith(prefix))
        other.headers = MutableHeaders(remaining)
        return other


def is_s3_header(lower_name: str) -> bool:
    """Return True for the headers that a presigned URL can carry in its query. Signature Version 2 signs just these."""
    return lower_name.startswith("x-amz-") or lower_name in ("content-type", "content-md5")


def _is_signature_parameter(lower_name: str) -> bool:
    return lower_name in SIGV4_PARAMETERS or lower_name.startswith("x-amz-sdk-")


def new_request_id() -> str:
    return f"{random.getrandbits(64):016X}"


def decode_text(value: str) -> str:
    """Decode a header or form field value as UTF-8, falling back to Latin-1."""
    data = value.encode("utf-8", "surrogateescape")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


@lru_cache(256)
def _bucket_of_host(host: str, domains: tuple[str, ...]) -> str:
    name = host.lower() if host.endswith("]") else host.lower().rpartition(":")[0] or host.lower()
    for domain in domains:
        if name.endswith(f".{domain}"):
            return name[: -len(domain) - 1]
    return ""


def _url_decode(raw: str) -> str:
    """Percent-decode a URL component. Raise InvalidURI if it is not UTF-8."""
    if "%" not in raw and raw.isascii():
        return raw
    try:
        return unquote_to_bytes(raw.encode("utf-8", "surrogateescape")).decode()
    except UnicodeDecodeError:
        raise S3Error("InvalidURI") from None


_cached_decode: Final = lru_cache(1024)(_url_decode)  # names and credentials recur in most queries
_cached_query: Final = lru_cache(1024)(S3Query)  # most queries, such as x-id=GetObject, recur


def is_bucket_name(name: str) -> bool:
    """Return True if a top-level directory with this name counts as a bucket."""
    return _BUCKET_PATTERN.fullmatch(name) is not None and name not in (".", "..")
