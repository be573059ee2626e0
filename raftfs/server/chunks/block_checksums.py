"""A CRC32C for each 64 KiB block of a chunk, so that a range can be verified without reading the whole chunk.

The checksums are computed from data that has just matched the chunk's digest, and stored in an extended attribute of
the chunk's file. A match proves a block intact. Anything else proves nothing, and the caller falls back to the digest.
The attribute is therefore only a cache: it is never synced, and checksums that cannot be stored stay in memory.

BLAKE3's own hash tree would tie each block to the digest, but the Python package does not expose subtrees. Checksums
inside the file would look like corruption to older releases, and a separate file would double the number of inodes.
The attribute takes up to one 4 KiB block per chunk on ext4.
"""

import errno
import os
import struct
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import google_crc32c
from cachetools import FIFOCache

from raftfs.common.disk import portability
from raftfs.common.net.file_parts import Descriptor

BLOCK_CHECKSUMS_CACHED_CHUNKS_MAX: Final = 10_000  # chunks whose block checksums cannot be stored with their files

BLOCK_BYTES: Final = 64 * 1024
ATTRIBUTE: Final = "user.raftfs.crc32c"

_CHECKSUM: Final = struct.Struct("<I")


class ChecksumCache:
    """The checksums of the chunks most recently added. Without them, each block of a slow download would cost a read
    of its whole chunk. Thread-safe."""

    def __init__(self) -> None:
        self._checksums = FIFOCache[bytes, bytes](BLOCK_CHECKSUMS_CACHED_CHUNKS_MAX)
        self._lock = threading.Lock()

    def get(self, digest: bytes) -> bytes | None:
        with self._lock:
            return self._checksums.get(digest)

    def add(self, digest: bytes, data: bytes) -> None:
        """The caller must have verified ``data`` against ``digest``."""
        checksums = _compute_block_checksums(digest, 0, data)
        with self._lock:
            self._checksums[digest] = checksums


def read_verified_range(
    path: str, digest: bytes, start: int, stop: int, read_at: Callable[[int, int, int], bytes], cached: bytes | None
) -> bytes | None:
    """Return the non-empty range [start, stop) of a chunk's file, or None unless its blocks match their checksums:
    the ``cached`` ones, or else those of the file."""
    first, end = start // BLOCK_BYTES, -(-stop // BLOCK_BYTES)
    offset = first * BLOCK_BYTES
    try:
        file = Descriptor(os.open(path, os.O_RDONLY))
        stored = (cached or _read_checksum_xattr(file.fd))[first * _CHECKSUM.size : end * _CHECKSUM.size]
        data = read_at(file.fd, (end - first) * BLOCK_BYTES, offset)
    except OSError:
        return None
    if offset + len(data) < stop or _compute_block_checksums(digest, offset, data) != stored:
        return None
    return data[start - offset : stop - offset]


def store(file: str | int, digest: bytes, data: bytes | memoryview) -> bool:
    """Try to store the checksums of a whole chunk, and return False if that failed. The caller must have verified
    ``data`` against ``digest``."""
    if len(data) <= BLOCK_BYTES:
        return True  # the digest serves as the checksum of a single block
    if sys.platform == "linux":
        with suppress(OSError):
            os.setxattr(file, ATTRIBUTE, _compute_block_checksums(digest, 0, data))
            return True
    return False


def _compute_block_checksums(digest: bytes, offset: int, data: bytes | memoryview) -> bytes:
    """Return the checksums of the blocks in ``data``, which starts at ``offset`` in its chunk. Each one also covers the
    digest and the block's offset, so that another chunk's file does not pass with its own checksums."""
    checksums = []
    for start in range(0, len(data), BLOCK_BYTES):
        seed = google_crc32c.value(digest + (offset + start).to_bytes(4, "little"))
        checksums.append(_CHECKSUM.pack(google_crc32c.extend(seed, bytes(data[start : start + BLOCK_BYTES]))))
    return b"".join(checksums)


def _read_checksum_xattr(file: str | int) -> bytes:
    if sys.platform == "linux":
        return os.getxattr(file, ATTRIBUTE)
    raise OSError(errno.ENOTSUP, "Python supports extended attributes only on Linux")


def is_supported(path: str) -> bool:
    """Return True if the file system of ``path`` has extended attributes."""
    try:
        _read_checksum_xattr(path)
    except OSError as error:
        return error.errno not in portability.UNAVAILABLE_ERRNOS
    return True
