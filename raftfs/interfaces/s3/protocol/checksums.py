"""The checksum algorithms of S3, and the base64 form in which clients send and receive checksums."""

import base64
import binascii
import hashlib
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

import anycrc

from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error

HEADER_PREFIX: Final = "x-amz-checksum-"
_NON_CHECKSUM_SUFFIXES: Final = ("type", "mode", "algorithm")


class Hasher(Protocol):
    """A running checksum with the interface of ``hashlib``."""

    def update(self, data: bytes, /) -> None: ...
    def digest(self) -> bytes: ...


_CRCS: Final = {
    "crc32": (anycrc.Model("CRC32"), 4),
    "crc32c": (anycrc.Model("CRC32C"), 4),
    "crc64nvme": (anycrc.Model("CRC64-NVME"), 8),
}
"""Each CRC algorithm's model, and the size of its digest in bytes."""


class _CrcHasher:
    def __init__(self, algorithm: str) -> None:
        (self._model, self._size), self._value = _CRCS[algorithm], 0

    def update(self, data: bytes) -> None:
        self._value = self._model.calc(data, self._value)

    def update_with_digest(self, digest: bytes, length: int) -> None:
        """Like ``update``, for ``length`` bytes of which only the CRC is known."""
        self._value = self._model.combine(self._value, int.from_bytes(digest, "big"), length)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size, "big")


def _hashlib_factory(name: str) -> Callable[[], Hasher]:
    return lambda: hashlib.new(name, usedforsecurity=False)


_HASHERS: Final[dict[str, Callable[[], Hasher]]] = {
    **{algorithm: partial(_CrcHasher, algorithm) for algorithm in _CRCS},
    "sha1": _hashlib_factory("sha1"),
    "sha256": _hashlib_factory("sha256"),
    "sha512": _hashlib_factory("sha512"),
    "md5": _hashlib_factory("md5"),
}
ALGORITHMS: Final = tuple(_HASHERS)


def xml_element_name(algorithm: str) -> str:
    return "Checksum" + algorithm.upper()


def parse_algorithm(name: str) -> str:
    """Return an algorithm name in lower case, or raise S3Error if the algorithm is not supported."""
    if (algorithm := name.strip().lower()) not in _HASHERS:
        raise S3Error("InvalidRequest", f"the checksum algorithm {name} is not one of {', '.join(_HASHERS).upper()}")
    return algorithm


def new_hasher(algorithm: str) -> Hasher:
    return _HASHERS[algorithm]()


class _CompositeHasher:
    """Computes the checksum of the parts' checksums from an object's data. With MD5, that is a multipart ETag."""

    def __init__(self, algorithm: str, part_sizes: Sequence[int]) -> None:
        self._algorithm = algorithm
        self._missing_bytes = deque(part_sizes)
        self._part = new_hasher(algorithm)
        self._whole = new_hasher(algorithm)

    def update(self, data: bytes) -> None:
        while self._missing_bytes and len(data) >= self._missing_bytes[0]:
            end = self._missing_bytes.popleft()
            self._part.update(data[:end])
            self._whole.update(self._part.digest())
            self._part = new_hasher(self._algorithm)
            data = data[end:]
        if self._missing_bytes:
            self._missing_bytes[0] -= len(data)
            self._part.update(data)

    def digest(self) -> bytes:
        return self._whole.digest()


def new_object_hasher(algorithm: str, part_sizes: Sequence[int]) -> Hasher:
    """Return a hasher for the composite checksum of these parts or, if there are none, for that of the data."""
    return _CompositeHasher(algorithm, part_sizes) if part_sizes else new_hasher(algorithm)


def is_checksum_header(header: str) -> bool:
    """Return True if a lower-case header name denotes a checksum, whether or not its algorithm is supported."""
    return header.startswith(HEADER_PREFIX) and header[len(HEADER_PREFIX) :] not in _NON_CHECKSUM_SUFFIXES


def algorithm_of_header(header: str) -> str | None:
    """Return the algorithm of a checksum header, or None for other headers. Raise S3Error if it is not supported."""
    name = header.lower()
    if not is_checksum_header(name):
        return None
    if name[len(HEADER_PREFIX) :] not in _HASHERS:
        raise not_implemented_error(f"the header {name}")
    return name[len(HEADER_PREFIX) :]


def is_empty_body_checksum(header: str, text: str) -> bool:
    before, _, algorithm = header.lower().partition(HEADER_PREFIX)
    return not before and algorithm in _HASHERS and text == encode(new_hasher(algorithm).digest())


def encode(digest: bytes) -> str:
    return base64.b64encode(digest).decode()


def decode(algorithm: str, text: str) -> bytes:
    """Return the digest in a base64 checksum, or raise S3Error if it is not valid for this algorithm."""
    try:
        found = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        found = b""
    if len(found) != len(new_hasher(algorithm).digest()):
        raise S3Error("InvalidRequest", f"Value for {HEADER_PREFIX}{algorithm} header is invalid.")
    return found


def check_multipart_checksum_type(algorithm: str, kind: str) -> None:
    """Raise S3Error if a multipart object cannot have this checksum type. FULL_OBJECT requires a CRC, which can be
    combined from those of the parts."""
    supported = {"FULL_OBJECT": algorithm in _CRCS, "COMPOSITE": algorithm != "crc64nvme"}
    if not supported.get(kind, False):
        raise S3Error("InvalidRequest", f"The {kind} checksum type cannot be used with the {algorithm} algorithm.")


def default_multipart_type(algorithm: str) -> str:
    """Return the checksum type of a multipart object for which the client chose none."""
    return "FULL_OBJECT" if algorithm == "crc64nvme" else "COMPOSITE"


def combine_part_checksums(algorithm: str, kind: str, parts: Sequence[tuple[bytes, int]]) -> str:
    """Return an object's checksum, computed from the (digest, length in bytes) of each part."""
    check_multipart_checksum_type(algorithm, kind)
    if kind == "FULL_OBJECT":
        crc = _CrcHasher(algorithm)
        for digest, length in parts:
            crc.update_with_digest(digest, length)
        return encode(crc.digest())
    hasher = new_hasher(algorithm)
    for digest, _ in parts:
        hasher.update(digest)
    return f"{encode(hasher.digest())}-{len(parts)}"
