"""Snapshot replication: the standby gets a snapshot with the same name and files, at one of its own revisions.
Snapshots are listed after each group of events, so a batch can end at any snapshot taken between those events."""

import logging
import re
import time
from contextlib import suppress
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.pin import pinned_revision
from raftfs.copying.portable.configuration_writer import write_snapshot
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication.extras import HAS_OWN, not_selected_reason
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.step import ReplicationStep, undo_unpublished_changes
from raftfs.copying.replication.target import Standby
from raftfs.errors import AlreadyExists, InvalidRequest, ObjectLocked, Pruned, SnapshotNotFound
from raftfs.models import SnapshotEntry
from raftfs.models.configuration import SnapshotRecord

log = logging.getLogger(__name__)

_ROLE_SNAPSHOT_NAME: Final = re.compile(r"(promoted|unfinished|returned|replaced)-at-r[0-9]+")


def role_snapshot_name(occasion: str, revision: int) -> str:
    return f"{occasion}-at-r{revision}"


async def snapshot_for_role_change(client: AsyncClient, occasion: str, revision: StoreRevision) -> str | None:
    """Snapshot ``revision`` locally, for example on promotion. Return the snapshot's name, or None on failure."""
    name = role_snapshot_name(occasion, revision)
    assert _ROLE_SNAPSHOT_NAME.fullmatch(name)
    try:
        await client.snapshots.create(name, revision=revision)
    except (AlreadyExists, InvalidRequest, Pruned) as error:
        log.warning(
            "could not protect revision %d with a snapshot, so it is subject to normal history retention: %s",
            revision,
            error,
        )
        return None
    return name


class SnapshotReplicator:
    """The standby may have a schedule of its own, which uses the same names. So a scheduled snapshot is copied only if
    its name is free, and then belongs to the standby: it expires there, and its deletion is not replicated."""

    def __init__(self, reader: SourceReader, target: Standby) -> None:
        self._reader, self._target = reader, target
        self._handled: dict[str, SnapshotEntry] = {}  # the source's entries at the time they were handled
        self._unselected: list[str] = []
        self._failures: dict[str, Omissions] = {}  # by the name of the snapshot

    @property
    def omissions(self) -> Omissions:
        found = Omissions(one for failures in self._failures.values() for one in failures)
        for name in self._unselected:
            found.add("scheduled snapshot", not_selected_reason("scheduled-snapshots"), name, is_expected=True)
        return found

    async def list_selected(self) -> list[SnapshotEntry]:
        """Return the source's snapshots to replicate, ordered by revision."""
        selected = []
        self._unselected = []
        for one in await self._reader.source.snapshots.list():
            if one.scheduled and "scheduled-snapshots" not in self._target.status.copied.extras:
                self._unselected.append(one.name)
            elif not one.name.startswith(HOLD_PREFIX) and not _ROLE_SNAPSHOT_NAME.fullmatch(one.name):
                selected.append(one)
        return sorted(selected, key=lambda one: one.revision)

    def retry_failures(self) -> None:
        """Have the next ``replicate`` try again, as the standby may have got settings that allow more."""
        for name, failures in self._failures.items():
            if failures:
                self._handled.pop(name, None)

    async def replicate(self, listed: list[SnapshotEntry], reached: StoreRevision) -> None:
        """Replicate the ``listed`` source snapshots up to ``reached``, the source revision that the standby matches."""
        target, revisions = self._target, {one.name: one.revision for one in listed}
        # Only a snapshot that is recorded as copied is ever deleted. Its record goes last, so that an interrupted
        # deletion is repeated.
        for name, revision in target.status.copied.snapshots.items():
            if revisions.get(name) != revision:
                with suppress(SnapshotNotFound, ObjectLocked):  # a locked copy stays until it expires
                    await target.client.snapshots.delete(name)
                await self._record_snapshot_state(name, None)
        self._handled = {name: one for name, one in self._handled.items() if name in revisions}
        self._failures = {name: one for name, one in self._failures.items() if name in revisions}
        missing = [one for one in listed if one.revision <= reached and self._handled.get(one.name) != one]
        present = {one.name: one for one in await target.client.snapshots.list()} if missing else {}
        for one in missing:
            self._failures[one.name] = Omissions()
            await self._replicate_snapshot(one, present.get(one.name))
            self._handled[one.name] = one

    async def _replicate_snapshot(self, entry: SnapshotEntry, present: SnapshotEntry | None) -> None:
        target, failures = self._target, self._failures[entry.name]
        if entry.scheduled:
            if present is None and entry.revision < (target.marker.revision or 0):
                reason = "it is older than the files that the target had"
                failures.add("scheduled snapshot", reason, entry.name, is_expected=True)
            elif present is None:
                await self._create_snapshot(entry, None)
        elif present is not None and entry.name not in target.status.copied.snapshots:
            failures.add("snapshot", HAS_OWN, entry.name, is_expected=True)
        else:
            # Record it first: after an interruption, an unrecorded copy would count as the standby's own.
            await self._record_snapshot_state(entry.name, entry.revision)
            if present is None or _needs_update(present, entry):
                await self._create_snapshot(entry, present)

    async def _record_snapshot_state(self, name: str, revision: StoreRevision | None) -> None:
        """Record on the standby that a snapshot is replicated or, with ``revision`` None, deleted."""
        copied = self._target.status.copied
        snapshots = {key: value for key, value in (copied.snapshots | {name: revision}).items() if value is not None}
        if snapshots != copied.snapshots:
            await self._target.commit(self._target.marker, copied=copied.model_copy(update={"snapshots": snapshots}))

    async def _create_snapshot(self, entry: SnapshotEntry, present: SnapshotEntry | None) -> None:
        """Create a source snapshot on the standby or, if it is ``present``, update its expiry and lock."""
        target, marker, failures = self._target, self._target.marker, self._failures[entry.name]
        if entry.expires_ms is not None and entry.expires_ms <= time.time() * 1000:
            return
        try:
            if present is None and entry.revision < (marker.revision or 0):
                await self._rewind_standby_invisibly(entry.revision)
        except (AlreadyExists, InvalidRequest, Pruned) as error:
            failures.add("snapshot", error.detail, entry.name)
        else:
            revision = target.status.newest if present is None else present.revision
            record = SnapshotRecord(**entry.model_dump(include=set(SnapshotRecord.model_fields)))
            rejections = Omissions()
            is_written = await write_snapshot(target.client, record, revision, rejections)
            what = "snapshot"
            if not is_written and entry.locked:
                unlocked = record.model_copy(update={"locked": False})
                if present is not None or await write_snapshot(target.client, unlocked, revision, Omissions()):
                    what = "snapshot lock"
            for rejection in rejections:
                failures.add(what, rejection.reason, entry.name, is_expected=rejection.is_expected)
        if target.status.is_hidden:
            await undo_unpublished_changes(target, marker)

    async def _rewind_standby_invisibly(self, revision: StoreRevision) -> None:
        """Revert the standby to an earlier source revision, unseen by readers, so that it can be snapshotted."""
        source, target = self._reader.source, self._target
        async with pinned_revision(source, revision):
            # The way there and back leaves versions and delete markers.
            await target.mark_uncompared(target.marker.paths)
            step = ReplicationStep(self._reader, target, target.marker.revision)
            for root in target.marker.paths:
                await step.add_subtree_differences(RemoteTree(source, revision), root)
            await step.commit_partial_step()
            if step.skipped:
                log.warning("the target's snapshot of revision %d is missing %d files", revision, step.skipped)


def _needs_update(copy: SnapshotEntry, entry: SnapshotEntry) -> bool:
    if copy.locked:  # it can only be extended
        return entry.locked and (entry.expires_ms or 0) > (copy.expires_ms or 0)
    return entry.locked or entry.expires_ms != copy.expires_ms
