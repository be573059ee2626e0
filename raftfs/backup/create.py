"""Creates online backups: reads the tree at one revision, page by page, and downloads only the missing data.

The previous backup's revision only tells the node which small files are new, so that it sends their data with the
pages. Chunk digests alone decide what is downloaded.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import aclosing, closing
from dataclasses import dataclass
from pathlib import Path
from typing import IO, BinaryIO

from blake3 import blake3

import raftfs
from raftfs import limits
from raftfs.backup import manifest
from raftfs.backup.bundle_catalog import BundledChunkCatalog
from raftfs.backup.configuration import ConfigurationRecorder
from raftfs.backup.exclusive_file import create_file_exclusively
from raftfs.backup.lineage import find_base_backup, newest_header_per_history
from raftfs.backup.manifest import BackupChunk, DirectoryLine, FileLine, HeaderLine, Info, ManifestWriter
from raftfs.backup.pin import pinned_revision
from raftfs.backup.report import report_backup
from raftfs.backup.store import BackupDirectory, translate_disk_full_error
from raftfs.backup.tar import TarWriter
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import TreeEntry, TreePage
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.disk.file_attributes import MTIME, time_text
from raftfs.disk.private_files import open_private
from raftfs.errors import BadAnswer, CorruptData, Diverged, InvalidRequest, NotFound, Pruned
from raftfs.models import Bookmark
from raftfs.revisions import StoreRevision


@dataclass(frozen=True, slots=True)
class Created:
    """The result of ``create``."""

    backup: Info
    """The new backup."""
    new_objects: int
    """The number of objects (data files) added to the directory."""
    new_bytes: int
    """The size of the added objects in bytes."""
    diverged: bool = False
    """True if the store was rolled back or replaced since the earlier backups."""
    notes: tuple[str, ...] = ()
    """Sentences that tell the user which protected data the backup does not include."""


async def create(
    client: AsyncClient,
    directory: Path,
    *,
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Add a point-in-time backup of the whole file tree to a backup directory, which is created if necessary.

    Backups are incremental and deduplicated: data stored by an earlier or interrupted backup is not downloaded again.
    After a failure, call it again to resume. A backup is listed only once it is complete. All files are flushed with
    fsync; if an fsync fails, the process exits, as everywhere in raftfs.

    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of chunks downloaded in parallel.

    Raises Conflict if the directory is in use or holds backups of another cluster, InvalidRequest if it contains
    unrelated files, StorageFull, CorruptData if downloaded data does not match its digest, Diverged if the store is
    rolled back or replaced during the backup, OSError, and any error from reading the cluster.
    """
    started_s, cluster_id = time.monotonic(), (await client.cluster_status()).cluster_id
    target = await asyncio.to_thread(BackupDirectory.open_or_create, directory, cluster_id)
    with closing(target), closing(await asyncio.to_thread(BundledChunkCatalog, target)) as catalog:
        earlier = await asyncio.to_thread(newest_header_per_history, target)
        await asyncio.to_thread(target.delete_temporary_files)
        # ``translate_disk_full_error`` also covers the manifest, because closing the file flushes its buffer.
        with translate_disk_full_error(directory), open_private(target.unfinished_manifest, "w+b") as file:
            done = await _BackupRun(client, target, catalog, report, concurrency).run(cluster_id, file, earlier)
            await asyncio.to_thread(target.finish, file, done.backup.name)
    await report_backup(client, done.backup, directory, started_s)
    return done


async def create_tar(
    client: AsyncClient,
    stream: IO[bytes],
    *,
    where: str = "the stream",
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Write a full point-in-time backup of the whole file tree to a binary stream, in tar format.

    ``where`` is the name of the stream in error messages. An interrupted tar stream has no manifest and cannot be
    restored. The other arguments and errors are the same as for ``create``.
    """
    started_s = time.monotonic()
    done = await _write_tar(client, stream, where, report, concurrency)
    await report_backup(client, done.backup, "a tar stream", started_s)
    return done


async def _write_tar(
    client: AsyncClient, stream: IO[bytes], where: str, report: ProgressCallback | None, concurrency: int
) -> Created:
    cluster_id = (await client.cluster_status()).cluster_id
    target = await asyncio.to_thread(TarWriter, stream, cluster_id, Path(where))
    with closing(target), closing(BundledChunkCatalog()) as catalog:
        done = await _BackupRun(client, target, catalog, report, concurrency).run(cluster_id, target.manifest, [])
        await asyncio.to_thread(target.finish, done.backup.name)
        return done


async def create_tar_file(
    client: AsyncClient,
    path: Path,
    *,
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Like ``create_tar``, but write to a file that only its owner can read. The file appears at ``path`` only when it
    is complete and durable. Also raises AlreadyExists if ``path`` exists, and Conflict if another backup is being
    written to it."""
    started_s = time.monotonic()
    with translate_disk_full_error(path), create_file_exclusively(path) as stream:
        done = await _write_tar(client, stream, str(path), report, concurrency)
    await report_backup(client, done.backup, path, started_s)
    return done


@dataclass(frozen=True, slots=True)
class _MissingChunk:
    digest: str
    length: int
    path: str  # a file that contains the chunk
    offset: int  # within that file
    data: bytes | None  # the data, if the export page included it


def _directory_metadata(entry: TreeEntry) -> dict[str, str]:
    """Bring an outdated mtime up to date. None is added, because S3 lists a directory with metadata as an object."""
    if entry.names_changed_ms and MTIME in entry.metadata:
        return entry.metadata | {MTIME: time_text(entry.names_changed_ms * 10**6)}
    return entry.metadata


class _BackupRun:
    def __init__(
        self,
        client: AsyncClient,
        target: BackupDirectory | TarWriter,
        catalog: BundledChunkCatalog,
        report: ProgressCallback | None,
        concurrency: int,
    ) -> None:
        self._client, self._target, self._catalog = client, target, catalog
        self._tally, self._concurrency = Tally(report, None, 0), concurrency
        self._revision = StoreRevision(0)
        self._new_objects = self._new_bytes = 0

    async def run(self, cluster_id: str, file: BinaryIO, earlier: list[HeaderLine]) -> Created:
        """Write the file data to the backup directory or tar stream, and the manifest to ``file``. ``earlier`` holds
        the headers of the previous backups on which this one may be based, newest first."""
        async with pinned_revision(self._client) as self._revision:
            mark = await self._client.bookmark()
            base = await find_base_backup(self._client, earlier)
            diverged = bool(earlier) and base is None
            now_ms = time.time_ns() // 1_000_000
            if earlier and base is not earlier[0] and now_ms // 1000 == earlier[0].created_ms // 1000:
                await asyncio.sleep(1)  # revisions from two histories can neither distinguish nor order their backups
                now_ms += 1000
            name = f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now_ms / 1000))}-r{self._revision}"
            history = name if diverged else "" if base is None else base.history
            head = HeaderLine(
                manifest.FORMAT, cluster_id, self._revision, now_ms, f"raftfs {raftfs.__version__}", history,
                (mark.revision, mark.timeline),
            )  # fmt: skip
            writer = ManifestWriter(file, head)
            try:
                notes = await self._back_up_tree(
                    writer, 0 if base is None else min(base.revision, self._catalog.revision)
                )
            except (CorruptData, InvalidRequest, NotFound, Pruned):  # a rollback can look like any of these
                await self._check_not_diverged(mark)
                raise
            await self._check_not_diverged(mark)
            await asyncio.to_thread(writer.finish)
        info = manifest.build_backup_info(name, head, writer.files, writer.directories, writer.size)
        return Created(info, self._new_objects, self._new_bytes, diverged, tuple(notes))

    async def _back_up_tree(self, writer: ManifestWriter, data_since: int) -> list[str]:
        """Back up all entries, and return notes on what is not included."""
        with closing(ConfigurationRecorder()) as recorder:
            await recorder.load(self._client, self._revision)
            async with aclosing(self._client.export_pages(revision=self._revision, data_since=data_since)) as pages:
                async for page in pages:
                    await self._back_up_export_page(page, writer, recorder)
            return recorder.notes()

    async def _check_not_diverged(self, mark: Bookmark) -> None:
        """Raise Diverged if the store was rolled back or replaced since ``mark``: the backup would mix two trees."""
        try:
            await self._client.bookmark(mark)
        except Diverged:
            raise Diverged(
                "the store was rolled back or replaced during the backup, so no backup was added: run it again"
            ) from None

    async def _back_up_export_page(
        self, page: TreePage, writer: ManifestWriter, recorder: ConfigurationRecorder
    ) -> None:
        """Add one export page to the backup: first its data, then its manifest lines."""
        if page.revision != self._revision:
            raise BadAnswer(f"the pages of one export have different revisions: {self._revision} and {page.revision}")
        large, small = await asyncio.to_thread(self._find_missing_chunks, page)
        await for_each(large, self._download_and_store_chunk, self._concurrency)
        while small:
            await self._download_next_bundle(small)
        await asyncio.to_thread(self._write_manifest_lines, page, writer, recorder)
        if page.entries:
            size = sum(length for entry in page.entries for _, length in entry.chunks)
            files = sum(entry.type == "file" and not entry.more for entry in page.entries)
            self._tally.add(page.entries[-1].path, size, files)

    def _find_missing_chunks(self, page: TreePage) -> tuple[list[_MissingChunk], list[_MissingChunk]]:
        """Return the distinct chunks of ``page`` that are not backed up yet, as (large chunks, small chunks)."""
        large: dict[str, _MissingChunk] = {}
        small: dict[str, _MissingChunk] = {}
        if page.entries:
            last, digests = page.entries[-1], {digest for entry in page.entries for digest, _ in entry.chunks}
            self._catalog.scan_manifest_up_to(last.path, digests, more=last.more)
        for entry in page.entries:
            offset = entry.offset
            for digest, length in entry.chunks:
                if length > limits.BACKUP_BUNDLED_BYTES_MAX:
                    if digest not in large and not self._target.has_object(digest, length):
                        large[digest] = _MissingChunk(digest, length, entry.path, offset, entry.data)
                elif digest not in small and self._catalog.find(digest, length) is None:
                    small[digest] = _MissingChunk(digest, length, entry.path, offset, entry.data)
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
        self._new_objects += 1
        self._new_bytes += len(data)

    async def _fetch_chunk(self, part: _MissingChunk) -> bytes:
        """Return the data of a chunk. Raises CorruptData if the data does not match its digest."""
        if (data := part.data) is not None:
            hashed = blake3(data)
        else:
            stop = part.offset + part.length
            data = await self._client.read(part.path, start=part.offset, stop=stop, revision=self._revision)
            hashed = await asyncio.to_thread(blake3, data)
        if hashed.hexdigest() != part.digest:
            raise CorruptData(
                f"checksum mismatch in bytes {part.offset} to {part.offset + part.length} of {part.path}: "
                f"expected the digest {part.digest}"
            )
        return data

    def _write_manifest_lines(self, page: TreePage, writer: ManifestWriter, recorder: ConfigurationRecorder) -> None:
        for entry in page.entries:
            if entry.type == "directory":
                line = DirectoryLine(
                    entry.path, entry.revision, entry.created_ms, entry.modified_ms, _directory_metadata(entry),
                    author=entry.author, public=entry.public,
                )  # fmt: skip
                writer.add_directory(recorder.complete_directory(line))
            elif entry.offset:
                writer.continue_chunk_list(self._locate_chunks_in_backup(entry), more=entry.more)
            else:
                file = FileLine(
                    entry.path, entry.revision, entry.created_ms, entry.modified_ms, entry.size, entry.content_type,
                    entry.metadata, self._locate_chunks_in_backup(entry), entry.more, author=entry.author,
                    version_id=entry.version_id, public=entry.public,
                )  # fmt: skip
                writer.add_file(recorder.complete_file(file))
        writer.flush()

    def _locate_chunks_in_backup(self, entry: TreeEntry) -> list[BackupChunk]:
        chunks = []
        for digest, length in entry.chunks:
            small = length <= limits.BACKUP_BUNDLED_BYTES_MAX
            chunk = self._catalog.find(digest, length) if small else BackupChunk(digest, length)
            if chunk is None:
                raise RuntimeError(f"chunk {digest} is not in the backup and was not downloaded")
            chunks.append(chunk)
        return chunks
