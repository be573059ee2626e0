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
from raftfs.errors import AlreadyExists, InvalidRequest, Pruned, SnapshotNotFound
from raftfs.follow.contents import Link
from raftfs.follow.step import Step, undo_hidden
from raftfs.follow.target import Target
from raftfs.follow.tree_comparison import Side
from raftfs.models import SnapshotEntry
from raftfs.net.tokens import HOLD_PREFIX

log = logging.getLogger(__name__)

_OWN: Final = re.compile(r"(promoted|unfinished|returned|replaced)-at-r[0-9]+")


async def keep(client: AsyncClient, occasion: str, revision: int) -> str | None:
    """Create an unreplicated snapshot for a change of roles. Return its name, or None if it cannot be created."""
    name = f"{occasion}-at-r{revision}"
    assert _OWN.fullmatch(name)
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


async def list_travelling(source: AsyncClient) -> list[SnapshotEntry]:
    """Return the snapshots to replicate, ordered by revision."""
    found = await source.snapshot_list()
    found = [one for one in found if not one.name.startswith(HOLD_PREFIX) and not _OWN.fullmatch(one.name)]
    return sorted(found, key=lambda one: one.revision)


class Snapshots:
    """Creates and deletes snapshots on the standby to match the source."""

    def __init__(self, link: Link, target: Target) -> None:
        self._link, self._target = link, target
        self._done: dict[str, SnapshotEntry] = {}  # the source's entries at the time they were handled

    async def follow(self, wanted: list[SnapshotEntry], reached: int) -> None:
        """Replicate the ``listed`` source snapshots up to ``reached``, the source revision that the standby matches."""
        target, revisions = self._target, {one.name: one.revision for one in wanted}
        for name, revision in target.status.copied.snapshots.items():
            if revisions.get(name) != revision:
                with suppress(SnapshotNotFound):
                    await target.client.snapshot_delete(name)
                await self._note(name, None)
        self._done = {name: one for name, one in self._done.items() if name in revisions}
        missing = [one for one in wanted if one.revision <= reached and self._done.get(one.name) != one]
        present = {one.name: one.revision for one in await target.client.snapshot_list()} if missing else {}
        for one in missing:
            if one.name in present and one.name not in target.status.copied.snapshots:
                log.warning(
                    "the snapshot %s is not replicated, because the target has its own snapshot with that name",
                    one.name,
                )
            else:
                await self._note(one.name, one.revision)
                await self._make(one, present.get(one.name))
            self._done[one.name] = one

    async def _note(self, name: str, revision: int | None) -> None:
        """Record on the standby that a snapshot is replicated or, with ``revision`` None, deleted."""
        copied = self._target.status.copied
        snapshots = {key: value for key, value in (copied.snapshots | {name: revision}).items() if value is not None}
        if snapshots != copied.snapshots:
            await self._target.commit(self._target.marker, copied=copied.model_copy(update={"snapshots": snapshots}))

    async def _make(self, one: SnapshotEntry, present: int | None) -> None:
        """Create a snapshot on the standby. If it exists already, at revision ``present``, only update its expiry."""
        target, marker = self._target, self._target.marker
        left_s = None if one.expires_ms is None else max(1.0, one.expires_ms / 1000 - time.time())
        try:
            if present is None and one.revision < (marker.revision or 0):
                await self._go_back_to(one.revision)
            revision = target.status.newest if present is None else present
            await target.client.snapshot_create(one.name, revision=revision, expires_s=left_s)
        except (AlreadyExists, InvalidRequest, Pruned) as error:
            log.warning("the snapshot %s is not replicated: %s", one.name, error)
        if target.status.is_hidden:
            await undo_hidden(target, marker)

    async def _go_back_to(self, revision: int) -> None:
        """Rewind the standby to an earlier source revision, hidden from readers."""
        source, target = self._link.source, self._target
        async with pinned_revision(source, revision):
            step = Step(self._link, target, target.marker.revision)
            for top in target.marker.paths:
                await step.add_tree(Side(source, revision), top)
            await step.save()
            if step.skipped:
                log.warning("the target's snapshot of revision %d is missing %d files", revision, step.skipped)
