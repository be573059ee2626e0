"""Self-verifying file contents: each body identifies the write that produced it and carries its own checksum."""

from __future__ import annotations

import hashlib
import random
from dataclasses import dataclass
from typing import Final

_HEAD_BYTES_MAX: Final = 256


@dataclass(frozen=True)
class Damage:
    text: str


def make(place: str, value: str, size: int) -> bytes:
    """Return a body of about ``size`` bytes for one write. ``directory`` and ``value`` must not contain spaces."""
    filling = random.Random(value).randbytes(size)
    return f"{place} {value} {len(filling)} {hashlib.sha256(filling).hexdigest()}\n".encode() + filling


def value_of(place: str, body: bytes) -> str | Damage:
    """Return the value that identifies a body's write, or CorruptBody if it is corrupt or from another directory."""
    head, newline, filling = body.partition(b"\n")
    words = head.decode("ascii", "replace").split(" ") if len(head) <= _HEAD_BYTES_MAX else []
    if not newline or len(words) != 4:
        return Damage(f"{len(body)} bytes that begin with {body[:80]!r}")
    found, value, length, digest = words
    if found != place:
        return Damage(f"bytes of {found}, write {value}")
    if str(len(filling)) != length or hashlib.sha256(filling).hexdigest() != digest:
        return Damage(f"damaged bytes of write {value}: {len(filling)} of {length}")
    return value
