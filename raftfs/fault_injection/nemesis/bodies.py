"""Contents for files that name the write they belong to, and in which every wrong or missing byte is noticed."""

from __future__ import annotations

import hashlib
import random
from dataclasses import dataclass
from typing import Final

_HEAD_BYTES_MAX: Final = 256


@dataclass(frozen=True)
class Damage:
    """A description of what is wrong with a file's content."""

    text: str


def make(place: str, value: str, size: int) -> bytes:
    """Return a content of about ``size`` bytes for the write ``value`` at ``place``. Neither may contain a space."""
    filling = random.Random(value).randbytes(size)
    return f"{place} {value} {len(filling)} {hashlib.sha256(filling).hexdigest()}\n".encode() + filling


def value_of(place: str, body: bytes) -> str | Damage:
    """Return the write to which a content belongs. Returns Damage if it is not complete, or was written at another
    place."""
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
