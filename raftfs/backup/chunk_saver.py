"""Downloads the chunks that a backup directory or tar stream lacks, and stores the small ones in bundles."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from blake3 import blake3

from raftfs import limits
from raftfs.backup.bundle_catalog import BundledChunkCatalog
from raftfs.backup.manifest import BackupChunk
from raftfs.backup.store import BackupDirectory
from raftfs.backup.tar import TarWriter
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.errors import CorruptData
from raftfs.revisions import StoreRevision


class FileData(NamedTuple):
    """Consecutive ``chunks`` (digest and length) of the file that ``path`` has at ``revision``."""

    path: str
    revision: StoreRevision
    chunks: Sequence[tuple[str, int]]
    data: bytes | None = None
    """The whole file, if the export included it."""
    offset: int = 0
    """The position of the first chunk in the file."""


class _MissingChunk(NamedTuple):
    digest: str
    length: int
    file: FileData  # a file that contains the chunk
    offset: int  # within that file


class ChunkSaver:
    def __init__(
        self, client: AsyncClient, target: BackupDirectory | TarWriter, catalog: BundledChunkCatalog, concurrency: int
    ) -> None:
        self._client = client
        self._target = target
        self._catalog = catalog
        self._concurrency = concurrency
        self.new_objects = 0
        self.new_bytes = 0

    async def save(self, files: Sequence[FileData]) -> None:
        """Store the chunks that are not backed up yet. Raises CorruptData, and the errors of reading a file."""
        large, small = await asyncio.to_thread(self._find_missing_chunks, files)
        await for_each(large, self._download_and_store_chunk, self._concurrency)
        while small:
            await self._download_next_bundle(small)

    def locate(self, chunks: Sequence[tuple[str, int]]) -> list[BackupChunk]:
        """Return where the backup has these chunks, which were saved before. Blocks."""
        located = []
        for digest, length in chunks:
            is_small = length <= limits.BACKUP_BUNDLED_BYTES_MAX
            chunk = self._catalog.find(digest, length) if is_small else BackupChunk(digest, length)
            if chunk is None:
                raise RuntimeError(f"chunk {digest} is not in the backup and was not downloaded")
            located.append(chunk)
        return located

    def has(self, chunk: BackupChunk) -> bool:
        """Return True if the object of a chunk in an earlier backup still exists. Blocks."""
        return self._target.has_object(chunk.object_digest, None if chunk.bundle else chunk.length)

    def _find_missing_chunks(self, files: Sequence[FileData]) -> tuple[list[_MissingChunk], list[_MissingChunk]]:
        """Return the distinct chunks that are not backed up yet, as (large chunks, small chunks in reverse order)."""
        large: dict[str, _MissingChunk] = {}
        small: dict[str, _MissingChunk] = {}
        for file in files:
            offset = file.offset
            for digest, length in file.chunks:
                if length > limits.BACKUP_BUNDLED_BYTES_MAX:
                    if digest not in large and not self._target.has_object(digest, length):
                        large[digest] = _MissingChunk(digest, length, file, offset)
                elif digest not in small and self._catalog.find(digest, length) is None:
                    small[digest] = _MissingChunk(digest, length, file, offset)
                offset += length
        return list(large.values()), list(reversed(small.values()))

    async def _download_and_store_chunk(self, part: _MissingChunk) -> None:
        data = await self._fetch_chunk(part)
        await asyncio.to_thread(self._store_object, part.digest, data)

    async def _download_next_bundle(self, small: list[_MissingChunk]) -> None:
        taken: list[_MissingChunk] = []
        size = 0
        while small and size < limits.BACKUP_BUNDLE_BYTES:
            taken.append(small.pop())
            size += taken[-1].length
        found: dict[str, bytes] = {}

        async def fetch(part: _MissingChunk) -> None:
            found[part.digest] = await self._fetch_chunk(part)

        await for_each(taken, fetch, self._concurrency)
        await asyncio.to_thread(self._store_bundle, [(part.digest, found[part.digest]) for part in taken])

    def _store_bundle(self, contents: list[tuple[str, bytes]]) -> None:
        data = b"".join(content for _, content in contents)
        bundle = blake3(data).hexdigest()
        self._store_object(bundle, data)
        at = 0
        chunks = []
        for digest, content in contents:
            chunks.append(BackupChunk(digest, len(content), bundle, at))
            at += len(content)
        self._catalog.index.add(chunks)

    def _store_object(self, digest: str, data: bytes) -> None:
        self._target.put_object(digest, data)
        self.new_objects += 1
        self.new_bytes += len(data)

    async def _fetch_chunk(self, part: _MissingChunk) -> bytes:
        """Return the data of a chunk. Raises CorruptData if the data does not match its digest."""
        file = part.file
        stop = part.offset + part.length
        if file.data is not None:
            data = file.data[part.offset : stop]
            hashed = blake3(data)
        else:
            data = await self._client.read(file.path, start=part.offset, stop=stop, revision=file.revision)
            hashed = await asyncio.to_thread(blake3, data)
        if hashed.hexdigest() != part.digest:
            raise CorruptData(
                f"checksum mismatch in bytes {part.offset} to {stop} of {file.path}: expected the digest {part.digest}"
            )
        return data
