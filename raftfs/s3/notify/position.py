"""The position of a receiver: a file in the store that says up to which change all was taken.

It includes the last path within an event, so that the notifications for a large directory do not start over. Saves are
rate-limited, and a change to a position file never triggers one.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Final

import msgspec

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.request import Request
from raftfs.client.synchronization.remote_sync import find_cluster_id
from raftfs.models import Bookmark
from raftfs.models.replication import FollowStatus

log = logging.getLogger(__name__)

FOLDER: Final = "/.raftfs+notify"
"""The directory of positions and leases. No bucket can have a ``+`` in its name, so S3 clients cannot reach it."""


class Position(msgspec.Struct, frozen=True, omit_defaults=True):
    """All changes up to ``revision`` are told; of the next event, those of the objects up to the path ``after``.
    ``cluster``: the id of the cluster whose revision it is, as a standby cluster gets the file, too. ``timeline``:
    that of the revision, as a restored backup brings the file into a store with other revisions."""

    cluster: str
    revision: int
    after: str = ""
    timeline: str | None = None

    @property
    def bookmark(self) -> Bookmark:
        return Bookmark(revision=self.revision, timeline=self.timeline)


class PositionFile:
    """The file with the position of the receiver ``name``. ``store``: a client with the endpoint's own token."""

    def __init__(self, store: AsyncClient, name: str) -> None:
        self._store, self._path = store, f"{FOLDER}/{name}.json"
        self._refused_at = 0  # the store took no writes at this revision, so no earlier change is told
        self._was_refused = False  # since the last position was opened

    async def open(self) -> Position:
        """Return the stored position. If there is none that counts here, store a new one first: that of the promotion
        if this cluster was a standby, else the present one. Raises Forbidden if the store takes no writes, and its
        other errors."""
        cluster = await find_cluster_id(self._store)
        while True:
            stored, version = await self._read()
            if stored is not None and stored.cluster == cluster and self._refused_at <= stored.revision:
                with suppress(errors.Diverged):
                    await self._store.bookmark(stored.bookmark)
                    self._was_refused = False
                    return stored
            now = await self._store.bookmark()
            self._refused_at = min(self._refused_at, now.revision)  # it is higher after a rollback
            if self._was_refused or (stored is not None and stored.cluster != cluster):
                now = await self._since_promotion(now)
            position = Position(cluster, now.revision, timeline=now.timeline)
            with suppress(errors.AlreadyExists, errors.PreconditionFailed):  # another endpoint was quicker
                await self._write(position, version=version)
                self._was_refused = False
                if version is not None:
                    log.warning(
                        "the delivery position saved in %s is not part of this cluster's history; notifications "
                        "resume after revision %d",
                        self._path,
                        now.revision,
                    )
                return position

    async def save(self, position: Position, lease: HeldLease) -> None:
        """Store a position. Raises LeaseLost, and as ``open``."""
        await self._write(position, lease=lease)

    async def _since_promotion(self, now: Bookmark) -> Bookmark:
        """Return the position at which this cluster began to accept writes, if it was promoted; else ``now``."""
        with suppress(errors.NoSuchRoute):
            status = await self._store._json(Request("GET", "/v1/follow"), FollowStatus)
            if status.marker is not None and not status.is_read_only:
                return await self._store._bookmark_at(max(status.shown, self._refused_at))
        return now

    async def _read(self) -> tuple[Position | None, int | None]:
        """Return the position in the file, if it has one, and the file's revision, if it exists."""
        try:
            version = (await self._store.stat(self._path)).revision
            data = await self._store.read(self._path)
        except errors.NotFound:
            return None, None
        try:
            return msgspec.json.decode(data, type=Position), version
        except msgspec.MsgspecError:
            return None, version

    async def _write(self, position: Position, *, lease: HeldLease | None = None, version: int | None = None) -> None:
        """Write the file: under a lease, or else only if it still has this ``version`` (None: does not exist)."""
        try:
            await self._store.write(
                self._path, msgspec.json.encode(position) + b"\n", content_type="application/json", parents=True,
                lease=lease, if_match=version, if_absent=lease is None and version is None,
            )  # fmt: skip
        except errors.Forbidden:
            # A position that another endpoint begins after this refusal is not before the revision of ``open``.
            self._was_refused = True
            self._refused_at = position.revision if lease is None else await self._store.revision()
            raise
