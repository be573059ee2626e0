"""Adds the noncurrent versions and delete markers to a backup, and the locks of all versions.

What is deleted while the backup runs is left out. So is what the cluster cannot read, because a lost old version must
not leave the current files without a backup. So are the versions that a renamed or removed bucket has left beneath a
new one of its name, because a restore would show them to the new one's clients.
"""

from contextlib import aclosing
from typing import Final

import msgspec

from raftfs import limits
from raftfs.client.threads import run_in_thread
from raftfs.common.buckets import NULL_ID
from raftfs.copying.backup.archive.manifest import RecheckLine, VersionLine
from raftfs.copying.backup.archive.segments import SectionWriter
from raftfs.copying.backup.changed_paths import ChangedPaths
from raftfs.copying.backup.creating.chunk_saver import ChunkSaver, FileData
from raftfs.copying.backup.creating.cluster_export import ClusterExport
from raftfs.copying.backup.gaps import DELETED, WITHOUT_FORMER_VERSIONS
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import read_histories
from raftfs.copying.portable.version_plan import match_versions
from raftfs.copying.portable.versions import StoredVersion
from raftfs.errors import (
    ChunkUnavailable,
    CorruptData,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RangeNotSatisfiable,
)

_READ_ERRORS: Final = (
    ChunkUnavailable,
    CorruptData,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RangeNotSatisfiable,
)
UNREADABLE: Final = "the cluster cannot read the data; run `raftfs doctor`"
_FORMER: Final = (
    "an earlier bucket has left them under this name, which a new bucket now uses; give that one another name, delete "
    "them with `raftfs history delete`, or pass --no-former-versions"
)


class VersionBackup:
    """Writes to the section ``versions``. The paths with a version that is left out or transient go into ``rechecks``,
    because the cluster does not report when it becomes readable or is pruned."""

    def __init__(
        self,
        export: ClusterExport,
        saver: ChunkSaver,
        versions: SectionWriter,
        rechecks: SectionWriter,
        omissions: Omissions,
    ) -> None:
        self._export = export
        self._saver = saver
        self._versions = versions
        self._rechecks = rechecks
        self._omissions = omissions
        self._last_recheck = ""

    async def add(self, changed: ChangedPaths, *, wants_former: bool) -> None:
        batch: list[StoredVersion] = []
        batch_bytes = 0
        async with aclosing(self._export.histories(changed)) as histories:
            async for history in histories:
                if history.former:
                    reason = _FORMER if wants_former else WITHOUT_FORMER_VERSIONS
                    self._omissions.add("version", reason, history.path, count=history.former)
                    await self._add_batch(batch)  # first, because the rechecks are sorted
                    await run_in_thread(self._recheck, history.path)
                    batch = []
                    batch_bytes = 0
                for version in history.versions:
                    batch.append(version)
                    batch_bytes += len(version.data or b"")
                    if len(batch) >= limits.EXPORT_PAGE_ENTRIES_DEFAULT or batch_bytes >= limits.BACKUP_BUNDLE_BYTES:
                        await self._add_batch(batch)
                        batch = []
                        batch_bytes = 0
        await self._add_batch(batch)

    async def _add_batch(self, batch: list[StoredVersion]) -> None:
        """Save the data of the versions, then write their lines. Halve the batch to find those that cannot be read."""
        files = [FileData(one.record.path, one.at, one.record.chunks, one.data) for one in batch]
        try:
            await self._saver.save(files)
        except _READ_ERRORS:
            if len(batch) > 1:
                await self._add_batch(batch[: len(batch) // 2])
                await self._add_batch(batch[len(batch) // 2 :])
            else:
                path = batch[0].record.path
                self._omissions.add("version", UNREADABLE if await self._exists(batch[0]) else DELETED, path)
                await run_in_thread(self._recheck, path)
        else:
            await run_in_thread(self._write_lines, batch)

    def _write_lines(self, batch: list[StoredVersion]) -> None:
        for version in batch:
            record = version.record
            if version.stored_id not in (None, NULL_ID):
                record = msgspec.structs.replace(record, version_id=version.stored_id)
            line = VersionLine(msgspec.structs.replace(record, chunks=[]), self._saver.locate(record.chunks))
            self._versions.add([(record.path, line)])
            if version.is_transient:
                self._recheck(record.path)

    def _recheck(self, path: str) -> None:
        if path != self._last_recheck:
            self._rechecks.add([(path, RecheckLine(path))])
            self._last_recheck = path

    async def _exists(self, version: StoredVersion) -> bool:
        """The error does not tell: once a version is deleted, a read at its revision can find another one."""
        path = version.record.path
        history = (await read_histories(self._export.client, [path], revision=self._export.revision))[path]
        return match_versions([version.record], history.versions) != [None]
