"""Self-verifying file contents: each body identifies the write that produced it and carries its own checksum."""

import hashlib
import random
from dataclasses import dataclass
from typing import Final

_HEADER_BYTES_MAX: Final = 256


@dataclass(frozen=True)
class CorruptBody:
    reason: str


def generate_file_body(directory: str, value: str, size: int) -> bytes:
    """Return about ``size`` bytes of file content that embed ``directory`` and the write's id ``value`` (no spaces)."""
    payload = random.Random(value).randbytes(size)
    return f"{directory} {value} {len(payload)} {hashlib.sha256(payload).hexdigest()}\n".encode() + payload


def verify_and_parse_value(directory: str, body: bytes) -> str | CorruptBody:
    """Return the write id in a file's content, or CorruptBody if the content is corrupt or from another directory."""
    header, newline, payload = body.partition(b"\n")
    words = header.decode("ascii", "replace").split(" ") if len(header) <= _HEADER_BYTES_MAX else []
    if not newline or len(words) != 4:
        return CorruptBody(f"{len(body)} bytes that begin with {body[:80]!r}")
    found, value, length, digest = words
    if found != directory:
        return CorruptBody(f"bytes of {found}, write {value}")
    if str(len(payload)) != length or hashlib.sha256(payload).hexdigest() != digest:
        return CorruptBody(f"damaged bytes of write {value}: {len(payload)} of {length}")
    return value
