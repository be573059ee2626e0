"""Records the writes of a program into bytes that its upload has already sent."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from tempfile import SpooledTemporaryFile

from raftfs.common.protocol.patch_encoding import PATCH_HEADER
from raftfs.limits import BUFFERED_BODY_BYTES_MAX, CHUNK_BYTES


class PatchLog:
    """The patches stay in memory while they are small, and then move to a temporary file. Methods raise OSError."""

    def __init__(self) -> None:
        self._spool = SpooledTemporaryFile(BUFFERED_BODY_BYTES_MAX)  # noqa: SIM115 - see close
        self._spool_bytes = 0
        # chunk number → (offset in the chunk, length) → position in the spool; the newest patch is the last
        self._chunks = defaultdict[int, dict[tuple[int, int], int]](dict)

    def __bool__(self) -> bool:
        return bool(self._chunks)

    def add(self, offset: int, data: memoryview) -> None:
        while data:
            chunk, start = divmod(offset, CHUNK_BYTES)
            piece = data[: CHUNK_BYTES - start]
            # Some programs rewrite a header after each record, so the same range reuses its space.
            position = self._chunks[chunk].pop((start, len(piece)), self._spool_bytes)
            self._chunks[chunk][start, len(piece)] = position
            self._spool.seek(position)
            self._spool.write(piece)
            self._spool_bytes = max(self._spool_bytes, position + len(piece))
            offset += len(piece)
            data = data[len(piece) :]

    def encode_batches(self, size: int) -> Iterator[tuple[int, bytes]]:
        """Divide a file of ``size`` bytes into consecutive ranges, and yield the end and the patches of each. The
        patches of a range lie in its last chunk, and fit into a request."""
        stop = 0
        for chunk in sorted(self._chunks):
            batch = bytearray()
            for offset, data in self._iter_disjoint_patches(chunk, size):
                if len(batch) + PATCH_HEADER.size + len(data) > BUFFERED_BODY_BYTES_MAX:
                    yield offset, bytes(batch)
                    batch.clear()
                batch += PATCH_HEADER.pack(offset, len(data)) + data
            if batch:
                stop = min(size, (chunk + 1) * CHUNK_BYTES)
                yield stop, bytes(batch)
        if stop < size:
            yield size, b""

    def _iter_disjoint_patches(self, chunk: int, size: int) -> Iterator[tuple[int, bytearray]]:
        data = bytearray(CHUNK_BYTES)
        is_patched = bytearray(CHUNK_BYTES + 1)
        for (start, length), position in self._chunks[chunk].items():
            self._spool.seek(position)
            data[start : start + length] = self._spool.read(length)
            is_patched[start : start + length] = b"\1" * length
        base = chunk * CHUNK_BYTES
        stop = 0
        while 0 <= (start := is_patched.find(1, stop)) < size - base:
            stop = min(is_patched.find(0, start), size - base, start + BUFFERED_BODY_BYTES_MAX - PATCH_HEADER.size)
            yield base + start, data[start:stop]

    def close(self) -> None:
        with suppress(OSError):  # on a full disk, it tries again to flush data that nobody needs
            self._spool.close()
