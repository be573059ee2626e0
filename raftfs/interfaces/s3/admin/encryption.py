"""The encryption of the admin API's bodies, under a key that is derived from the caller's secret.

A body is a salt, one byte that names the cipher, a nonce, and sealed fragments. Each fragment is bound to its position,
and the last one is marked, so that none can be reordered or dropped.
"""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from raftfs.common.workers import per_worker
from raftfs.interfaces.s3.protocol.errors import S3Error

S3_ADMIN_DERIVATIONS_MAX: Final = 32  # pending key derivations of the admin API, in one gateway

SALT_BYTES: Final = 32
_NONCE_BYTES: Final = 8
_HEADER_BYTES: Final = SALT_BYTES + 1 + _NONCE_BYTES
_FRAGMENT_BYTES: Final = 16 * 1024
_TAG_BYTES: Final = 16
_AES_GCM: Final = 0
_CHACHA20: Final = 1


class BodyKey(NamedTuple):
    salt: bytes
    key: bytes


class KeyDeriver:
    """Derives one key at a time in a thread, because a derivation takes 64 MiB and over 100 ms of CPU time."""

    def __init__(self, pending_max: int = S3_ADMIN_DERIVATIONS_MAX) -> None:
        self._pending_max = per_worker(pending_max)
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="raftfs-admin-keys")
        self._pending = 0

    async def derive(self, secret: str, salt: bytes) -> BodyKey:
        """Raises S3Error if too many derivations are pending."""
        if self._pending >= self._pending_max:
            raise S3Error("SlowDown")
        self._pending += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._pool, derive_key, secret, salt)
        finally:
            self._pending -= 1

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)


def derive_key(secret: str, salt: bytes) -> BodyKey:
    try:
        function = Argon2id(salt=salt, length=32, iterations=1, lanes=4, memory_cost=64 * 1024)
    except UnsupportedAlgorithm:
        raise S3Error("NotImplemented", "This request needs Argon2id, which the gateway's OpenSSL lacks") from None
    return BodyKey(salt, function.derive(secret.encode()))


def salt_of(body: bytes) -> bytes:
    """Return the salt of an encrypted body. Raises S3Error if ``decrypt`` could not succeed with any key."""
    if len(body) < _HEADER_BYTES + _TAG_BYTES or body[SALT_BYTES] not in (_AES_GCM, _CHACHA20):
        raise S3Error("InvalidRequest", "The body must be encrypted with Argon2id, and AES-GCM or ChaCha20-Poly1305")
    return body[:SALT_BYTES]


def encrypt(key: BodyKey, data: bytes) -> bytes:
    nonce = os.urandom(_NONCE_BYTES)
    cipher = AESGCM(key.key)
    fragments = [cipher.encrypt(*each) for each in _split(cipher, nonce, data, _FRAGMENT_BYTES)]
    return b"".join([key.salt, bytes([_AES_GCM]), nonce, *fragments])


def decrypt(key: BodyKey, body: bytes) -> bytes:
    """Decrypt a body that ``salt_of`` has accepted. Raises S3Error."""
    cipher = AESGCM(key.key) if body[SALT_BYTES] == _AES_GCM else ChaCha20Poly1305(key.key)
    nonce = body[SALT_BYTES + 1 : _HEADER_BYTES]
    fragments = _split(cipher, nonce, body[_HEADER_BYTES:], _FRAGMENT_BYTES + _TAG_BYTES)
    try:
        return b"".join(cipher.decrypt(*each) for each in fragments)
    except InvalidTag:
        raise S3Error("InvalidRequest", "The body cannot be decrypted with the secret of the access key") from None


def _split(cipher: AESGCM | ChaCha20Poly1305, nonce: bytes, data: bytes, size: int) -> list[tuple[bytes, bytes, bytes]]:
    """Return the nonce, the contents and the associated data of each fragment. There is at least one."""
    stream_tag = cipher.encrypt(nonce + bytes(4), b"", None)
    fragments = []
    for number, start in enumerate(range(0, max(len(data), 1), size), 1):
        flag = b"\x80" if start + size >= len(data) else b"\x00"
        fragments.append((nonce + number.to_bytes(4, "little"), data[start : start + size], flag + stream_tag))
    return fragments
