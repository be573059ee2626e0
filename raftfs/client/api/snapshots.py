"""The methods of ``fs.snapshots`` that take one request. ``synchronization.methods`` adds ``restore``."""

import builtins

from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import named_target
from raftfs.client.time_parsing import Moment
from raftfs.common.revisions import StoreRevision
from raftfs.models import SnapshotEntry, SnapshotList, SnapshotRequest
from raftfs.models.validation import build_model


class SnapshotCatalog[C](Namespace[C]):
    """Creates, lists and deletes snapshots."""

    @call
    async def create(
        self,
        name: str,
        *,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        expires_s: float | None = None,
        locked: bool = False,
        timeout: float | None = None,
    ) -> SnapshotEntry:
        """Create a named snapshot of the whole file tree, as it is now or as it was at ``revision`` or at the time
        ``at``. The ``revision`` of the result remains readable until the snapshot is deleted. The name must not be a
        number or a relative time such as ``1d`` or ``today``, which ``at`` would no longer reach.

        ``expires_s``: delete the snapshot automatically after this many seconds. ``locked``: nobody can delete the
        snapshot or shorten its lifetime, which can be at most 366 days. To lock an existing snapshot or to keep it
        longer, pass its name and its ``revision``. Raises AlreadyExists for any other use of an existing name,
        ObjectLocked and Pruned.
        """
        resolved = await self._client._resolve_revision(revision, at, timeout)
        body = build_model(SnapshotRequest, name=name, revision=resolved, expires_s=expires_s, locked=locked or None)
        return await self._write("POST", "/v1/snapshots", body, SnapshotEntry, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[SnapshotEntry]:
        """Return all snapshots, sorted by name."""
        return (await self._get("/v1/snapshots", SnapshotList, timeout)).snapshots

    @call
    async def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a snapshot, and the old versions that only this snapshot retains. Raises SnapshotNotFound, and
        ObjectLocked for a locked snapshot."""
        await self._delete(named_target("snapshots", name), timeout)
