"""Reads all text that users write, in files or on standard input: UTF-8, or what a byte order mark (BOM) declares.

No other encoding is guessed, because a wrong guess would go unnoticed.
"""

import io
from codecs import BOM_UTF16_BE, BOM_UTF16_LE, BOM_UTF32_BE, BOM_UTF32_LE
from pathlib import Path
from typing import TextIO

from raftfs.common.redaction import redact


class NotTextError(ValueError):
    """The message gives the line and the remedy. The caller adds the name of the file."""

    def __init__(self, line: int) -> None:
        super().__init__(f"line {line} is not UTF-8 text: save the file as UTF-8")


def _declared_encoding(first_bytes: bytes) -> str:
    if first_bytes.startswith((BOM_UTF32_LE, BOM_UTF32_BE)):  # first, because one of them starts like that of UTF-16
        return "utf-32"
    if first_bytes.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        return "utf-16"
    return "utf-8-sig"


def decode(data: bytes) -> str:
    """Return the text without its BOM and with Unix line endings. Raises NotTextError."""
    data = redact(data)  # the file may hold a token
    try:
        text = redact(data.decode(_declared_encoding(data)))
    except UnicodeDecodeError as error:
        raise NotTextError(error.object.count(b"\n", 0, error.start) + 1) from None
    if "\0" in text:  # UTF-16 without a BOM can be valid UTF-8
        raise NotTextError(text.count("\n", 0, text.index("\0")) + 1)
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read(path: Path) -> str:
    """Return the text of a file. Raises OSError and NotTextError."""
    return decode(path.read_bytes())


def set_detected_encoding(stream: TextIO) -> None:
    """Wait for the first bytes of ``stream`` (standard input) and set its encoding from them. Call before any read."""
    if isinstance(stream, io.TextIOWrapper) and isinstance(stream.buffer, io.BufferedReader):
        # The input may contain names of local files, which need not be valid text.
        stream.reconfigure(encoding=_declared_encoding(stream.buffer.peek(4)), errors="surrogateescape")
