"""An HTTP request as one of S3: with its bucket, its key and its query, in which names may have no value.

Text is kept exactly as it was sent. Whitespace is trimmed only from keywords and numbers that S3 defines.
"""

from __future__ import annotations

import random
import re
from collections.abc import Iterator, Sequence
from copy import copy
from functools import lru_cache
from typing import Final
from urllib.parse import unquote_to_bytes

from multidict import CIMultiDict

from raftfs import http
from raftfs.client.http.pending_read import BegunRead
from raftfs.limits import QUERY_PARAMETERS_MAX
from raftfs.s3.protocol import checksums
from raftfs.s3.protocol.errors import S3Error

SIGNING: Final = frozenset({
    "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-expires", "x-amz-signedheaders", "x-amz-signature",
    "x-amz-content-sha256", "x-amz-security-token",
})  # fmt: skip
_KEPT_BYTES_MAX: Final = 1024
"""Length of the longest query that is kept: anybody can send some, also without a signature."""
_ABSOLUTE: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://[^/?#]*")


class Query:
    """The decoded query of a URL. ``pairs``: names and values in their order."""

    def __init__(self, text: str) -> None:
        if text.count("&") >= QUERY_PARAMETERS_MAX:
            raise S3Error("InvalidRequest", f"Too many query parameters; the limit is {QUERY_PARAMETERS_MAX}")
        self._text = text
        part = _decode_again if len(text) <= _KEPT_BYTES_MAX else _decode
        decode = part if "+" not in text else lambda raw: part(raw.replace("+", " "))
        split = [piece.partition("=") for piece in text.split("&") if piece]
        self.pairs = [(decode(name), decode(value)) for name, _, value in split]
        self._values = dict(reversed(self.pairs))  # of several, the first one counts

    @property
    def valued(self) -> set[str]:
        """The names that are followed by a ``=``."""
        return {_decode(piece.partition("=")[0]) for piece in self._text.split("&") if "=" in piece}

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def get(self, name: str) -> str | None:
        return self._values.get(name)

    def text(self, name: str) -> str:
        """Return the value of a parameter, empty if it is missing."""
        return self._values.get(name, "")

    def number(self, name: str, default: int, most: int) -> int:
        """Return the value of a parameter as a number from 0 to ``most``; greater ones count as ``most``. Raises
        S3Error."""
        text = self._values.get(name)
        if text is None or text == "":
            return default
        if not (text.isascii() and text.isdigit() and len(text) < 20) or int(text) > 2**31 - 1:
            raise S3Error("InvalidArgument", f"Provided {name} not an integer or within integer range")
        return min(int(text), most)


class Request:
    """A request. ``path``: the whole decoded path; ``bucket`` and ``key``: empty if it names none; ``in_path``: whether
    the bucket is in the path and not in the host name. ``domains``: a request to the host ``BUCKET.DOMAIN`` is one to
    the bucket. ``begun``: the read of the object, if the lane has begun it."""

    def __init__(self, call: http.Request, domains: Sequence[str], begun: BegunRead | None = None) -> None:
        self.begun = begun
        self.method, self.headers, self.body = call.method, call.headers, call.body
        self.takes_sockets = call.peer.takes_sockets
        target = call.target
        if not target.startswith("/") and (absolute := _ABSOLUTE.match(target)):
            target = target[absolute.end() :] or "/"
        self.raw_path, _, query = target.partition("?")
        self.query_text = query
        self.query = _read_again(query) if len(query) <= _KEPT_BYTES_MAX else Query(query)
        self.path = _decode(self.raw_path)
        self.host = self.headers.get("Host", "")
        self.bucket = _bucket_of_host(self.host, domains)
        self.in_path = not self.bucket
        if self.bucket:
            self.key = self.path[1:]
        else:
            self.bucket, _, self.key = self.path[1:].partition("/")

    def restore_headers(self) -> None:
        """Copy headers that were put into the query, as presigned URLs do, to the headers. An empty body's checksum
        is left out: SDKs add it when they sign a URL before there is a body."""
        found = [
            (name, value) for name, value in self.query.pairs
            if _is_header(name) and not checksums.is_of_empty_body(name, value)
        ]  # fmt: skip
        if found:
            headers = CIMultiDict(self.headers)
            for name, value in found:
                headers.setdefault(name, value)
            self.headers = headers

    def header(self, name: str) -> str:
        """Return the value of a header, empty if it is missing."""
        return self.headers.get(name, "")

    def without(self, beginning: str) -> Request:
        """Return a copy without the headers whose names start with ``beginning``."""
        other = copy(self)
        kept = ((name, value) for name, value in self.headers.items() if not name.lower().startswith(beginning))
        other.headers = CIMultiDict(kept)
        return other

    def text(self, name: str) -> str:
        """Return all values of a header as one text, separated by commas; empty if it is missing."""
        return as_text(", ".join(self.headers.getall(name, ())))


@lru_cache(1024)
def _is_header(parameter: str) -> bool:
    """Return True if a parameter of a signed URL stands for a header that has another purpose than the signature."""
    lower = parameter.lower()
    if lower in SIGNING or lower.startswith("x-amz-sdk-"):
        return False
    return lower.startswith("x-amz-") or lower in ("content-type", "content-md5")


def new_id() -> str:
    """Return the id of a request, which its answer has."""
    return f"{random.getrandbits(64):016X}"


def as_text(value: str) -> str:
    """Decode the value of a header or of a form's field, whose bytes are UTF-8 or else Latin-1."""
    data = value.encode("utf-8", "surrogateescape")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def _bucket_of_host(host: str, domains: Sequence[str]) -> str:
    name = host.lower() if host.endswith("]") else host.lower().rpartition(":")[0] or host.lower()
    for domain in domains:
        if name.endswith(f".{domain}"):
            return name[: -len(domain) - 1]
    return ""


def _decode(raw: str) -> str:
    """Decode a part of a URL. Raises S3Error if it is not UTF-8."""
    if "%" not in raw and raw.isascii():
        return raw
    try:
        return unquote_to_bytes(raw.encode("utf-8", "surrogateescape")).decode()
    except UnicodeDecodeError:
        raise S3Error("InvalidURI") from None


_decode_again: Final = lru_cache(1024)(_decode)  # queries have mostly the same names and credentials
_read_again: Final = lru_cache(1024)(Query)  # a signed URL serves many requests, and the others have few parameters
