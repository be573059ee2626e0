"""Passes the files, versions and directories of a backup to the portable writer, which keeps their IDs and times."""

import logging
from collections.abc import Iterable, Sequence

import msgspec

from raftfs import limits
from raftfs.client.threads import run_in_thread
from raftfs.common.wording import plural
from raftfs.copying.backup.archive.chunk_reader import BackupChunkReader, BackupFileBody
from raftfs.copying.backup.archive.manifest import BackupChunk, FileLine, VersionLine
from raftfs.copying.backup.gaps import NO_ROOM_FOR_ETAG
from raftfs.copying.backup.locks import missing_protection
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_writer import Content, VersionWriter
from raftfs.copying.portable.versions import VersionRecord
from raftfs.models import ObjectLock

log = logging.getLogger(__name__)


def as_version(line: FileLine) -> VersionLine:
    return VersionLine(line.record(), line.chunks)


async def add_history(
    writer: VersionWriter, reader: BackupChunkReader, path: str, history: Sequence[VersionLine]
) -> None:
    """Queue the versions of one path of the backup, oldest first, to be written to ``path``."""
    records = [
        msgspec.structs.replace(line.record, path=path, chunks=[(chunk.digest, chunk.length) for chunk in line.chunks])
        for line in history
    ]

    async def read(record: VersionRecord) -> Content:
        chunks = [located[digest] for digest, _ in record.chunks]
        if record.size > limits.INLINE_BYTES_MAX:
            return Content(BackupFileBody(reader, chunks))
        if reader.has_in_memory(chunks):  # a thread would take longer than the work
            return Content(reader.read_all(chunks))
        return Content(await run_in_thread(reader.read_all, chunks))

    located: dict[str, BackupChunk] = {chunk.digest: chunk for line in history for chunk in line.chunks}
    await writer.add(path, records, read)


def report_lost_etags(writer: VersionWriter, omissions: Omissions) -> None:
    omissions.add("S3 ETag", NO_ROOM_FOR_ETAG, count=writer.totals.lost_etags)


def lock_in_force(record: VersionRecord) -> ObjectLock | None:
    """Return the part of a version's lock that has not ended, if any."""
    if record.lock is None:
        return None
    return missing_protection(None, ObjectLock(**msgspec.structs.asdict(record.lock)))


def warn_of_compliance_mode(lines: Iterable[VersionLine]) -> None:
    """Blocks."""
    locks = (lock_in_force(line.record) for line in lines)
    if count := sum(lock is not None and lock.mode == "compliance" for lock in locks):
        log.warning(
            "warning: the restore will lock %s in compliance mode, which nobody can undo. It does so after it has "
            "restored the current files: to avoid it, interrupt the restore and repeat it with --no-object-lock",
            plural(count, "version"),
        )
