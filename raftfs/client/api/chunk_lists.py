"""Helpers for a file's chunk list, which the store reports as pairs of digest and length."""

from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from blake3 import blake3

lazy from raftfs.client.http.body import SeekableBody


class ChunkWithOffset(NamedTuple):
    start: int
    digest: str
    length: int


def chunks_with_offsets(chunks: Iterable[tuple[str, int]]) -> list[ChunkWithOffset]:
    chunks = list(chunks)
    ends = accumulate(length for _, length in chunks)
    return [ChunkWithOffset(end - length, digest, length) for end, (digest, length) in zip(ends, chunks, strict=True)]


async def hash_body(body: SeekableBody) -> str:
    """Return the digest of a body in the store's format: hexadecimal BLAKE3."""
    hashed = blake3()
    async for block in body.chunks():
        hashed.update(block)
    return hashed.hexdigest()
