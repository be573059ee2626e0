"""Hashing and checking of share link passwords. Only hashes are stored."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import math
import secrets
import unicodedata
from dataclasses import dataclass, field
from typing import Final

from raftfs import limits
from raftfs.errors import TooManyRequests

_COST: Final = {"n": 2**14, "r": 8, "p": 5}  # 16 MiB and 0.2 s; stored hashes depend on these values


def hash_password(password: str, digest: bytes) -> bytes:
    """Return the 32-byte hash of a share link's password. The salt is the digest of the link's secret, so it is unique
    to the link and a retried request yields the same hash. This is slow: call it in a thread."""
    return hashlib.scrypt(_encode(password), salt=digest, dklen=32, **_COST)


def cookie_value(password_hash: bytes, digest: bytes) -> str:
    """Return the cookie value that proves that a visitor entered the password. Every node can compute it."""
    return hmac.digest(password_hash, b"raftfs share\0" + digest, "sha256").hex()


@dataclass
class _Attempts:
    """The password attempts for one share link on this node. ``penalty_until_s``: when its failed attempts stop
    counting. ``correct_mac``: an HMAC of the password, once a visitor has entered it correctly."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    free_s: float = -math.inf
    right: bytes | None = None


class PasswordChecker:
    """Checks passwords, and limits failures per link on this node to SHARE_TRIES_MAX, then one every SHARE_TRY_S.

    The attempts for a link are serialized, so concurrent requests with the correct password never count as guesses, and
    concurrent guesses cannot exceed the limit.
    """

    def __init__(self) -> None:
        self._links: dict[bytes, _Attempts] = {}  # by password hash, least recently used first
        self._key = secrets.token_bytes(32)
        self._hashing = asyncio.Semaphore()  # one hash at a time: other requests need threads and memory too

    async def is_right(self, password: str, password_hash: bytes, digest: bytes) -> bool:
        """Return True if the password is correct. After too many failures, raise TooManyRequests even for the correct
        password, or the response would reveal a correct guess."""
        link = self._links.pop(password_hash, None) or _Attempts()
        self._links[password_hash] = link
        if len(self._links) > limits.SHARES_MAX:
            del self._links[next(iter(self._links))]
        async with link.turn:
            now_s = asyncio.get_running_loop().time()
            free_s = max(link.free_s, now_s) + limits.SHARE_TRY_S
            wait_s = max(link.free_s - now_s, 0) - (limits.SHARE_TRIES_MAX - 1) * limits.SHARE_TRY_S
            if wait_s > 0:
                raise TooManyRequests(
                    "too many incorrect passwords were entered for this link; try again later", retry_after_s=wait_s
                )
            before_s, link.free_s = link.free_s, free_s  # counts even if the visitor does not wait for the result
            given = hmac.digest(self._key, _encode(password), "sha256")
            if link.right is None:
                async with self._hashing:
                    found = await asyncio.to_thread(hash_password, password, digest)
                if hmac.compare_digest(found, password_hash):
                    link.right = given
            if link.right is None or not hmac.compare_digest(given, link.right):
                return False
            link.free_s = before_s
            return True


def _encode(password: str) -> bytes:
    return unicodedata.normalize("NFC", password).encode("utf-8", "surrogatepass")
