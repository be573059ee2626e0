"""A receiver's delivery position: a file in the store that records the last change delivered.

The position includes the last path within an event, so that the notifications for a large directory do not start over.
Saves are rate-limited, and a change to a position file never triggers another save.
"""

import logging
from contextlib import suppress
from typing import Final

import msgspec

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.request import Request
from raftfs.client.synchronization.remote_sync import fetch_cluster_id
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import Bookmark
from raftfs.models.replication import FollowStatus

log = logging.getLogger(__name__)

STATE_DIRECTORY: Final = "/.raftfs+notify"
"""The directory of positions and leases. Bucket names cannot contain ``+``, so S3 clients cannot reach it."""


class DeliveryPosition(msgspec.Struct, frozen=True, omit_defaults=True):
    """Delivery progress: all changes up to ``revision``, plus the next event's objects up to the path ``after``.
    ``cluster`` and ``timeline`` identify the history that the revision belongs to, because the file is also replicated
    to standby clusters and restored from backups."""

    cluster: str
    revision: StoreRevision
    after: str = ""
    timeline: str | None = None

    @property
    def bookmark(self) -> Bookmark:
        return Bookmark(revision=self.revision, timeline=self.timeline)


class DeliveryPositionFile:
    """The file that stores the position of the receiver ``name``. ``store`` uses the gateway's own token."""

    def __init__(self, store: AsyncClient, name: str) -> None:
        self._store, self._path = store, f"{STATE_DIRECTORY}/{name}.json"
        # The store rejected a write at this revision; earlier changes are skipped.
        self._read_only_revision = StoreRevision(0)
        self._write_was_rejected = False  # since the last successful ``load_or_create``

    async def load_or_create(self) -> DeliveryPosition:
        """Return the stored position. If it is missing or invalid for this cluster, first store a new one: the point of
        promotion on a former standby, otherwise the current revision. Raise Forbidden if writes are rejected."""
        cluster = await fetch_cluster_id(self._store)
        while True:
            stored, version = await self._read()
            if stored is not None and stored.cluster == cluster and self._read_only_revision <= stored.revision:
                with suppress(errors.Diverged):
                    await self._store.history.bookmark(stored.bookmark)
                    self._write_was_rejected = False
                    return stored
            now = await self._store.history.bookmark()
            self._read_only_revision = min(
                self._read_only_revision, now.revision
            )  # a rollback lowers the current revision
            if self._write_was_rejected or (stored is not None and stored.cluster != cluster):
                now = await self._bookmark_at_standby_promotion(now)
            position = DeliveryPosition(cluster, now.revision, timeline=now.timeline)
            with suppress(errors.AlreadyExists, errors.PreconditionFailed):  # another gateway won the race
                await self._write(position, version=version)
                self._write_was_rejected = False
                if version is not None:
                    log.warning(
                        "the delivery position saved in %s is not part of this cluster's history; notifications "
                        "resume after revision %d",
                        self._path,
                        now.revision,
                    )
                return position

    async def save(self, position: DeliveryPosition, lease: HeldLease) -> None:
        """Store a position. Raise LeaseLost if the lease has ended, and Forbidden if writes are rejected."""
        await self._write(position, lease=lease)

    async def _bookmark_at_standby_promotion(self, now: Bookmark) -> Bookmark:
        """Return the point at which this cluster was promoted from standby, or ``now`` if it never was."""
        status = await self._store._fetch_json(Request("GET", "/v1/follow"), FollowStatus)
        if status.marker is not None and not status.is_read_only:
            return await self._store._bookmark_at(max(status.shown, self._read_only_revision))
        return now

    async def _read(self) -> tuple[DeliveryPosition | None, FileRevision | None]:
        """Return the stored position (None if missing or malformed) and the file's revision (None if missing)."""
        try:
            version = (await self._store.stat(self._path)).revision
            data = await self._store.read(self._path)
        except errors.NotFound:
            return None, None
        try:
            return msgspec.json.decode(data, type=DeliveryPosition), version
        except msgspec.MsgspecError:
            return None, version

    async def _write(
        self, position: DeliveryPosition, *, lease: HeldLease | None = None, version: FileRevision | None = None
    ) -> None:
        """Write the file under a lease or, without one, only if its revision is still ``version`` (None: absent)."""
        try:
            await self._store.write(
                self._path,
                msgspec.json.encode(position) + b"\n",
                content_type="application/json",
                parents=True,
                lease=lease,
                if_match=version,
                if_absent=lease is None and version is None,
            )
        except errors.Forbidden:
            # A position that another gateway creates after this rejection cannot precede the revision recorded here.
            self._write_was_rejected = True
            self._read_only_revision = position.revision if lease is None else await self._store.revision()
            raise
