"""Creates online backups: reads the tree at one revision, page by page, and downloads only the missing data.

The previous backup's revision only tells the node which small files are new, so that it sends their data with the
pages. Chunk digests alone decide what is downloaded.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, aclosing, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, BinaryIO

import msgspec

import raftfs
from raftfs import encryption, limits
from raftfs.backup import format_1, manifest
from raftfs.backup.bundle_catalog import BundledChunkCatalog
from raftfs.backup.capabilities import exports_versions
from raftfs.backup.chunk_saver import ChunkSaver, FileData
from raftfs.backup.contents import BackupContents
from raftfs.backup.exclusive_file import create_file_exclusively
from raftfs.backup.history_backup import HistoryBackup
from raftfs.backup.lineage import find_base_backup, newest_header_per_history
from raftfs.backup.manifest import EntryLine, HeaderLine, Info, ManifestReader, ManifestWriter, build_entry_line
from raftfs.backup.pin import pinned_revision
from raftfs.backup.progress_snapshots import is_temporary
from raftfs.backup.report import report_backup
from raftfs.backup.sealed_secrets import read_sealed_configuration
from raftfs.backup.snapshot_trees import SnapshotTrees
from raftfs.backup.store import BackupDirectory, translate_disk_full_error
from raftfs.backup.tar import TarWriter
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreePage
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.disk.private_files import open_private
from raftfs.errors import BadAnswer, CorruptData, Diverged, InvalidRequest, NotFound, Pruned
from raftfs.models import Bookmark
from raftfs.portable.configuration import encode_configuration
from raftfs.portable.omissions import Omissions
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
    """Sentences that tell the user what the backup does not include."""
    snapshots: int = 0
    """The number of snapshots in the backup."""
    recipients: tuple[str, ...] = ()
    """The public keys to which its secrets are encrypted. Empty if it has no secrets."""
    unreadable: int = 0
    """The number of old versions and snapshots that are left out because the cluster could not read their data."""


async def create(
    client: AsyncClient,
    directory: Path,
    *,
    recipients: Sequence[str] = (),
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Add a point-in-time backup of a cluster to a backup directory, which is created if necessary. It holds the
    files, their versions and locks, the snapshots and the configuration.

    Backups are incremental and deduplicated: data stored by an earlier or interrupted backup is not downloaded again.
    After a failure, call it again to resume. A backup is listed only once it is complete. All files are flushed with
    fsync; if an fsync fails, the process exits, as everywhere in raftfs.

    - ``recipients``: the age public keys to which tokens, S3 keys and share links are encrypted; this requires
      ``admin:/``. By default, the node encrypts them to its ``backup_recipients``. Without either, they are left out.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of chunks downloaded in parallel.

    Raises Conflict if the directory is in use or holds backups of another cluster, InvalidRequest if it contains
    unrelated files, StorageFull, CorruptData if downloaded data does not match its digest, Diverged if the store is
    rolled back or replaced during the backup, OSError, and any error from reading the cluster.
    """
    started_s = time.monotonic()
    options = _Options.checked(recipients, report, concurrency)
    cluster_id = (await client.cluster_status()).cluster_id
    target = await asyncio.to_thread(BackupDirectory.open_or_create, directory, cluster_id)
    with closing(target), closing(await asyncio.to_thread(BundledChunkCatalog, target)) as catalog:
        earlier = await asyncio.to_thread(newest_header_per_history, target)
        await asyncio.to_thread(target.delete_temporary_files)
        # ``translate_disk_full_error`` also covers the manifest, because closing the file flushes its buffer.
        with translate_disk_full_error(directory), open_private(target.unfinished_manifest, "w+b") as file:
            done = await _BackupRun(client, target, catalog, file, options).run(cluster_id, earlier)
            await asyncio.to_thread(target.finish, file, done.backup.name)
    await report_backup(client, done.backup, directory, started_s)
    return done


async def create_tar(
    client: AsyncClient,
    stream: IO[bytes],
    *,
    where: str = "the stream",
    recipients: Sequence[str] = (),
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Write a full point-in-time backup of a cluster to a binary stream, in tar format.

    ``where`` is the name of the stream in error messages. An interrupted tar stream has no manifest and cannot be
    restored. The other arguments and errors are the same as for ``create``.
    """
    started_s = time.monotonic()
    done = await _write_tar(client, stream, where, _Options.checked(recipients, report, concurrency))
    await report_backup(client, done.backup, "a tar stream", started_s)
    return done


async def _write_tar(client: AsyncClient, stream: IO[bytes], where: str, options: _Options) -> Created:
    cluster_id = (await client.cluster_status()).cluster_id
    target = await asyncio.to_thread(TarWriter, stream, cluster_id, Path(where))
    with closing(target), closing(BundledChunkCatalog()) as catalog:
        done = await _BackupRun(client, target, catalog, target.manifest, options).run(cluster_id, [])
        await asyncio.to_thread(target.finish, done.backup.name)
        return done


async def create_tar_file(
    client: AsyncClient,
    path: Path,
    *,
    recipients: Sequence[str] = (),
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
) -> Created:
    """Like ``create_tar``, but write to a file that only its owner can read. The file appears at ``path`` only when it
    is complete and durable. Also raises AlreadyExists if ``path`` exists, and Conflict if another backup is being
    written to it."""
    started_s = time.monotonic()
    with translate_disk_full_error(path), create_file_exclusively(path) as stream:
        done = await _write_tar(client, stream, str(path), _Options.checked(recipients, report, concurrency))
    await report_backup(client, done.backup, path, started_s)
    return done


@dataclass(frozen=True, slots=True)
class _Options:
    recipients: list[str]
    report: ProgressCallback | None
    concurrency: int

    @classmethod
    def checked(cls, recipients: Sequence[str], report: ProgressCallback | None, concurrency: int) -> _Options:
        return cls([encryption.check_recipient(text) for text in recipients], report, concurrency)


class _BackupRun:
    """Writes the file data to a backup directory or tar stream, and the manifest to ``file``."""

    def __init__(
        self,
        client: AsyncClient,
        target: BackupDirectory | TarWriter,
        catalog: BundledChunkCatalog,
        file: BinaryIO,
        options: _Options,
    ) -> None:
        self._client = client
        self._target = target
        self._catalog = catalog
        self._file = file
        self._options = options
        self._saver = ChunkSaver(client, target, catalog, options.concurrency)
        self._tally = Tally(options.report, None, 0)
        self._omissions = Omissions()
        self._revision = StoreRevision(0)
        self._recipients: list[str] = []  # of the secrets that were saved

    async def run(self, cluster_id: str, earlier: list[HeaderLine]) -> Created:
        """``earlier`` holds the headers of the previous backups on which this one may be based, newest first."""
        async with pinned_revision(self._client) as self._revision:
            mark = await self._client.bookmark()
            base = await find_base_backup(self._client, earlier)
            name, head = await self._build_header(cluster_id, mark, earlier, base)
            writer = ManifestWriter(self._file, head)
            history = HistoryBackup(self._client, self._saver, writer, self._revision, self._omissions)
            try:
                if head.format == 1:
                    await self._back_up_in_format_1(writer, base)
                else:
                    await self._back_up_everything(writer, history, base)
            except (CorruptData, InvalidRequest, NotFound, Pruned):  # a rollback can look like any of these
                await self._check_not_diverged(mark)
                raise
            await self._check_not_diverged(mark)
            trailer = await asyncio.to_thread(writer.finish)
        return Created(
            backup=manifest.build_backup_info(name, head, trailer),
            new_objects=self._saver.new_objects,
            new_bytes=self._saver.new_bytes,
            diverged=bool(earlier) and base is None,
            notes=tuple(self._omissions.lines("not included: ")),
            snapshots=history.snapshots,
            recipients=tuple(self._recipients),
            unreadable=history.unreadable,
        )

    async def _build_header(
        self, cluster_id: str, mark: Bookmark, earlier: list[HeaderLine], base: HeaderLine | None
    ) -> tuple[str, HeaderLine]:
        """Return the name and the header of the new backup."""
        now_ms = time.time_ns() // 1_000_000
        if earlier and now_ms // 1000 == earlier[0].created_ms // 1000:
            # Within a second, names sort by their revision as text, which must be of the same history.
            sorts_last = base is earlier[0] and str(self._revision) >= str(earlier[0].revision)
            if not sorts_last:
                await asyncio.sleep(1)
                now_ms += 1000
        name = f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now_ms / 1000))}-r{self._revision}"
        history = ""
        if base is not None:
            history = base.history
        elif earlier:  # the store has diverged
            history = name
        # An older cluster may still be rolled back to a release that reads only format 1.
        return name, HeaderLine(
            format=manifest.FORMAT if await exports_versions(self._client) else 1,
            cluster_id=cluster_id,
            revision=self._revision,
            created_ms=now_ms,
            program=f"raftfs {raftfs.__version__}",
            history=history,
            bookmark=(mark.revision, mark.timeline),
        )

    async def _check_not_diverged(self, mark: Bookmark) -> None:
        """Raise Diverged if the store was rolled back or replaced since ``mark``: the backup would mix two trees."""
        try:
            await self._client.bookmark(mark)
        except Diverged:
            raise Diverged(
                "the store was rolled back or replaced during the backup, so no backup was added: run it again"
            ) from None

    async def _back_up_in_format_1(self, writer: ManifestWriter, base: HeaderLine | None) -> None:
        with closing(format_1.ProtectionRecorder()) as recorder:
            await recorder.load(self._client, self._revision, self._omissions)
            await self._back_up_tree(writer, self._data_since(base), recorder)
            recorder.report_unrecorded_locks(self._omissions)

    async def _back_up_everything(
        self, writer: ManifestWriter, history: HistoryBackup, base: HeaderLine | None
    ) -> None:
        # The configuration has no revisions, so it is read as soon as possible after the revision was chosen.
        configuration, secrets = await read_sealed_configuration(
            self._client, self._options.recipients, self._omissions
        )
        snapshots = [
            one for one in configuration.snapshots or () if one.revision <= self._revision and not is_temporary(one)
        ]
        configuration = configuration.model_copy(update={"snapshots": snapshots})

        await self._back_up_tree(writer, self._data_since(base), None)
        writer.add_document("configuration", encode_configuration(configuration))
        if secrets is not None:
            writer.add_document("secrets", secrets.model_dump_json().encode())
            self._recipients = secrets.recipients
        await asyncio.to_thread(writer.flush)

        has_earlier_versions = base is not None and base.format > 1
        await history.add_versions(self._data_since(base) if has_earlier_versions else 0)
        with ExitStack() as stack:
            previous = None
            if base is not None and has_earlier_versions and len(snapshots) > 1:
                previous = await asyncio.to_thread(self._open_snapshots_of, base, stack)
            await history.add_snapshots(snapshots, self._read_current_tree, previous)
        if self._omissions:
            writer.add_document("omissions", msgspec.json.encode(list(self._omissions)))

    def _data_since(self, base: HeaderLine | None) -> int:
        return 0 if base is None else min(base.revision, self._catalog.revision)

    def _open_snapshots_of(self, base: HeaderLine, stack: ExitStack) -> SnapshotTrees | None:
        """Return the snapshots of the newest backup, if it is ``base`` and intact. Blocks."""
        assert isinstance(self._target, BackupDirectory)
        with suppress(CorruptData):
            contents = stack.enter_context(closing(BackupContents(self._target, None)))
            if contents.header == base:
                return contents.snapshots
        return None

    def _read_current_tree(self) -> Iterator[EntryLine]:
        self._file.seek(0)
        return ManifestReader(self._file, "in progress").entries()

    async def _back_up_tree(
        self, writer: ManifestWriter, data_since: int, recorder: format_1.ProtectionRecorder | None
    ) -> None:
        async with aclosing(self._client.export_pages(revision=self._revision, data_since=data_since)) as pages:
            async for page in pages:
                if page.revision != self._revision:
                    raise BadAnswer(
                        f"the pages of one export have different revisions: {self._revision} and {page.revision}"
                    )
                if page.entries:
                    await self._back_up_export_page(page, writer, recorder)

    async def _back_up_export_page(
        self, page: TreePage, writer: ManifestWriter, recorder: format_1.ProtectionRecorder | None
    ) -> None:
        """Add one export page to the backup: first its data, then its manifest lines."""
        last = page.entries[-1]
        digests = {digest for entry in page.entries for digest, _ in entry.chunks}
        await asyncio.to_thread(self._catalog.scan_manifest_up_to, last.path, digests, more=last.more)
        files = [FileData(one.path, self._revision, one.chunks, one.data, one.offset) for one in page.entries]
        await self._saver.save(files)
        await asyncio.to_thread(self._write_manifest_lines, page, writer, recorder)
        size = sum(length for entry in page.entries for _, length in entry.chunks)
        self._tally.add(last.path, size, sum(entry.type == "file" and not entry.more for entry in page.entries))

    def _write_manifest_lines(
        self, page: TreePage, writer: ManifestWriter, recorder: format_1.ProtectionRecorder | None
    ) -> None:
        for entry in page.entries:
            chunks = self._saver.locate(entry.chunks)
            if entry.offset:
                writer.continue_chunk_list(chunks, more=entry.more)
                continue
            line = build_entry_line(entry, chunks)
            writer.add(line if recorder is None else recorder.complete(line))
        writer.flush()
