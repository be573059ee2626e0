"""Test objects with distinct, incompressible content that is cheap to produce and to verify."""

import hashlib
import itertools
import os
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from bench.run import verify

_OFFSETS: Final = 1 << 24
_STRIDE: Final = 4099  # odd, so an offset repeats only after all others were used


@dataclass(frozen=True)
class StoredObject:
    key: str
    size: int
    offset: int


@dataclass
class Payload:
    data: bytes

    @cached_property
    def sha256(self) -> str:
        return hashlib.sha256(self.data).hexdigest()


class ObjectFactory:
    """Each object is a slice of one random buffer at its own offset, so raftfs finds no chunks to deduplicate."""

    def __init__(self, size_max: int) -> None:
        self._random = os.urandom(_OFFSETS + size_max)
        self._serials = itertools.count()

    def new(self, directory: str, size: int) -> StoredObject:
        serial = next(self._serials)
        return StoredObject(f"{directory}/{serial:08}", size, serial * _STRIDE % _OFFSETS)

    def payload(self, stored: StoredObject) -> Payload:
        return Payload(self._random[stored.offset : stored.offset + stored.size])

    def view(self, stored: StoredObject) -> memoryview:
        return memoryview(self._random)[stored.offset : stored.offset + stored.size]

    def verify(self, stored: StoredObject, data: bytes | bytearray, span: range | None = None) -> None:
        """Raise VerificationError unless ``data`` is the object's content, or the ``span`` of it."""
        span = span or range(stored.size)
        matches = len(data) == len(span) and self._random.startswith(data, stored.offset + span.start)
        verify(matches, f"wrong content for {stored.key}")
