"""Frees space on a full standby cluster, using only requests that need no free space."""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

from raftfs.backup.pin import pinned_revision
from raftfs.client import Transaction
from raftfs.client.api.staging import drop_upload
from raftfs.client.http.request import Request
from raftfs.follow.failures import too_long
from raftfs.follow.source_check import versions_at
from raftfs.follow.target import Target
from raftfs.follow.tree_comparison import Side, differences
from raftfs.models import UploadList
from raftfs.models.replication import Marker

_REMOVALS_MAX: Final = 100  # per transaction, so that even the longest paths fit


async def remove_absent(wanted: Side, target: Target, marker: Marker) -> None:
    """Remove the standby's entries that are missing from ``expected``. Each transaction stores ``marker``."""
    asked = Transaction()
    async with pinned_revision(target.client, target.status.newest):
        before = target.side
        for top in marker.paths:
            async with aclosing(differences(wanted, before, top)) as found:
                async for new, old, _ in found:
                    if new is None and old is not None and not too_long(old.path):
                        asked.remove(old.path, recursive=True)
                    if len(asked.operations) >= _REMOVALS_MAX:
                        await target.commit(marker, asked)
                        asked = Transaction()
    if asked.operations:
        await target.commit(marker, asked)


async def delete_ahead(source: Side, target: Target) -> None:
    """Apply the source's deletions before its writes. Unless they are hidden from readers, the standby then matches no
    source revision, so it counts as an incomplete copy until it has caught up."""
    marker = target.marker
    if marker.revision is None or not target.status.is_hidden:
        timeline = (await source.client._bookmark_at(source.revision, marker.bookmark)).timeline
        marker = target.marked(revision=None, time_ms=None, timeline=timeline)
    await remove_absent(source, target, marker.model_copy(update={"goal": source.revision}))


async def drop_obsolete_uploads(source: Side, target: Target) -> None:
    """Delete the uploads that replicators left behind for files that the source no longer has."""
    for top in target.marker.paths:
        after: str | None = ""
        while after is not None:
            listing = Request("GET", "/v1/uploads", query={"path": top, "after": after})
            page = await target.client._json(listing, UploadList)
            for upload in page.uploads:
                if not await versions_at([source], upload.path):
                    await drop_upload(target.client._transport, upload.name)
            after = page.next
