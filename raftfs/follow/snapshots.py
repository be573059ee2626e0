"""Snapshot replication: the standby gets a snapshot with the same name and files, at one of its own revisions.
Snapshots are listed after each group of events, so a batch can end at any snapshot taken between those events."""

from __future__ import annotations

import logging
import re
import time
from contextlib import suppress
from typing import Final

from raftfs.backup.pin import pinned_revision
from raftfs.client import AsyncClient
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.errors import AlreadyExists, InvalidRequest, ObjectLocked, Pruned, SnapshotNotFound, UpgradeUnfinished
from raftfs.follow.advice import UPGRADE_THE_TARGET
from raftfs.follow.contents import SourceReader
from raftfs.follow.step import ReplicationStep, undo_unpublished_changes
from raftfs.follow.target import Standby
from raftfs.models import SnapshotEntry
from raftfs.net.tokens import HOLD_PREFIX
from raftfs.revisions import StoreRevision

log = logging.getLogger(__name__)

_ROLE_SNAPSHOT_NAME: Final = re.compile(r"(promoted|unfinished|returned|replaced)-at-r[0-9]+")


async def snapshot_for_role_change(client: AsyncClient, occasion: str, revision: StoreRevision) -> str | None:
    """Snapshot ``revision`` locally, for example on promotion. Return the snapshot's name, or None on failure."""
    name = f"{occasion}-at-r{revision}"
    assert _ROLE_SNAPSHOT_NAME.fullmatch(name)
    try:
        await client.snapshot_create(name, revision=revision)
    except (AlreadyExists, InvalidRequest, Pruned) as error:
        log.warning(
            "could not protect revision %d with a snapshot, so it is subject to normal history retention: %s",
            revision,
            error,
        )
        return None
    return name


async def list_user_snapshots(source: AsyncClient) -> list[SnapshotEntry]:
    """Return the snapshots to replicate, ordered by revision. A standby has its own schedule."""
    found = [one for one in await source.snapshot_list() if not one.scheduled]
    found = [
        one for one in found if not one.name.startswith(HOLD_PREFIX) and not _ROLE_SNAPSHOT_NAME.fullmatch(one.name)
    ]
    return sorted(found, key=lambda one: one.revision)


class SnapshotReplicator:
    def __init__(self, reader: SourceReader, target: Standby) -> None:
        self._reader, self._target = reader, target
        self._handled: dict[str, SnapshotEntry] = {}  # the source's entries at the time they were handled

    async def replicate(self, listed: list[SnapshotEntry], reached: StoreRevision) -> None:
        """Replicate the ``listed`` source snapshots up to ``reached``, the source revision that the standby matches."""
        target, revisions = self._target, {one.name: one.revision for one in listed}
        for name, revision in target.status.copied.snapshots.items():
            if revisions.get(name) != revision:
                with suppress(SnapshotNotFound, ObjectLocked):  # a locked copy stays until it expires
                    await target.client.snapshot_delete(name)
                await self._record_snapshot_state(name, None)
        self._handled = {name: one for name, one in self._handled.items() if name in revisions}
        missing = [one for one in listed if one.revision <= reached and self._handled.get(one.name) != one]
        present = {one.name: one.revision for one in await target.client.snapshot_list()} if missing else {}
        for one in missing:
            if one.name in present and one.name not in target.status.copied.snapshots:
                log.warning(
                    "the snapshot %s is not replicated, because the target has its own snapshot with that name",
                    one.name,
                )
            else:
                await self._record_snapshot_state(one.name, one.revision)
                await self._create_snapshot(one, present.get(one.name))
            self._handled[one.name] = one

    async def _record_snapshot_state(self, name: str, revision: StoreRevision | None) -> None:
        """Record on the standby that a snapshot is replicated or, with ``revision`` None, deleted."""
        copied = self._target.status.copied
        snapshots = {key: value for key, value in (copied.snapshots | {name: revision}).items() if value is not None}
        if snapshots != copied.snapshots:
            await self._target.commit(self._target.marker, copied=copied.model_copy(update={"snapshots": snapshots}))

    async def _create_snapshot(self, entry: SnapshotEntry, present: StoreRevision | None) -> None:
        """Create a source snapshot on the standby. If it exists there (at revision ``present``), update its expiry."""
        target, marker = self._target, self._target.marker
        left_s = None if entry.expires_ms is None else max(1.0, entry.expires_ms / 1000 - time.time())
        try:
            if present is None and entry.revision < (marker.revision or 0):
                await self._rewind_standby_invisibly(entry.revision)
            revision = target.status.newest if present is None else present
            with suppress(ObjectLocked):  # the copy is locked for longer
                if not (entry.locked and await self._try_create_locked(entry.name, revision, left_s)):
                    await target.client.snapshot_create(entry.name, revision=revision, expires_s=left_s)
        except (AlreadyExists, InvalidRequest, Pruned) as error:
            log.warning("the snapshot %s is not replicated: %s", entry.name, error)
        if target.status.is_hidden:
            await undo_unpublished_changes(target, marker)

    async def _try_create_locked(self, name: str, revision: StoreRevision, expires_s: float | None) -> bool:
        try:
            await self._target.client.snapshot_create(name, revision=revision, expires_s=expires_s, locked=True)
        except (InvalidRequest, UpgradeUnfinished) as error:
            reason = error.detail if self._target.status.identity is not None else UPGRADE_THE_TARGET
            log.warning("cannot replicate the lock of the snapshot %s: %s", name, reason)
            return False
        return True

    async def _rewind_standby_invisibly(self, revision: StoreRevision) -> None:
        """Revert the standby to an earlier source revision, unseen by readers, so that it can be snapshotted."""
        source, target = self._reader.source, self._target
        async with pinned_revision(source, revision):
            step = ReplicationStep(self._reader, target, target.marker.revision)
            for root in target.marker.paths:
                await step.add_subtree_differences(RemoteTree(source, revision), root)
            await step.commit_partial_step()
            if step.skipped:
                log.warning("the target's snapshot of revision %d is missing %d files", revision, step.skipped)
