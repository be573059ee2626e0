"""Reads the data of files from a backup, verified against its digests."""

import threading
from collections.abc import AsyncIterator, Sequence
from functools import lru_cache
from typing import Final

from blake3 import blake3

from raftfs.client.http.body import BytesBody, SeekableBody
from raftfs.client.threads import run_in_thread
from raftfs.copying.backup.archive.manifest import BackupChunk
from raftfs.copying.backup.archive.store import Source
from raftfs.errors import CorruptData, NotFound, RaftfsError

BACKUP_BUNDLES_HELD_MAX: Final = 8  # objects with small files that a restore caches in memory


class BackupChunkReader:
    """Reads chunks from a backup and caches the most recently used bundles. Thread-safe."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._read_bundle = lru_cache(BACKUP_BUNDLES_HELD_MAX)(source.read_object)
        self._lock = threading.Lock()  # threads that need the same bundle read it only once
        self._last_bundle = ("", b"")  # its digest and data, which can be used without waiting for the lock

    def read(self, chunk: BackupChunk) -> bytes:
        """Return the data of a chunk, verified against its digest. Raises NotFound, CorruptData, OSError."""
        if not chunk.bundle:
            data = self._source.read_object(chunk.digest)
        else:
            data = self._bundle_data(chunk.bundle)[chunk.offset : chunk.offset + chunk.length]
        if len(data) != chunk.length or blake3(data).hexdigest() != chunk.digest:
            raise CorruptData(
                f"object {chunk.object_digest} of the backup is corrupt: run `raftfs backup verify` to see what is "
                "affected"
            )
        return data

    def _bundle_data(self, bundle: str) -> bytes:
        digest, data = self._last_bundle
        if digest != bundle:
            with self._lock:
                data = self._read_bundle(bundle)
                self._last_bundle = (bundle, data)
        return data

    def has_in_memory(self, chunks: Sequence[BackupChunk]) -> bool:
        """Return True if reading these chunks now is unlikely to wait for the disk."""
        digest, _ = self._last_bundle
        return all(chunk.bundle and chunk.bundle == digest for chunk in chunks)

    def read_all(self, chunks: Sequence[BackupChunk]) -> bytes:
        return b"".join(map(self.read, chunks))

    def find_fault(self, chunks: Sequence[BackupChunk]) -> RaftfsError | None:
        """Return the error of the first chunk that is corrupt or missing, if there is one."""
        try:
            for chunk in chunks:
                self.read(chunk)
        except (CorruptData, NotFound) as fault:
            return fault
        return None


class BackupFileBody(SeekableBody):
    """An upload body that streams a file from the backup, and can be restarted any number of times."""

    def __init__(self, reader: BackupChunkReader, chunks: Sequence[BackupChunk]) -> None:
        self._reader = reader
        self._chunks = chunks
        self.size = sum(chunk.length for chunk in chunks)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for chunk in self._chunks:
            if start < chunk.length:
                data = BytesBody(await run_in_thread(self._reader.read, chunk))
                async for piece in data.iter_data_from_offset(start):
                    yield piece
            start = max(0, start - chunk.length)
