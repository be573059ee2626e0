"""One backup: reads the store at one revision, and downloads only the missing data.

An incremental backup reads only the paths that the cluster reports as changed, and takes all other lines from its base.
A full comparison is the case in which the whole tree counts as changed. In both, digests decide what is downloaded.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass
from typing import BinaryIO, Final

import msgspec

import raftfs
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeEntry
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.client.threads import run_in_thread
from raftfs.common import encryption, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive import manifest
from raftfs.copying.backup.archive.bundle_catalog import BundledChunkCatalog
from raftfs.copying.backup.archive.manifest import (
    BodyLine,
    ChunksLine,
    CorruptSegment,
    HeaderLine,
    ManifestWriter,
    SectionName,
    SnapshotLine,
    build_entry_line,
)
from raftfs.copying.backup.archive.sealed_secrets import read_sealed_configuration
from raftfs.copying.backup.archive.segments import SectionWriter
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.copying.backup.archive.tar import TarWriter
from raftfs.copying.backup.changed_paths import ChangedPaths, add_reported_changes, read_latest_cursor
from raftfs.copying.backup.creating.base_backup import BaseBackup
from raftfs.copying.backup.creating.chunk_saver import ChunkSaver, FileData
from raftfs.copying.backup.creating.cluster_export import ClusterExport
from raftfs.copying.backup.creating.lineage import EarlierBackup, find_base_backup
from raftfs.copying.backup.creating.snapshot_backup import SnapshotBackup
from raftfs.copying.backup.creating.version_backup import UNREADABLE, VersionBackup
from raftfs.copying.backup.gaps import describe_expected, describe_missing
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.backup.progress_snapshots import is_temporary
from raftfs.copying.backup.result import Created
from raftfs.copying.portable.configuration import encode_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import CorruptData, Diverged, InvalidRequest, NotFound, Pruned
from raftfs.models import Bookmark
from raftfs.models.configuration import SnapshotRecord

_OLD_BASE: Final = "the previous backup has an older format"
_DIVERGED: Final = "the store was rolled back or replaced"
_UNSEALED: Final = "a backup was interrupted, or the backup directory was modified or copied"
_CORRUPT_BASE: Final = "the manifest of the previous backup is corrupt; run `raftfs backup verify`"
_PRUNED: Final = "the cluster no longer retains the list of changes since the previous backup"


@dataclass(slots=True)
class BackupOptions:
    """The arguments of ``create``. Raises InvalidRequest."""

    recipients: Sequence[str]
    secrets: bool
    former_versions: bool
    report: ProgressCallback | None
    concurrency: int
    full: bool = False

    def __post_init__(self) -> None:
        self.recipients = [encryption.check_recipient(text) for text in self.recipients]
        if self.recipients and not self.secrets:
            raise InvalidRequest("a backup without secrets takes no recipients")


class BackupRun:
    """Writes the objects to a backup directory or tar stream, and the manifest to ``file``."""

    def __init__(
        self,
        client: AsyncClient,
        target: BackupDirectory | TarWriter,
        catalog: BundledChunkCatalog,
        file: BinaryIO,
        options: BackupOptions,
    ) -> None:
        self._client = client
        self._target = target
        self._catalog = catalog
        self._file = file
        self._options = options
        self._saver = ChunkSaver(client, target, catalog, options.concurrency)
        self._omissions = Omissions()
        self._revision = StoreRevision(0)
        self._recipients: list[str] = []  # of the secrets that were saved
        self._snapshots = 0
        self._full_reason = ""
        self._earlier: list[EarlierBackup] = []
        self._parent: EarlierBackup | None = None  # the newest one of the store's history

    async def run(self, cluster_id: str, earlier: list[EarlierBackup]) -> Created:
        """``earlier`` holds the previous backups on which this one may be based, newest first."""
        self._earlier = earlier
        # The cursor precedes everything that this backup reads, so the next one misses no change.
        cursor = await read_latest_cursor(self._client)
        async with pinned_revision(self._client) as self._revision:
            mark = await self._client.history.bookmark()
            self._parent = await find_base_backup(self._client, earlier)
            name, head = await self._build_header(cluster_id, mark, cursor)
            writer = ManifestWriter(self._file, head)
            try:
                await self._back_up_everything(writer)
            except CorruptData, InvalidRequest, NotFound, Pruned:  # a rollback can look like any of these
                await self._check_not_diverged(mark)
                raise
            await self._check_not_diverged(mark)
            trailer = await run_in_thread(writer.finish)
        return Created(
            backup=manifest.build_backup_info(name, head, trailer),
            new_objects=self._saver.new_objects,
            new_bytes=self._saver.new_bytes,
            diverged=bool(earlier) and self._parent is None,
            notes=describe_expected(self._omissions, "not included: "),
            missing=describe_missing(self._omissions, "not included: "),
            snapshots=self._snapshots,
            recipients=tuple(self._recipients),
            unreadable=sum(one.count for one in self._omissions if one.reason == UNREADABLE),
            full_reason=self._full_reason if earlier and not self._options.full else "",
        )

    async def _build_header(self, cluster_id: str, mark: Bookmark, cursor: str) -> tuple[str, HeaderLine]:
        """Return the name and the header of the new backup."""
        earlier = self._earlier
        now_ms = time.time_ns() // 1_000_000
        if earlier and now_ms // 1000 == earlier[0].header.created_ms // 1000:
            # Within a second, names sort by their revision as text, which must be of the same history.
            sorts_last = self._parent is earlier[0] and str(self._revision) >= str(earlier[0].header.revision)
            if not sorts_last:
                await asyncio.sleep(1)
                now_ms += 1000
        name = f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(now_ms / 1000))}-r{self._revision}"
        history = ""
        if self._parent is not None:
            history = self._parent.header.history
        elif earlier:  # the store has diverged
            history = name
        return name, HeaderLine(
            format=manifest.FORMAT,
            cluster_id=cluster_id,
            revision=self._revision,
            created_ms=now_ms,
            program=f"raftfs {raftfs.__version__}",
            history=history,
            bookmark=(mark.revision, mark.timeline),
            cursor=cursor,
            rechecks_former=True,
        )

    async def _check_not_diverged(self, mark: Bookmark) -> None:
        """Raise Diverged if the store was rolled back or replaced since ``mark``: the backup would mix two trees."""
        try:
            await self._client.history.bookmark(mark)
        except Diverged:
            raise Diverged(
                "the store was rolled back or replaced during the backup, so no backup was added: run it again"
            ) from None

    async def _back_up_everything(self, writer: ManifestWriter) -> None:
        # The configuration has no revisions, so it is read as soon as possible after the revision was chosen.
        configuration, secrets = await read_sealed_configuration(
            self._client, self._options.recipients, self._omissions, with_secrets=self._options.secrets
        )
        snapshots = [
            one for one in configuration.snapshots or () if one.revision <= self._revision and not is_temporary(one)
        ]
        configuration = configuration.model_copy(update={"snapshots": snapshots})
        try:
            lines = await self._write_sections(await run_in_thread(self._open_base), snapshots)
        except CorruptSegment:
            self._full_reason = _CORRUPT_BASE
            lines = await self._write_sections(None, snapshots)
        writer.add(*lines)
        writer.add_document("configuration", encode_configuration(configuration))
        if secrets is not None:
            writer.add_document("secrets", secrets.model_dump_json().encode())
            self._recipients = secrets.recipients
        if self._omissions:
            writer.add_document("omissions", msgspec.json.encode(list(self._omissions)))

    # Choosing what to read

    def _open_base(self) -> BaseBackup | None:
        """Return the parent backup if it can be used, and set ``_full_reason`` if only its snapshots can. Blocks."""
        if self._parent is None:
            self._full_reason = _DIVERGED
            return None
        if not self._parent.header.rechecks_former:
            self._full_reason = _OLD_BASE
            return None
        assert isinstance(self._target, BackupDirectory)
        try:
            base = BaseBackup(self._target, self._parent.name)
        except CorruptData:
            self._full_reason = _CORRUPT_BASE
            return None
        if self._options.full or self._target.sealed_backup() != self._parent.name:
            self._full_reason = _UNSEALED
            base.drop_incomplete_snapshots()
        return base

    async def _prepare_incremental_backup(self, base: BaseBackup, changed: ChangedPaths) -> ClusterExport | None:
        """Fill in ``changed``, and index the small chunks that those paths may have. None if they are unknown."""
        since = base.header.revision
        with closing(ChangedPaths()) as copied:
            try:
                await add_reported_changes(
                    self._client, changed, since, self._revision, cursor=base.header.cursor, copied=copied
                )
            except Pruned:
                self._full_reason = _PRUNED
                return None
            await run_in_thread(changed.add_paths, base.paths(base.sections["rechecks"]))
            for selected in (changed, copied):
                for segments in (base.sections["tree"], base.sections["versions"]):
                    await run_in_thread(self._catalog.add_lines, base.changed_lines(segments, selected))
        return ClusterExport(self._client, self._revision, since)

    async def _prepare_full_comparison(self) -> ClusterExport:
        """Index the small chunks of the previous backup. If it is intact, only newer ones come with the export."""
        previous = self._parent or next(iter(self._earlier), None)
        is_indexed = previous is not None and await run_in_thread(self._catalog.add_backup, previous.name)
        since = self._parent.header.revision if is_indexed and self._parent is not None else 0
        return ClusterExport(self._client, self._revision, since)

    # Writing

    async def _write_sections(self, base: BaseBackup | None, snapshots: list[SnapshotRecord]) -> list[BodyLine]:
        """Return the manifest lines for the tree, the versions and the snapshots. Raises CorruptSegment."""
        omissions = Omissions()
        with closing(ChangedPaths()) as changed:
            export = None
            if base is not None and not self._full_reason:
                export = await self._prepare_incremental_backup(base, changed)
            inherited = {} if base is None or export is None else base.sections
            if export is None:
                export = await self._prepare_full_comparison()
                changed.add_trees([paths.ROOT])

            def open_section(name: SectionName) -> SectionWriter:
                return SectionWriter(self._target, name, inherited.get(name, ()), changed)

            tree = open_section("tree")
            versions = open_section("versions")
            rechecks = open_section("rechecks")
            await self._back_up_tree(export.entries(changed), tree)
            version_backup = VersionBackup(export, self._saver, versions, rechecks, omissions)
            await version_backup.add(changed, wants_former=self._options.former_versions)
            lines: list[BodyLine] = []
            for section in (tree, versions, rechecks):
                lines += await run_in_thread(section.finish)

        sections = await SnapshotBackup(self._saver, base).add(snapshots, self._revision, omissions)
        for revision, differences in sections.items():
            lines += [SnapshotLine(revision, differences.base), *differences.segments]
        self._snapshots = sum(one.revision == self._revision or one.revision in sections for one in snapshots)
        self._omissions.extend(omissions)
        return lines

    async def _back_up_tree(self, pages: AsyncGenerator[list[TreeEntry]], tree: SectionWriter) -> None:
        """Add each page to the backup: first its data, then its manifest lines."""
        tally = Tally(self._options.report, None, 0)
        async with aclosing(pages):
            async for entries in pages:
                if not entries:
                    continue
                files = [FileData(one.path, self._revision, one.chunks, one.data, one.offset) for one in entries]
                await self._saver.save(files)
                await run_in_thread(self._write_lines, entries, tree)
                size = sum(length for entry in entries for _, length in entry.chunks)
                tally.add(entries[-1].path, size, sum(one.type == "file" and not one.more for one in entries))

    def _write_lines(self, entries: list[TreeEntry], tree: SectionWriter) -> None:
        for entry in entries:
            chunks = self._saver.locate(entry.chunks)
            line = ChunksLine(chunks, entry.more) if entry.offset else build_entry_line(entry, chunks)
            tree.add([(entry.path, line)])
