"""Decoding of text as editors, shells and spreadsheets save it: UTF-8, UTF-16 or UTF-32, with or without a byte order
mark (BOM). All user-written files, and such text on standard input, are read through this module.

Legacy code pages are rejected, because a wrong guess of the encoding would go unnoticed.
"""

import io
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE, BOM_UTF32_BE, BOM_UTF32_LE
from pathlib import Path
from typing import Final, TextIO

from raftfs.common.redaction import redact

_ENCODING_BY_BOM: Final = {
    BOM_UTF32_LE: "utf-32",
    BOM_UTF32_BE: "utf-32",
    BOM_UTF16_LE: "utf-16",
    BOM_UTF16_BE: "utf-16",
    BOM_UTF8: "utf-8-sig",
}
"""The longest BOMs come first, because the BOM of UTF-32 starts with the BOM of UTF-16."""

_ENCODING_BY_ZERO_BYTES: Final = {"0111": "utf-32-le", "1110": "utf-32-be", "0101": "utf-16-le", "1010": "utf-16-be"}
"""For text without a BOM that starts with two ASCII characters. A "1" marks a zero among the first four bytes."""


class NotTextError(ValueError):
    """The data is not text in a known encoding. The message names the cause and the remedy."""


def detect_encoding(first_bytes: bytes) -> str:
    marked = next((name for mark, name in _ENCODING_BY_BOM.items() if first_bytes.startswith(mark)), None)
    zeros = "".join("01"[byte == 0] for byte in first_bytes[:4])
    return marked or _ENCODING_BY_ZERO_BYTES.get(zeros, "utf-8")


def decode(data: bytes) -> str:
    """Return the text without its BOM and with Unix line endings. May raise ``NotTextError``."""
    data = redact(data)  # the file may hold a token
    encoding = detect_encoding(data)
    try:
        text = redact(data.decode(encoding))
    except UnicodeDecodeError as error:
        if not encoding.startswith("utf-8"):
            raise NotTextError(
                f"the file starts with a {encoding[:6].upper()} byte order mark but is not valid in that encoding: "
                "save it as UTF-8"
            ) from None
        line = data.count(b"\n", 0, error.start) + 1
        raise NotTextError(
            f"byte 0x{data[error.start]:02x} in line {line} is not valid UTF-8; the file may use a legacy code page "
            "(ANSI, Windows-1252): save it as UTF-8"
        ) from None
    if "\0" in text:
        raise NotTextError(
            f"line {text.count(chr(10), 0, text.index(chr(0))) + 1} contains a NUL byte, so this is not a text file"
        )
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read(path: Path) -> str:
    """Return the text of a file. May raise OSError and ``NotTextError``."""
    return decode(path.read_bytes())


def set_detected_encoding(stream: TextIO) -> None:
    """Wait for the first bytes of ``stream`` (standard input) and set its encoding from them. Call before any read."""
    if isinstance(stream, io.TextIOWrapper) and isinstance(stream.buffer, io.BufferedReader):
        # The input may contain names of local files, which need not be valid text.
        stream.reconfigure(encoding=detect_encoding(stream.buffer.peek(4)), errors="surrogateescape")
