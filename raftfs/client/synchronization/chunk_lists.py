"""The chunks of a file, of which the store tells digest and length."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple

from blake3 import blake3

if TYPE_CHECKING:
    from raftfs.client.http.body import SeekableBody


class Chunk(NamedTuple):
    """A chunk and its place in the file: ``start`` is the offset of its first byte."""

    start: int
    digest: str
    length: int


def locate_chunks(chunks: Iterable[tuple[str, int]]) -> list[Chunk]:
    """Return the chunks, each with the offset at which it begins."""
    chunks = list(chunks)
    ends = accumulate(length for _, length in chunks)
    return [Chunk(end - length, digest, length) for end, (digest, length) in zip(ends, chunks, strict=True)]


async def digest_of(body: SeekableBody) -> str:
    """Return the digest of a body as the store writes it: BLAKE3, hexadecimal."""
    hashed = blake3()
    async for block in body.chunks():
        hashed.update(block)
    return hashed.hexdigest()
