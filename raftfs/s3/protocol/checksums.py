"""The checksum algorithms of S3, and the base64 form in which clients send and receive checksums."""

from __future__ import annotations

import base64
import binascii
import hashlib
import zlib
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import google_crc32c

from raftfs.s3.protocol import crc
from raftfs.s3.protocol.errors import S3Error, not_implemented_error

HEADER_PREFIX: Final = "x-amz-checksum-"
_NON_CHECKSUM_SUFFIXES: Final = ("type", "mode", "algorithm")


class Hasher(Protocol):
    """A running checksum with the interface of ``hashlib``."""

    def update(self, data: bytes, /) -> None: ...
    def digest(self) -> bytes: ...


class _CrcHasher:
    """A running CRC that is ``size`` bytes wide. ``extend(crc, data)`` returns the CRC after ``data``."""

    def __init__(self, extend: Callable[[int, bytes], int], size: int) -> None:
        self._extend, self._size, self._value = extend, size, 0

    def update(self, data: bytes) -> None:
        self._value = self._extend(self._value, data)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size, "big")


def _hashlib_factory(name: str) -> Callable[[], Hasher]:
    return lambda: hashlib.new(name, usedforsecurity=False)


_HASHERS: Final[dict[str, Callable[[], Hasher]]] = {
    "crc32": lambda: _CrcHasher(lambda value, data: zlib.crc32(data, value), 4),
    "crc32c": lambda: _CrcHasher(lambda value, data: google_crc32c.extend(value, data), 4),
    "crc64nvme": lambda: _CrcHasher(lambda value, data: crc.crc64nvme(data, value), 8),
    "sha1": _hashlib_factory("sha1"),
    "sha256": _hashlib_factory("sha256"),
    "sha512": _hashlib_factory("sha512"),
    "md5": _hashlib_factory("md5"),
}
ALGORITHMS: Final = tuple(_HASHERS)
_POLYNOMIALS: Final = {"crc32": crc.CRC32, "crc32c": crc.CRC32C, "crc64nvme": crc.CRC64NVME}


def xml_element_name(algorithm: str) -> str:
    return "Checksum" + algorithm.upper()


def parse_algorithm(name: str) -> str:
    """Return an algorithm name in lower case, or raise S3Error if the algorithm is not supported."""
    if (algorithm := name.strip().lower()) not in _HASHERS:
        raise S3Error("InvalidRequest", f"the checksum algorithm {name} is not one of {', '.join(_HASHERS).upper()}")
    return algorithm


def new_hasher(algorithm: str) -> Hasher:
    return _HASHERS[algorithm]()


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
    except (binascii.Error, ValueError):
        found = b""
    if len(found) != len(new_hasher(algorithm).digest()):
        raise S3Error("InvalidRequest", f"Value for {HEADER_PREFIX}{algorithm} header is invalid.")
    return found


def check_multipart_checksum_type(algorithm: str, kind: str) -> None:
    """Raise S3Error if a multipart object cannot have this checksum type. FULL_OBJECT requires a CRC, which can be
    combined from those of the parts."""
    supported = {"FULL_OBJECT": algorithm in _POLYNOMIALS, "COMPOSITE": algorithm != "crc64nvme"}
    if not supported.get(kind, False):
        raise S3Error("InvalidRequest", f"The {kind} checksum type cannot be used with the {algorithm} algorithm.")


def default_multipart_type(algorithm: str) -> str:
    """Return the checksum type of a multipart object for which the client chose none."""
    return "FULL_OBJECT" if algorithm == "crc64nvme" else "COMPOSITE"


def combine_part_checksums(algorithm: str, kind: str, parts: Sequence[tuple[bytes, int]]) -> str:
    """Return an object's checksum, computed from the (digest, length in bytes) of each part."""
    check_multipart_checksum_type(algorithm, kind)
    if kind == "FULL_OBJECT":
        polynomial, value = _POLYNOMIALS[algorithm], 0
        for digest, length in parts:
            value = polynomial.combine_crcs(value, int.from_bytes(digest, "big"), length)
        return encode(value.to_bytes(polynomial.bits // 8, "big"))
    hasher = new_hasher(algorithm)
    for digest, _ in parts:
        hasher.update(digest)
    return f"{encode(hasher.digest())}-{len(parts)}"
