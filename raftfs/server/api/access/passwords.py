"""Passwords of shared links. Only a hash of each is stored."""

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

_COST: Final = {"n": 2**14, "r": 8, "p": 5}  # 16 MiB and a fifth of a second; stored hashes depend on these numbers


def hash_password(password: str, digest: bytes) -> bytes:
    """Return the hash (32 bytes) of a password for the link whose secret has this digest. The digest is the salt: no
    two links have the same, and a repeated request gives the same hash. Takes a while: call it in a thread."""
    return hashlib.scrypt(_encode(password), salt=digest, dklen=32, **_COST)


def cookie_value(password_hash: bytes, digest: bytes) -> str:
    """Return the value of the cookie that proves that a visitor knew the password. Every node can compute it."""
    return hmac.digest(password_hash, b"raftfs share\0" + digest, "sha256").hex()


@dataclass
class _Attempts:
    """What a node remembers of one link. ``free_s``: the time at which its wrong passwords are forgotten. ``right``: a
    keyed digest of the password, once a visitor has entered it."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    free_s: float = -math.inf
    right: bytes | None = None


class PasswordChecker:
    """Checks passwords, and limits the wrong ones for each link at this node: SHARE_TRIES_MAX, and then one every
    SHARE_TRY_S.

    The attempts for one link take turns, so each is judged with the outcome of all earlier ones: parallel requests with
    the right password never count as guesses, and parallel guesses cannot get ahead of the limit."""

    def __init__(self) -> None:
        self._links: dict[bytes, _Attempts] = {}  # by password hash, the least recently used first
        self._key = secrets.token_bytes(32)
        self._hashing = asyncio.Semaphore()  # one at a time, as other requests need the threads and the memory, too

    async def is_right(self, password: str, password_hash: bytes, digest: bytes) -> bool:
        """Return True if this is the password of the link with this digest. Raises TooManyRequests after too many wrong
        ones, also for the right one: otherwise the responses would still tell a guesser which is which."""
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
