"""Digests that are computed partly on the event loop and partly in threads."""

import hashlib
import random

from raftfs.interfaces.s3.hashing import ParallelHasher


async def test_pieces_of_all_sizes_are_hashed_in_order() -> None:
    rng = random.Random(0)
    pieces = [rng.randbytes(rng.choice([1, 1500, 300_000, 1_100_000])) for _ in range(40)]
    md5, sha256 = hashlib.md5(), hashlib.sha256()
    hashers = ParallelHasher([md5, None, sha256])
    for piece in pieces:
        await hashers.update(piece)
    await hashers.finish()
    assert md5.digest() == hashlib.md5(b"".join(pieces)).digest()
    assert sha256.digest() == hashlib.sha256(b"".join(pieces)).digest()


async def test_pieces_of_a_slow_upload_are_not_retained() -> None:
    md5 = hashlib.md5()
    hashers = ParallelHasher([md5])
    for _ in range(100):
        await hashers.update(b"x" * 1500)
    assert md5.digest() == hashlib.md5(b"x" * 150_000).digest()
