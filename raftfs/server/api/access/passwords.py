"""Hashing and checking of share link passwords. Only hashes are stored."""

import asyncio
import hashlib
import hmac
import math
import secrets
import unicodedata
from dataclasses import dataclass, field
from typing import Final

from cachetools import LRUCache

from raftfs import limits
from raftfs.common.redaction import redact
from raftfs.common.thread_pool import to_thread
from raftfs.errors import TooManyRequests

SHARE_TRIES_MAX: Final = 10  # wrong passwords per link and node; then one per SHARE_TRY_S
SHARE_TRY_S: Final = 6.0

_SCRYPT_COST: Final = {"n": 2**14, "r": 8, "p": 5}  # 16 MiB and 0.2 s; stored hashes depend on these values


def hash_password(password: str, digest: bytes) -> bytes:
    """Return the 32-byte hash of a share link's password. The salt is the digest of the link's secret, so it is unique
    to the link and a retried request yields the same hash. This is slow: call it in a thread."""
    password = redact(password)
    return hashlib.scrypt(_encode_password(password), salt=digest, dklen=32, **_SCRYPT_COST)


def password_cookie_value(password_hash: bytes, digest: bytes) -> str:
    """Return the cookie value that proves that a visitor entered the password. Every node can compute it."""
    return hmac.digest(password_hash, b"raftfs share\0" + digest, "sha256").hex()


@dataclass
class _PasswordAttempts:
    """The password attempts for one share link on this node. Failed attempts count against the limit until
    ``penalty_until_s``. ``correct_mac`` is an HMAC of the password, set once a visitor has entered it correctly."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    penalty_until_s: float = -math.inf
    correct_mac: bytes | None = None


class PasswordChecker:
    """Checks passwords, and limits failures per link on this node to SHARE_TRIES_MAX, then one every SHARE_TRY_S.

    The attempts for a link are serialized, so concurrent requests with the correct password never count as guesses, and
    concurrent guesses cannot exceed the limit.
    """

    def __init__(self) -> None:
        self._attempts = LRUCache[bytes, _PasswordAttempts](limits.SHARES_MAX)  # by password hash
        self._mac_key = secrets.token_bytes(32)
        self._hash_permit = asyncio.Semaphore()  # one hash at a time: other requests need threads and memory too

    async def is_correct(self, password: str, password_hash: bytes, digest: bytes) -> bool:
        """Return True if the password is correct. After too many failures, raise TooManyRequests even for the correct
        password, or the response would reveal a correct guess."""
        link = self._attempts.setdefault(password_hash, _PasswordAttempts())
        async with link.lock:
            now_s = asyncio.get_running_loop().time()
            until_s = max(link.penalty_until_s, now_s) + SHARE_TRY_S
            wait_s = max(link.penalty_until_s - now_s, 0) - (SHARE_TRIES_MAX - 1) * SHARE_TRY_S
            if wait_s > 0:
                raise TooManyRequests(
                    "too many incorrect passwords were entered for this link; try again later", retry_after_s=wait_s
                )
            before_s = link.penalty_until_s
            link.penalty_until_s = until_s  # counts even if the visitor does not wait for the result
            mac = hmac.digest(self._mac_key, _encode_password(password), "sha256")
            if link.correct_mac is None:
                async with self._hash_permit:
                    computed = await to_thread(hash_password, password, digest)
                if hmac.compare_digest(computed, password_hash):
                    link.correct_mac = mac
            if link.correct_mac is None or not hmac.compare_digest(mac, link.correct_mac):
                return False
            link.penalty_until_s = before_s
            return True


def _encode_password(password: str) -> bytes:
    return unicodedata.normalize("NFC", password).encode("utf-8", "surrogatepass")
