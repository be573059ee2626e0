"""Restores paths into a cluster that may be in use: first their files, then their settings."""

from collections.abc import Awaitable, Callable, Generator
from contextlib import closing
from typing import Final, NamedTuple

from raftfs.client import AsyncClient
from raftfs.client.progress import ProgressCallback
from raftfs.client.threads import run_in_thread
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.manifest import DirectoryLine, EntryLine, FileLine
from raftfs.copying.backup.restoring.directory_settings import SettingsRestorer
from raftfs.copying.backup.restoring.file_restore import Existing, FileRestore
from raftfs.copying.backup.restoring.version_restore import warn_of_compliance_mode
from raftfs.copying.backup.result import Restored
from raftfs.copying.backup.tree_comparison import BackupClusterPair, Root
from raftfs.copying.portable.configuration_writer import skip_counters
from raftfs.copying.portable.omissions import Omissions

ONLY_COMPLETE: Final = "only a complete restore includes that"


class PathOptions(NamedTuple):
    existing: Existing
    object_lock: bool | None
    concurrency: int
    is_admin: bool
    is_full: bool = False
    """The path is the root, and the cluster must have nothing else."""
    snapshot_revision: int | None = None
    before_writing: Callable[[], Awaitable[None]] | None = None
    """Called once it is known that no existing file conflicts with the backup."""


class PathRestore:
    def __init__(
        self,
        client: AsyncClient,
        contents: BackupContents,
        roots: list[Root],
        omissions: Omissions,
        options: PathOptions,
    ) -> None:
        self._client = client
        self._contents = contents
        self._roots = roots
        self._omissions = omissions
        self._options = options
        self._settings = SettingsRestorer(
            client, contents, roots, omissions, object_lock=options.object_lock, is_full=options.is_full
        )
        self._has_version_ids = False

    async def run(self, report: ProgressCallback | None) -> Restored:
        options = self._options
        files = FileRestore(
            self._client,
            self._contents,
            self._read_tree,
            self._roots,
            self._omissions,
            existing=options.existing,
            is_full=options.is_full,
            keeps_authors=options.is_full and options.is_admin,
        )
        revision = await files.run(self._preview, self._prepare, report, options.concurrency)
        await self._settings.restore(options.concurrency)
        if not options.is_full:
            await run_in_thread(self._report_old_versions)
        gaps = self._contents.describe_gaps() if options.is_full else []
        return Restored(
            backup=self._contents.info,
            revision=revision,
            written=files.written,
            same=files.same,
            skipped=files.skipped,
            size=files.size,
            notes=(*gaps, *self._omissions.lines("not restored: "), *self._settings.notes),
        )

    def _read_tree(self) -> Generator[EntryLine]:
        with closing(self._contents.entries(self._options.snapshot_revision)) as lines:
            for line in lines:
                yield line.with_current_mtime() if isinstance(line, DirectoryLine) else line

    def _preview(self, pair: BackupClusterPair) -> None:
        self._settings.preview(pair)
        if isinstance(pair.in_backup, FileLine) and pair.in_backup.version_id is not None:
            self._has_version_ids = True
            if pair.in_cluster is None:
                reason = "the restored file is a new version"
                self._omissions.add("S3 version ID", reason, pair.path)

    async def _prepare(self) -> None:
        if self._options.before_writing is not None:
            await self._options.before_writing()
        if self._options.object_lock:
            await run_in_thread(warn_of_compliance_mode, (line for _, line in self._settings.locked_files()))
        if not self._options.is_admin:
            return
        # Applications may have stored the lost cluster's revisions as ETags, and as the version IDs of older gateways.
        is_new_cluster = self._has_version_ids and await self._client.revision() < self._contents.info.revision
        if self._options.is_full or is_new_cluster:
            await skip_counters(self._client, self._contents.counters, self._omissions)

    def _report_old_versions(self) -> None:
        for history in self._contents.histories():
            path = history[0].path
            if any(root.relocate(path) for root in self._roots):
                count = sum(not line.record.is_current for line in history)
                self._omissions.add("old version", ONLY_COMPLETE, path, count=count)
