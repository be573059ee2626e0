"""Determines which earlier backup a new backup descends from.

Digests decide which data is reused, so a backup is correct whatever happened to the store. Retention does depend on the
lineage: after a rollback, earlier backups may be the only copy of the lost data, and new ones must not displace them.
"""

from __future__ import annotations

from contextlib import suppress

from raftfs.backup.manifest import HeaderLine, ManifestReader
from raftfs.backup.store import BackupDirectory
from raftfs.client import AsyncClient
from raftfs.errors import CorruptData, Diverged
from raftfs.models import Bookmark


def newest_header_per_history(target: BackupDirectory) -> list[HeaderLine]:
    """Return the header of the newest backup of each history (a period between rollbacks of the store), newest first.
    Skips corrupt manifests. Blocks."""
    heads: dict[str, HeaderLine] = {}
    for name in reversed(target.names()):
        with suppress(CorruptData), target.open_manifest(name) as file:
            head = ManifestReader(file, name).header
            heads.setdefault(head.history, head)
    return list(heads.values())


async def find_base_backup(client: AsyncClient, heads: list[HeaderLine]) -> HeaderLine | None:
    """Return the first of the headers ``heads`` whose backed-up revision has not been rolled back, or None."""
    for head in heads:
        revision, timeline = head.bookmark or (head.revision, None)
        with suppress(Diverged):
            await client.bookmark(Bookmark(revision=revision, timeline=timeline))
            return head
    return None
