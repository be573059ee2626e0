"""Downloads the chunks that a backup directory or tar stream lacks, and stores the small ones in bundles."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from blake3 import blake3

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.batched_reads import split_for_urls
from raftfs.client.api.transfer import for_each
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.threads import run_in_thread
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.bundle_catalog import BundledChunkCatalog
from raftfs.copying.backup.archive.manifest import BackupChunk
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.copying.backup.archive.tar import TarWriter
from raftfs.errors import CorruptData

BACKUP_BUNDLED_BYTES_MAX: Final = 32 * 1024  # smaller chunks share an object; each larger one is an object of its own

_RANGE_BYTES: Final = 40  # of a revision, an offset and a length in a URL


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

    @property
    def stop(self) -> int:
        return self.offset + self.length


class ChunkSaver:
    def __init__(
        self, client: AsyncClient, target: BackupDirectory | TarWriter, catalog: BundledChunkCatalog, concurrency: int
    ) -> None:
        self.client = client
        self.target = target
        self.catalog = catalog
        self._concurrency = concurrency
        self.new_objects = 0
        self.new_bytes = 0

    async def save(self, files: Sequence[FileData]) -> None:
        """Store the chunks that are not backed up yet. Raises CorruptData, and the errors of reading a file."""
        large, small = await run_in_thread(self._find_missing_chunks, files)
        await for_each(_batches(large), self._save_as_objects, self._concurrency)
        for batch in _batches(small):
            await run_in_thread(self._store_bundle, batch, await self._download(batch, self._concurrency))

    def locate(self, chunks: Sequence[tuple[str, int]]) -> list[BackupChunk]:
        """Return where the backup has these chunks, which were saved before. Blocks."""
        located = []
        for digest, length in chunks:
            is_small = length <= BACKUP_BUNDLED_BYTES_MAX
            chunk = self.catalog.find(digest, length) if is_small else BackupChunk(digest, length)
            if chunk is None:
                raise RuntimeError(f"chunk {digest} is not in the backup and was not downloaded")
            located.append(chunk)
        return located

    def _find_missing_chunks(self, files: Sequence[FileData]) -> tuple[list[_MissingChunk], list[_MissingChunk]]:
        """Return the distinct chunks that are not backed up yet, as (large chunks, small chunks)."""
        large: dict[str, _MissingChunk] = {}
        small: dict[str, _MissingChunk] = {}
        for file in files:
            offset = file.offset
            for digest, length in file.chunks:
                if length > BACKUP_BUNDLED_BYTES_MAX:
                    if digest not in large and not self.target.has_object(digest, length):
                        large[digest] = _MissingChunk(digest, length, file, offset)
                elif digest not in small and self.catalog.find(digest, length) is None:
                    small[digest] = _MissingChunk(digest, length, file, offset)
                offset += length
        return list(large.values()), list(small.values())

    async def _save_as_objects(self, batch: list[_MissingChunk]) -> None:
        found = await self._download(batch, 1)
        await run_in_thread(self._store_objects, batch, found)
        self.new_objects += len(batch)
        self.new_bytes += sum(part.length for part in batch)

    def _store_objects(self, batch: list[_MissingChunk], found: dict[str, bytes]) -> None:
        _verify(batch, found)
        self.target.put_objects(found)

    def _store_bundle(self, batch: list[_MissingChunk], found: dict[str, bytes]) -> None:
        _verify(batch, found)
        data = b"".join(found[part.digest] for part in batch)
        bundle = blake3(data).hexdigest()
        self.target.put_objects({bundle: data})
        at = 0
        chunks = []
        for part in batch:
            chunks.append(BackupChunk(part.digest, part.length, bundle, at))
            at += part.length
        self.catalog.add_new_bundle(chunks)
        self.new_objects += 1
        self.new_bytes += len(data)

    async def _download(self, batch: list[_MissingChunk], concurrency: int) -> dict[str, bytes]:
        """Return the unverified data of the chunks, by digest."""
        found = {one.digest: one.file.data[one.offset : one.stop] for one in batch if one.file.data is not None}

        async def read_together(group: list[_MissingChunk]) -> None:
            if len(group) > 1:
                found.update(await self._read_ranges(group))

        async def read_alone(part: _MissingChunk) -> None:
            file = part.file
            data = await self.client.read(file.path, start=part.offset, stop=part.stop, at=file.revision)
            found[part.digest] = data

        await for_each(_split_for_urls([one for one in batch if one.digest not in found]), read_together, concurrency)
        await for_each([one for one in batch if one.digest not in found], read_alone, concurrency)
        return found

    async def _read_ranges(self, group: list[_MissingChunk]) -> dict[str, bytes]:
        """Return those of the chunks that the node can send with one response."""
        query = {
            "paths": "/".join(part.file.path for part in group),
            "ranges": ".".join(f"{part.file.revision}-{part.offset}-{part.length}" for part in group),
        }
        body = await self.client._transport.send(Request("GET", "/v1/export/ranges", query=query), read_response)
        found = {}
        at = 0
        for part in group:
            at += 1
            if body[at - 1 : at] == b"\1":
                found[part.digest] = body[at : at + part.length]
                at += part.length
        return found


def _batches(parts: list[_MissingChunk]) -> Iterator[list[_MissingChunk]]:
    """Group the chunks so that each group fits into one bundle, and into one response."""
    batch: list[_MissingChunk] = []
    size = 0
    for part in parts:
        if batch and size + part.length > limits.BACKUP_BUNDLE_BYTES:
            yield batch
            batch = []
            size = 0
        batch.append(part)
        size += part.length
    if batch:
        yield batch


def _split_for_urls(parts: list[_MissingChunk]) -> Iterator[list[_MissingChunk]]:
    start = 0
    for group in split_for_urls([part.file.path for part in parts], _RANGE_BYTES):
        yield parts[start : start + len(group)]
        start += len(group)


def _verify(batch: list[_MissingChunk], found: dict[str, bytes]) -> None:
    for part in batch:
        data = found[part.digest]
        if len(data) != part.length or blake3(data).hexdigest() != part.digest:
            raise CorruptData(
                f"checksum mismatch in bytes {part.offset} to {part.stop} of {part.file.path}: expected the digest "
                f"{part.digest}"
            )
