"""Small request bodies with chunked transfer encoding, which boto3 and the AWS CLI use for every PUT over TLS.

Like ``http11``, the decoder accepts only the conventional format, and leaves anything else to aiohttp.
"""

from __future__ import annotations

import re
from typing import Final

from raftfs.http.http11 import RequestHead
from raftfs.http.request import is_digits
from raftfs.limits import PLAIN_BODY_BYTES_MAX

_SIZE_LINE: Final = re.compile(rb"([0-9A-Fa-f]{1,5})\r\n")
_PARTIAL_SIZE_LINE: Final = re.compile(rb"[0-9A-Fa-f]{0,5}\r?")
_FRAMING_BYTES: Final = 1024  # allowed for chunk headers and the trailing checksum
_CHUNKS_MAX: Final = 64  # an incomplete body is decoded again whenever more of it arrives


def announces_small_body(head: RequestHead) -> bool:
    """Return True for a chunked PUT that needs no other special handling and, like an S3 upload, announces its size."""
    headers = head.headers
    size = headers.get("X-Amz-Decoded-Content-Length", "")
    return (
        head.method == "PUT"
        and is_digits(size)
        and int(size) <= PLAIN_BODY_BYTES_MAX - _FRAMING_BYTES
        and headers.get("Transfer-Encoding") == "chunked"
        and headers.get("Expect", "100-continue") == "100-continue"
        and headers.get("Connection", "keep-alive") == "keep-alive"
        and not any(name in headers for name in ("Content-Length", "Upgrade", "TE", "Trailer"))
    )


def decode(data: bytes, start: int) -> tuple[bytes, int] | None:
    """Return the body that begins at ``start`` and the offset after it, or None if it is incomplete. Raises ValueError
    if it is malformed or too long, or has chunk extensions or trailers."""
    chunks, position = list[bytes](), start
    while (line := _SIZE_LINE.match(data, position)) is not None:
        end = line.end() + int(line[1], 16)
        position = end + 2
        if position - start > PLAIN_BODY_BYTES_MAX or len(chunks) == _CHUNKS_MAX:
            raise ValueError("the body is too long")
        if position > len(data):
            return None
        if data[end:position] != b"\r\n":
            raise ValueError("a chunk does not end with a line break")
        if end == line.end():
            return b"".join(chunks), position
        chunks.append(data[line.end() : end])
    if _PARTIAL_SIZE_LINE.fullmatch(data, position) is None:
        raise ValueError("unusual chunk size")
    return None
