"""Verifies the body digests in a PUT's headers. Unknown algorithms are rejected, as the client relies on the check."""

import base64
import binascii
import hashlib
import re
import zlib
from collections.abc import Callable, Mapping
from typing import Final, Protocol

from raftfs.interfaces.webdav.errors import DavError


class _Hasher(Protocol):
    def update(self, data: bytes, /) -> None: ...
    def digest(self) -> bytes: ...


class _Adler32:
    def __init__(self) -> None:
        self._value = 1

    def update(self, data: bytes, /) -> None:
        self._value = zlib.adler32(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(4, "big")


_ALGORITHMS: Final[dict[str, Callable[[], _Hasher]]] = {
    "md5": lambda: hashlib.md5(usedforsecurity=False),
    "sha": lambda: hashlib.sha1(usedforsecurity=False),
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha-1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha256": hashlib.sha256,
    "sha-256": hashlib.sha256,
    "sha3-256": hashlib.sha3_256,
    "sha512": hashlib.sha512,
    "sha-512": hashlib.sha512,
    "adler32": _Adler32,
}
_DIGEST_FIELD: Final = re.compile(r"\s*([\w-]+)\s*=\s*:?([A-Za-z0-9+/]+=*):?\s*")


class DigestVerifier:
    """Checks a body against the digests in its request's headers: RFC 9530, older HTTP headers, and ownCloud's."""

    def __init__(self, headers: Mapping[str, str]) -> None:
        """Raises DavError if a digest cannot be verified."""
        self._expected: list[tuple[str, _Hasher, bytes]] = []
        if "Content-MD5" in headers:
            self._add_expected_digest("Content-MD5", "md5", headers["Content-MD5"], base64.b64decode)
        for name in ("Repr-Digest", "Content-Digest", "Digest"):
            for item in filter(str.strip, headers.get(name, "").split(",")):
                match = _DIGEST_FIELD.fullmatch(item)
                if match is None:
                    raise DavError(400, f"{name}: {item.strip()!r} does not have the form sha-256=:BASE64:")
                self._add_expected_digest(name, match[1], match[2], base64.b64decode)
        if "OC-Checksum" in headers:
            algorithm, _, text = headers["OC-Checksum"].partition(":")
            self._add_expected_digest("OC-Checksum", algorithm, text, bytes.fromhex)

    def _add_expected_digest(self, name: str, algorithm: str, text: str, decode: Callable[[str], bytes]) -> None:
        new_hasher = _ALGORITHMS.get(algorithm.strip().lower())
        if new_hasher is None:
            raise DavError(400, f"{name}: the algorithm {algorithm!r} is not supported")
        try:
            self._expected.append((name, new_hasher(), decode(text.strip())))
        except binascii.Error, ValueError:
            raise DavError(400, f"{name}: {text!r} is not a valid digest") from None

    def update(self, data: bytes) -> bytes:
        """Hash a piece of the body, and return the piece."""
        for _, found, _ in self._expected:
            found.update(data)
        return data

    def verify(self) -> None:
        for name, found, expected in self._expected:
            if found.digest() != expected:
                raise DavError(400, f"the request body does not match the digest in {name}; nothing was stored")
