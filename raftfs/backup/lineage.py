"""Finds out which earlier backups a new one continues.

Digests decide which data is reused, so a backup is correct whatever happened to the store. Retention is different:
after a rollback, the earlier backups may be the only copy of what was lost, and new ones must not displace them.
"""

from __future__ import annotations

from contextlib import suppress

from raftfs.backup.manifest import Head, Reader
from raftfs.backup.store import BackupDirectory
from raftfs.client import AsyncClient
from raftfs.errors import CorruptData, Diverged
from raftfs.models import Bookmark


def newest_heads(target: BackupDirectory) -> list[Head]:
    """Return the head of the newest backup of each history, the newest first. Skips damaged ones. Blocks."""
    heads: dict[str, Head] = {}
    for name in reversed(target.names()):
        with suppress(CorruptData), target.open_manifest(name) as file:
            head = Reader(file, name).head
            heads.setdefault(head.history, head)
    return list(heads.values())


async def find_base(client: AsyncClient, heads: list[Head]) -> Head | None:
    """Return the first of these backups that is part of the store's history; None if none is."""
    for head in heads:
        revision, timeline = head.bookmark or (head.revision, None)
        with suppress(Diverged):
            await client.bookmark(Bookmark(revision=revision, timeline=timeline))
            return head
    return None
