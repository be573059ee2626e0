"""Creates online backups in a directory or a tar stream. ``backup_run`` reads the cluster."""

import io
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import IO, cast

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.argument_types import check_local_path, local_path, wrong_type
from raftfs.client.format_check import require_served_format
from raftfs.client.options import StrPath
from raftfs.client.progress import ProgressCallback
from raftfs.client.threads import open_in_thread, run_in_thread
from raftfs.common.disk.private_files import open_private
from raftfs.copying.backup.archive.bundle_catalog import BundledChunkCatalog
from raftfs.copying.backup.archive.exclusive_file import create_file_exclusively
from raftfs.copying.backup.archive.store import BackupDirectory, local_backup_path, translate_disk_full_error
from raftfs.copying.backup.archive.tar import TarWriter
from raftfs.copying.backup.arguments import check_client
from raftfs.copying.backup.creating.backup_run import BackupOptions, BackupRun
from raftfs.copying.backup.creating.lineage import newest_backup_per_history
from raftfs.copying.backup.report import report_backup
from raftfs.copying.backup.result import Created, raise_if_incomplete


async def create(
    client: AsyncClient,
    directory: StrPath,
    *,
    recipients: Sequence[str] = (),
    secrets: bool = True,
    former_versions: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
    full: bool = False,
    defer_report: StrPath | None = None,
) -> Created:
    """Add a point-in-time backup of a cluster to a backup directory, which is created if necessary. It holds the
    files, their versions and locks, the snapshots and the configuration.

    Backups are incremental: only the paths that have changed since the previous one are read, and data that an earlier
    or interrupted backup has stored is reused.
    After a failure, call it again to resume. A backup is listed only once it is complete. All files are flushed with
    fsync; if an fsync fails, the process exits, as everywhere in raftfs.

    - ``recipients``: the age public keys to which tokens, S3 keys and share links are encrypted; this requires
      ``admin:/``. By default, the node encrypts them to its ``backup_recipients``.
    - ``secrets``: False leaves them out.
    - ``former_versions``: False accepts the lack of the versions that a renamed or removed bucket has left beneath a
      new bucket of its name. No backup has those.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of parallel downloads.
    - ``full``: compare all paths, and check that the data of each is still in the directory.
    - ``defer_report``: do not report the backup to the cluster, but save the report in this file for ``send_report``.

    Raises Incomplete if the backup lacks anything else, such as secrets for which there is no key, or versions that the
    cluster cannot read. It is then stored, but not reported to the cluster.

    Raises Conflict if the directory is in use or holds backups of another cluster, InvalidRequest if it contains
    unrelated files, StorageFull, CorruptData if downloaded data does not match its digest, Diverged if the store is
    rolled back or replaced during the backup, InvalidPath if ``directory`` looks like a remote location, OSError, and
    any error from reading the cluster.
    """
    check_client(client)
    check_local_path("directory", directory)
    defer_report = None if defer_report is None else local_path("defer_report", defer_report)
    directory = local_backup_path(directory)
    started_s = time.monotonic()
    options = BackupOptions(recipients, secrets, former_versions, report, concurrency, full=full)
    await require_served_format(client)
    cluster_id = (await client.admin.cluster.status()).cluster_id
    target = await open_in_thread(BackupDirectory.open_or_create, directory, cluster_id)
    with closing(target), closing(await open_in_thread(BundledChunkCatalog, target)) as catalog:
        earlier = await run_in_thread(newest_backup_per_history, target)
        await run_in_thread(target.delete_temporary_files, keep_journal=True)
        # ``translate_disk_full_error`` also covers the manifest, because closing the file flushes its buffer.
        with translate_disk_full_error(directory), open_private(target.unfinished_manifest, "w+b") as file:
            run = BackupRun(client, target, catalog, file, options)
            done = await run.run(cluster_id, earlier)
            await run_in_thread(target.finish, file, done.backup.name)
        await run_in_thread(target.seal, done.backup.name)
    raise_if_incomplete(done)
    await report_backup(client, done.backup, directory, started_s, defer_report)
    return done


async def create_tar(
    client: AsyncClient,
    stream: IO[bytes] | io.BufferedIOBase,
    *,
    where: str = "the stream",
    recipients: Sequence[str] = (),
    secrets: bool = True,
    former_versions: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
    defer_report: StrPath | None = None,
) -> Created:
    """Write a full point-in-time backup of a cluster to a binary stream, in tar format.

    ``where`` is the name of the stream in error messages. An interrupted tar stream has no manifest and cannot be
    restored. The other arguments and errors are the same as for ``create``.
    """
    check_client(client)
    if not hasattr(stream, "write"):
        raise wrong_type("stream", "a binary file object", stream)
    stream = cast("IO[bytes]", stream)
    defer_report = None if defer_report is None else local_path("defer_report", defer_report)
    started_s = time.monotonic()
    options = BackupOptions(recipients, secrets, former_versions, report, concurrency)
    done = await _write_tar(client, stream, where, options)
    raise_if_incomplete(done)
    await report_backup(client, done.backup, "a tar stream", started_s, defer_report)
    return done


async def _write_tar(client: AsyncClient, stream: IO[bytes], where: str, options: BackupOptions) -> Created:
    await require_served_format(client)
    cluster_id = (await client.admin.cluster.status()).cluster_id
    target = await open_in_thread(TarWriter, stream, cluster_id, Path(where))
    with closing(target), closing(BundledChunkCatalog()) as catalog:
        done = await BackupRun(client, target, catalog, target.manifest, options).run(cluster_id, [])
        await run_in_thread(target.finish, done.backup.name)
        return done


async def create_tar_file(
    client: AsyncClient,
    path: StrPath,
    *,
    recipients: Sequence[str] = (),
    secrets: bool = True,
    former_versions: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.BACKUP_CHUNKS_AT_ONCE_DEFAULT,
    defer_report: StrPath | None = None,
) -> Created:
    """Like ``create_tar``, but write to a file that only its owner can read. The file appears at ``path`` only when it
    is complete and durable. Also raises AlreadyExists if ``path`` exists, and Conflict if another backup is being
    written to it."""
    check_client(client)
    check_local_path("path", path)
    defer_report = None if defer_report is None else local_path("defer_report", defer_report)
    path = local_backup_path(path)
    started_s = time.monotonic()
    options = BackupOptions(recipients, secrets, former_versions, report, concurrency)
    with translate_disk_full_error(path), create_file_exclusively(path) as stream:
        done = await _write_tar(client, stream, str(path), options)
    raise_if_incomplete(done)
    await report_backup(client, done.backup, path, started_s, defer_report)
    return done
