"""Determines which earlier backup a new backup descends from.

Only a backup from the store's own history can be the base of an incremental one. Retention depends on the lineage too:
after a rollback, earlier backups may be the only copy of the lost data, and new ones must not displace them.
"""

from contextlib import suppress
from typing import NamedTuple

from raftfs.client import AsyncClient
from raftfs.copying.backup.archive.manifest import HeaderLine, ManifestReader
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.errors import CorruptData, Diverged
from raftfs.models import Bookmark


class EarlierBackup(NamedTuple):
    name: str
    header: HeaderLine


def newest_backup_per_history(target: BackupDirectory) -> list[EarlierBackup]:
    """Return the newest backup of each history (a period between rollbacks of the store), newest first. Skips corrupt
    manifests. Blocks."""
    newest: dict[str, EarlierBackup] = {}
    for name in reversed(target.names()):
        with suppress(CorruptData), target.open_manifest(name) as file:
            head = ManifestReader(file, name).header
            newest.setdefault(head.history, EarlierBackup(name, head))
    return list(newest.values())


async def find_base_backup(client: AsyncClient, candidates: list[EarlierBackup]) -> EarlierBackup | None:
    """Return the first of the ``candidates`` whose backed-up revision has not been rolled back, or None."""
    for earlier in candidates:
        revision, timeline = earlier.header.bookmark or (earlier.header.revision, None)
        with suppress(Diverged):
            await client.history.bookmark(Bookmark(revision=revision, timeline=timeline))
            return earlier
    return None
