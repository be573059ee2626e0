"""The format of a cached chunk: blocks of 32 KiB, each followed by its checksum.

A checksum also covers the chunk's digest and the block's number. Any block can therefore be verified by itself, and
data that is torn, truncated, misplaced or from another chunk never passes. This is why the files need no fsync.
"""

from typing import Final, NamedTuple

from blake3 import blake3

from raftfs.client.api.chunk_lists import ChunkWithOffset

_BLOCK_BYTES: Final = 32 * 1024
_CHECKSUM_BYTES: Final = 16
_RECORD_BYTES: Final = _BLOCK_BYTES + _CHECKSUM_BYTES


class ChunkRange(NamedTuple):
    """The bytes from ``start`` to ``stop`` of a chunk. Offsets count from the chunk's first byte."""

    chunk: ChunkWithOffset
    start: int
    stop: int

    def file_range(self) -> tuple[int, int]:
        """Return the size and the offset of the part of the chunk's file that ``decode`` needs."""
        first_block = self.start // _BLOCK_BYTES
        block_count = (self.stop - 1) // _BLOCK_BYTES - first_block + 1
        return block_count * _RECORD_BYTES, first_block * _RECORD_BYTES

    def decode(self, stored: bytes) -> list[memoryview] | None:
        """Return the range in pieces, or None if ``stored`` is incomplete or corrupt."""
        pieces = []
        rest = memoryview(stored)
        for block_start in range(self.start - self.start % _BLOCK_BYTES, self.stop, _BLOCK_BYTES):
            length = min(_BLOCK_BYTES, self.chunk.length - block_start)
            block = rest[:length]
            if rest[length : length + _CHECKSUM_BYTES] != _checksum(self.chunk.digest, block_start, block):
                return None
            pieces.append(block[max(self.start - block_start, 0) : self.stop - block_start])
            rest = rest[_RECORD_BYTES:]
        return pieces


def encode(digest: str, data: bytes | memoryview) -> bytes | None:
    """Return the contents of a chunk's file, or None if the data does not have this digest."""
    if blake3(data).hexdigest() != digest:
        return None
    parts: list[bytes | memoryview] = []
    for block_start in range(0, len(data), _BLOCK_BYTES):
        block = memoryview(data)[block_start : block_start + _BLOCK_BYTES]
        parts += [block, _checksum(digest, block_start, block)]
    return b"".join(parts)


def _checksum(digest: str, block_start: int, block: memoryview) -> bytes:
    # Hashing the block from its first byte lets BLAKE3 use SIMD, which a prefix would prevent.
    key = blake3(f"{digest} {block_start}".encode()).digest()
    return blake3(block, key=key).digest(_CHECKSUM_BYTES)
