"""HTTP/1.1 without I/O: parses the heads of conventionally formatted requests, and serializes responses.

The parser never rejects a request or guesses its meaning. It returns None for anything unusual, and aiohttp takes over.
"""

import re
import time
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple

from multidict import CIMultiDict, istr

from raftfs.common.http.interned_headers import InternedHeaders
from raftfs.common.http.request import is_digits
from raftfs.common.http.response import Response, http_date
from raftfs.limits import HEADERS_MAX, PLAIN_HEAD_BYTES_MAX

_REQUEST_LINE: Final = re.compile(rb"(GET|HEAD|PUT|POST|PATCH|DELETE) (/[!-~]*) HTTP/1\.1\r\n")
_HEADER_LINES: Final = re.compile(rb"(?:[\w!#$%&'*+.^`|~-]+:[ \t]*(?:[!-~][ -~\t]*)?\r\n)*", re.ASCII)
_HEADER_FIELD: Final = re.compile(r"([^:]+):[ \t]*((?:.*[!-~])?)[ \t]*\r\n")
_FRAMING_LINE: Final = re.compile(rb"\n(?:content-length|transfer-encoding)[^\r]*", re.IGNORECASE)
_LENGTH_LINE: Final = re.compile(rb"\ncontent-length:[ \t]*([0-9]{1,18})[ \t]*", re.IGNORECASE)
_SPECIAL_HEADERS: Final = frozenset({"transfer-encoding", "expect", "upgrade", "connection", "te", "trailer"})
_SIMPLE_VALUES: Final = {"connection": "keep-alive", "expect": "100-continue"}
_REASON_PHRASES: Final = {status.value: status.phrase for status in HTTPStatus}
# An ``istr`` key is faster to look up than a ``str``.
_LENGTH_HEADER, _TYPE_HEADER, _DATE, _SERVER = map(istr, ("Content-Length", "Content-Type", "Date", "Server"))
SERVER_NAME: Final = "raftfs"
CONTINUE_RESPONSE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
_HEADER_CACHE_SIZE: Final = 256  # entries, each limited by the size of a simple request's head


class RequestHead(NamedTuple):
    """A parsed request line and its headers. Offsets are in bytes from the start of the request."""

    method: str
    target: str
    headers: InternedHeaders
    body_start: int
    body_end: int | None  # None unless the headers state the length unambiguously
    is_simple: bool  # no header requests special handling, such as an upgrade

    def __repr__(self) -> str:
        return f"<RequestHead {self.method}>"  # the target may be a share link

    def __sentry_repr__(self) -> str:
        return repr(self)


def parse_request_head(data: bytes) -> RequestHead | None:
    """Parse the request head at the start of ``data``. Return None if it is incomplete, long or unusual."""
    request = _REQUEST_LINE.match(data)
    if request is None:
        return None
    end = data.find(b"\r\n\r\n", request.end(), PLAIN_HEAD_BYTES_MAX)
    fields = None if end < 0 else _parse_headers(data[request.end() : end + 2])
    if fields is None:
        return None
    headers, length, is_simple = fields
    start = end + 4
    return RequestHead(
        request[1].decode(), request[2].decode(), headers, start, None if length is None else start + length, is_simple
    )


def unparsed_request_bytes(data: bytes) -> int | None:
    """Return the length of an unusual request, including its head, or None if there is any doubt. It only says when
    aiohttp may return the connection, which also requires that aiohttp has accepted the request and found its end."""
    end = data.find(b"\r\n\r\n")
    if end < 0 or not data[:1].isalpha() or data.count(b"\n", 0, end) != data.count(b"\r\n", 0, end):
        return None
    lines = _FRAMING_LINE.findall(data, 0, end)
    if not lines:
        return end + 4
    length = _LENGTH_LINE.fullmatch(b"".join(lines))
    return None if length is None else end + 4 + int(length[1])


@lru_cache(_HEADER_CACHE_SIZE)
def _parse_headers(lines: bytes) -> tuple[InternedHeaders, int | None, bool] | None:
    """Return the headers, the body length and ``RequestHead.is_simple``, or None if the lines are unusual. The result
    is cached, because clients mostly repeat the same headers."""
    if _HEADER_LINES.fullmatch(lines) is None:
        return None
    headers = InternedHeaders(CIMultiDict(_HEADER_FIELD.findall(lines.decode())))
    if (special := _find_special_headers(tuple(headers), len(headers))) is None:
        return None
    text = headers.get(_LENGTH_HEADER)
    length = None if "transfer-encoding" in special else 0 if text is None else int(text) if is_digits(text) else None
    is_simple = not special or (
        all(headers[name].lower() == _SIMPLE_VALUES.get(name) for name in special)
        and (length != 0 or "expect" not in special)
    )
    return headers, length, is_simple


@lru_cache(_HEADER_CACHE_SIZE)
def _find_special_headers(names: tuple[str, ...], line_count: int) -> frozenset[str] | None:
    """Return the headers that request special handling, or None if the names are unusual. The result is cached, because
    even a client that signs each request repeats the names."""
    found = frozenset(map(str.lower, names))
    if len(found) != line_count or len(found) > HEADERS_MAX or "host" not in found:
        return None
    return found & _SPECIAL_HEADERS


def encode_response_head(
    response: Response, *, length: int | None, is_head: bool = False, close: bool = False
) -> bytes:
    """Serialize a status line and headers. ``length`` is the body's length, or None for chunked encoding."""
    headers, status = response.headers, response.status
    if status == 204:
        headers.popall("Content-Length", None)
    elif length is None:
        headers["Transfer-Encoding"] = "chunked"
    elif _LENGTH_HEADER not in headers and (length or not (is_head or status == 304)):
        headers[_LENGTH_HEADER] = str(length)
    elif _LENGTH_HEADER not in headers and status != 304:
        headers["Transfer-Encoding"] = "chunked"  # without either header, aiohttp's client closes the connection
    if length != 0 and _TYPE_HEADER not in headers:
        headers[_TYPE_HEADER] = "application/octet-stream"
    if _DATE not in headers:  # a forwarded response has them already
        headers[_DATE], headers[_SERVER] = http_date(int(time.time())), SERVER_NAME
    lines = [f"HTTP/1.1 {status} {_REASON_PHRASES.get(status, '')}", *map(": ".join, headers.items())]
    if close:
        lines.append("Connection: close")
    head = "\r\n".join(lines)
    if head.count("\n") != len(lines) - 1 or head.count("\r") != len(lines) - 1:
        raise ValueError("a response header must not contain a line break")
    return (head + "\r\n\r\n").encode()


def encode_response(response: Response, *, close: bool = False) -> bytes:
    """Serialize the head and body of an in-memory response."""
    assert isinstance(response.body, bytes)
    return encode_response_head(response, length=len(response.body), close=close) + response.body
