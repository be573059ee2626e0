"""Request bodies with chunked transfer encoding, which boto3 and the AWS CLI use for every PUT over TLS.

The decoder is as strict as aiohttp's parser. A proxy that found another end of the body would take its rest for a
request, so only CRLF ends a line, and no whitespace may surround a size.
"""

import re
from enum import Enum, auto
from typing import Final

from raftfs.common.http.http11 import RequestHead
from raftfs.common.http.request import is_digits
from raftfs.limits import HEADER_LINE_BYTES_MAX, HEADERS_MAX

# The grammar is unambiguous, so matching takes linear time.
_TOKEN: Final = rb"[\w!#$%&'*+.^`|~-]"
_TEXT: Final = rb"[\t -~\x80-\xff]"
_QUOTED: Final = rb'"(?:[\t !#-\[\]-~\x80-\xff]|\\%s)*"' % _TEXT
_EXTENSION: Final = rb";(?!\r)%s*(?:=%s*(?:%s)?)?" % (_TOKEN, _TOKEN, _QUOTED)
_SIZE_LINE: Final = re.compile(rb"([0-9A-Fa-f]+)(?:%s)*\r\n" % _EXTENSION)
_TRAILER_LINE: Final = re.compile(rb"(?!(?i:content-length|transfer-encoding):)%s+:%s*\r\n" % (_TOKEN, _TEXT))
_LINE_BYTES_MAX: Final = 2 * HEADER_LINE_BYTES_MAX  # aiohttp limits the name and the value of a trailer separately
_CHUNK_BYTES_MAX: Final = 2**64 - 1
FRAMING_BYTES_MAX: Final = 2048  # the chunk headers and the trailing checksum of an ordinary megabyte


def is_chunked_write(head: RequestHead) -> bool:
    """Return True if a request has a chunked body, and needs no other special handling."""
    headers = head.headers
    return (
        head.method in ("PUT", "POST", "PATCH")
        and headers.get("Transfer-Encoding", "").lower() == "chunked"
        and headers.get("Expect", "100-continue").lower() == "100-continue"
        and headers.get("Connection", "keep-alive").lower() == "keep-alive"
        and not any(name in headers for name in ("Content-Length", "Upgrade"))
    )


def announced_size(head: RequestHead) -> int | None:
    """Return the size that a chunked S3 upload announces. It is a hint, and does not say where the body ends."""
    size = head.headers.get("X-Amz-Decoded-Content-Length", "")
    return int(size) if head.method == "PUT" and is_digits(size) and is_chunked_write(head) else None


class _Line(Enum):
    SIZE = auto()
    END_OF_CHUNK = auto()
    TRAILER = auto()


class ChunkedDecoder:
    """Decodes one body as it arrives. Chunk extensions and trailers are validated and then ignored.

    A malformed body sets ``error``. It never becomes complete, and yields no more data and no following request.
    """

    def __init__(self) -> None:
        self.is_complete = False
        self.error: str | None = None
        self.data_bytes = 0  # decoded so far
        self.framing_bytes = 0  # all other bytes of the body so far
        self._pieces: list[bytes] = []  # decoded, but not yet taken
        self._missing_bytes = 0  # of the current chunk's data
        self._next_line = _Line.SIZE  # follows those bytes
        self._partial_line = bytearray()
        self._trailer_count = 0

    def feed(self, data: bytes) -> bytes:
        """Take received bytes, and return those that follow the body."""
        position = 0
        while position < len(data) and not self.is_complete and self.error is None:
            if self._missing_bytes:
                position += self._read_data(data, position)
            else:
                position += self._read_line(data, position)
        if self.error is not None:
            self._pieces.clear()  # a chunk with a wrong size contains framing
            return b""
        return data[position:]

    def take(self) -> bytes:
        """Remove and return the decoded data. A single piece that lay within a chunk has not been copied."""
        data = b"".join(self._pieces)
        self._pieces.clear()
        return data

    def _read_data(self, data: bytes, start: int) -> int:
        piece = data[start : start + self._missing_bytes]
        size = len(piece)
        self._pieces.append(piece)
        self._missing_bytes -= size
        self.data_bytes += size
        return size

    def _read_line(self, data: bytes, start: int) -> int:
        """Consume a line or a part of it, and return that length."""
        line_end = data.find(b"\n", start) + 1
        part = data[start : line_end or len(data)]
        size = len(part)
        self.framing_bytes += size
        if len(self._partial_line) + size > _LINE_BYTES_MAX:
            self.error = "a chunk header or trailer is too long"
        elif not line_end:
            self._partial_line += part
        elif self._partial_line:
            self._parse_line(bytes(self._partial_line) + part)
            self._partial_line.clear()
        else:
            self._parse_line(part)
        return size

    def _parse_line(self, line: bytes) -> None:
        if self._next_line is _Line.SIZE:
            self._parse_size(line)
        elif self._next_line is _Line.TRAILER:
            self._parse_trailer(line)
        elif line == b"\r\n":
            self._next_line = _Line.SIZE
        else:
            self.error = "a chunk does not have its declared size"

    def _parse_size(self, line: bytes) -> None:
        match = _SIZE_LINE.fullmatch(line)
        if match is None or (size := int(match[1], 16)) > _CHUNK_BYTES_MAX:
            self.error = "a chunk header is malformed"
            return
        self._missing_bytes = size
        self._next_line = _Line.END_OF_CHUNK if size else _Line.TRAILER

    def _parse_trailer(self, line: bytes) -> None:
        if line == b"\r\n":
            self.is_complete = True
        elif _TRAILER_LINE.fullmatch(line) is None:
            self.error = "a trailer is malformed"
        elif self._trailer_count == HEADERS_MAX:
            self.error = "the body has too many trailers"
        else:
            self._trailer_count += 1
