"""Cluster backups: created online, verified offline, and restored into a new or running cluster.

``create`` reads the tree at one revision, its versions, snapshots and configuration (``raftfs.copying.portable``)
through a client, and writes them to a deduplicated backup directory or a tar stream. Data is checked against its digest
on download, on verification and before a restore. Start reading at ``create`` and ``restore``.

Must never happen: an unfinished backup looks finished, a backup mixes two revisions, corrupt data is restored, a
secret is stored in clear text, something is left out that was not meant to be and the call succeeds (``gaps``), or a
restore overwrites a file unless the caller requested it. This package never imports the server.
"""

from raftfs.client.argument_types import check_local_path
from raftfs.client.options import StrPath
from raftfs.copying.backup.archive.manifest import Info
from raftfs.copying.backup.archive.store import BackupDirectory, Source, local_backup_path
from raftfs.copying.backup.archive.tar import TarSource
from raftfs.copying.backup.create import create, create_tar, create_tar_file
from raftfs.copying.backup.report import send_report
from raftfs.copying.backup.restore import restore, restore_paths, restore_secrets
from raftfs.copying.backup.restoring.job import Existing
from raftfs.copying.backup.result import Created, Incomplete, Restored
from raftfs.copying.backup.retention import Policy, Pruned, list_backups, prune
from raftfs.copying.backup.stored_versions import Version, list_versions, read_version
from raftfs.copying.backup.verify import Finding, Report, verify

__all__ = [
    "Created",
    "Existing",
    "Finding",
    "Incomplete",
    "Info",
    "Policy",
    "Pruned",
    "Report",
    "Restored",
    "Source",
    "Version",
    "create",
    "create_tar",
    "create_tar_file",
    "list_backups",
    "list_versions",
    "open_source",
    "prune",
    "read_version",
    "restore",
    "restore_paths",
    "restore_secrets",
    "send_report",
    "verify",
]


def open_source(path: StrPath) -> Source:
    """Open a backup directory or tar file for reading; close it when you are done. While it is open, no other process
    can modify the directory.

    Raises NotFound, InvalidRequest if it is not a backup directory, Conflict if another process is modifying it,
    CorruptData, OSError.
    """
    check_local_path("path", path)
    path = local_backup_path(path)
    return TarSource(path) if path.is_file() else BackupDirectory(path, exclusive=False)
