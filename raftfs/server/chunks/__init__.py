"""The chunk store: immutable pieces of file data, up to 4 MiB each, named by their BLAKE3 digest.

A corrupt chunk is quarantined and counts as missing, so that a peer's replica replaces it. Unreferenced chunks are
deleted after a grace period. The store must never return bytes that do not match their digest, delete a chunk in use,
or derive a file name from anything but a digest. Start reading at ``store``.
"""

from raftfs.server.chunks.reader import FOLDERS, ChunkReader, hash_chunk
from raftfs.server.chunks.store import (
    DIGEST_BYTES,
    ChunkCorrupt,
    ChunkMissing,
    ChunkStore,
    ChunkUnreadable,
    GarbageCollectionReport,
    is_whole,
)

__all__ = [
    "DIGEST_BYTES",
    "FOLDERS",
    "ChunkCorrupt",
    "ChunkMissing",
    "ChunkReader",
    "ChunkStore",
    "ChunkUnreadable",
    "GarbageCollectionReport",
    "hash_chunk",
    "is_whole",
]
