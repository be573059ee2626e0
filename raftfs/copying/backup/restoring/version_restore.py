"""Passes the files, versions and directories of a backup to the portable writer, which keeps their IDs and times."""

import logging
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import asdict, replace

from raftfs import limits
from raftfs.client.progress import Tally
from raftfs.client.threads import run_in_thread
from raftfs.common.wording import plural
from raftfs.copying.backup.archive.chunk_reader import BackupFileBody
from raftfs.copying.backup.archive.manifest import VersionLine
from raftfs.copying.backup.gaps import NO_ROOM_FOR_ETAG
from raftfs.copying.backup.locks import missing_protection
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.portable.version_writer import Content, VersionWriter
from raftfs.copying.portable.versions import VersionRecord
from raftfs.models import ObjectLock

log = logging.getLogger(__name__)


class BackupWriter(VersionWriter):
    """Writes the lines of the job's backup, and counts them in ``tally``. The other options are the base class's."""

    def __init__(self, job: RestoreJob, *, tally: Tally | None = None, **options: Any) -> None:
        def count(path: str, records: Sequence[VersionRecord]) -> None:
            if tally is not None:
                tally.add(path, sum(record.size for record in records), len(records))

        super().__init__(job.client, concurrency=job.concurrency, on_done=count, **options)
        self._job = job

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        await super().__aexit__(kind, error, trace)
        self._job.omissions.add("S3 ETag", NO_ROOM_FOR_ETAG, count=self.totals.lost_etags)

    async def add_lines(self, path: str, history: Sequence[VersionLine]) -> None:
        """Queue the versions of one path, oldest first."""
        reader = self._job.contents.chunks
        located = {chunk.digest: chunk for line in history for chunk in line.chunks}

        async def read(record: VersionRecord) -> Content:
            chunks = [located[digest] for digest, _ in record.chunks]
            if record.size > limits.INLINE_BYTES_MAX:
                return Content(BackupFileBody(reader, chunks))
            if reader.has_in_memory(chunks):  # a thread would take longer than the work
                return Content(reader.read_all(chunks))
            return Content(await run_in_thread(reader.read_all, chunks))

        records = [replace(line.record, chunks=[(one.digest, one.length) for one in line.chunks]) for line in history]
        await self.add(path, records, read)


def lock_in_force(record: VersionRecord) -> ObjectLock | None:
    """Return the part of a version's lock that has not ended, if any."""
    if record.lock is None:
        return None
    return missing_protection(None, ObjectLock(**asdict(record.lock)))


def warn_of_compliance_mode(lines: Iterable[VersionLine]) -> None:
    """Blocks."""
    locks = (lock_in_force(line.record) for line in lines)
    if count := sum(lock is not None and lock.mode == "compliance" for lock in locks):
        log.warning(
            "warning: the restore will lock %s in compliance mode, which nobody can undo. It does so after it has "
            "restored the current files: to avoid it, interrupt the restore and repeat it with --no-object-lock",
            plural(count, "version"),
        )
