"""Frees space on a full standby cluster, using only requests that need no free space."""

from contextlib import aclosing
from typing import Final

from raftfs.client import Transaction
from raftfs.client.http.request import Request
from raftfs.client.http.uploading.private_uploads import discard_uploads
from raftfs.client.synchronization.tree_comparison import RemoteTree, diff_trees
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.replication.failures import path_too_long_message
from raftfs.copying.replication.files.locked_directories import ObjectLockDirectories
from raftfs.copying.replication.source_check import file_versions_at
from raftfs.copying.replication.target import Standby
from raftfs.models import UploadList
from raftfs.models.replication import Marker

_REMOVALS_MAX: Final = 100  # per transaction, so that even the longest paths fit


async def remove_extraneous(expected: RemoteTree, target: Standby, marker: Marker) -> None:
    """Remove the standby's entries that are missing from ``expected``. Each transaction stores ``marker``."""
    txn = Transaction()
    async with pinned_revision(target.client, target.status.newest):
        before = target.newest_tree
        locked = ObjectLockDirectories(before)
        for root in marker.paths:
            async with aclosing(diff_trees(expected, before, root)) as found:
                async for new, old, _ in found:
                    if new is not None or old is None or path_too_long_message(old.path):
                        continue
                    async with aclosing(locked.plan_removal(old)) as removals:
                        async for path in removals:
                            txn.remove(path, recursive=True)
                            if len(txn.operations) >= _REMOVALS_MAX:
                                await target.commit(marker, txn)
                                txn = Transaction()
    if txn.operations:
        await target.commit(marker, txn)


async def apply_deletions_first(source: RemoteTree, target: Standby) -> None:
    """Delete the standby's files that the source no longer has, to free space for pending writes. If readers can see
    these deletions, the standby matches no source revision, so it counts as incomplete until it has caught up."""
    marker = target.marker
    if marker.revision is None or not target.status.is_hidden:
        timeline = (await source.client._bookmark_at(source.revision, marker.bookmark)).timeline
        marker = target.copy_marker_with(revision=None, time_ms=None, timeline=timeline)
    await remove_extraneous(source, target, marker.model_copy(update={"goal": source.revision}))


async def drop_obsolete_uploads(source: RemoteTree, target: Standby) -> None:
    """Delete the uploads that replicators left behind for files that the source no longer has."""
    for root in target.marker.paths:
        after: str | None = ""
        while after is not None:
            listing = Request("GET", "/v1/uploads", query={"path": root, "after": after})
            page = await target.client._fetch_json(listing, UploadList)
            for upload in page.uploads:
                if not await file_versions_at([source], upload.path):
                    await discard_uploads(target.client._transport, [upload.name])
            after = page.next
