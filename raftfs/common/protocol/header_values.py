"""Encodes text as the value of an S3 header, for the gateway and for copies in a bucket."""

import re
from base64 import b64encode
from typing import Final

_CONTROL_CHARACTER_PATTERN: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


def encode_standard_header(name: str, text: str) -> str:
    """Return ``text`` as the value of the header ``name``. Browsers read the file name in a Content-Disposition as
    UTF-8, but would not find its type and parameters inside an RFC 2047 word."""
    if name == "Content-Disposition" and _CONTROL_CHARACTER_PATTERN.search(text) is None:
        return text
    return encode_header_value(text)


def encode_header_value(text: str) -> str:
    """Return ``text`` as a header value, encoded according to RFC 2047 unless it is printable ASCII."""
    if text.isascii() and text.isprintable():
        return text
    return f"=?UTF-8?B?{b64encode(text.encode()).decode()}?="
