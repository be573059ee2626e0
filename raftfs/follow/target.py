"""A cluster as the target of a replicator. Each of its transactions requires the marker that the replicator has read,
and replaces it; so of two replicators, or two attempts, only one makes a change."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Self

from raftfs.client import AsyncClient, Transaction
from raftfs.client.http.request import Request
from raftfs.errors import NoSuchRoute, NotFound, PreconditionFailed, UpgradeUnfinished
from raftfs.follow.failures import FailureList
from raftfs.follow.tree_comparison import Side
from raftfs.models.replication import Copied, FailedPath, FollowStatus, Marker, MarkerChange


async def read_status(client: AsyncClient) -> FollowStatus:
    """Return a cluster's marker, and the reports about it as a source and as a target."""
    try:
        return await client._json(Request("GET", "/v1/follow"), FollowStatus)
    except NoSuchRoute:
        raise UpgradeUnfinished(
            f"{client.options.endpoints[0]} runs a raftfs release that does not support asynchronous replication: "
            "upgrade it"
        ) from None


class Target:
    """A cluster, and its ``status`` as of the last ``reload`` or ``commit``."""

    def __init__(self, client: AsyncClient, status: FollowStatus) -> None:
        self.client, self.status = client, status

    @classmethod
    async def load(cls, client: AsyncClient) -> Self:
        return cls(client, await read_status(client))

    async def reload(self) -> None:
        self.status = await read_status(self.client)

    async def reload_own(self) -> None:
        """Raises PreconditionFailed if another replicator has changed the marker, and not by a promotion."""
        version = self.status.version
        await self.reload()
        if self.status.version != version and not self.marker.is_promoted:
            raise PreconditionFailed("another replicator has changed the target's replication position")

    @property
    def marker(self) -> Marker:
        """Raises NotFound if the cluster has none."""
        if self.status.marker is None:
            raise NotFound(f"the cluster {self.status.cluster_id} is not a standby, and never has been")
        return self.status.marker

    @property
    def side(self) -> Side:
        """The tree with all hidden changes."""
        return Side(self.client, self.status.newest)

    def failures(self) -> FailureList:
        """Return a copy of the list of skipped files."""
        return FailureList(self.marker.paths, self.status.failures or ())

    def marked(self, **changes: object) -> Marker:
        """Return the marker with other values."""
        return self.marker.model_copy(update=changes)

    def reached(self, revision: int, time_ms: int | None, timeline: str | None) -> Marker:
        """Return the marker at the end of a step."""
        return self.marked(revision=revision, time_ms=time_ms, timeline=timeline, goal=None)

    async def commit(
        self, marker: Marker, asked: Transaction | None = None, *, is_hidden: bool | None = None,
        copied: Copied | None = None, dates: Sequence[tuple[int, int, int]] = (),
        failures: list[FailedPath] | None = None,
    ) -> None:  # fmt: skip
        """Replace the marker, together with these changes. ``is_hidden``, ``copied``, ``failures``: None leaves it as
        it is. Raises PreconditionFailed if another replicator has changed the marker."""
        before, asked = self.status, asked or Transaction()
        is_hidden = before.is_hidden if is_hidden is None else is_hidden
        asked.marker = MarkerChange(
            if_match=before.version, marker=marker, is_hidden=is_hidden, copied=copied, dates=[*dates],
            failures=failures,
        )  # fmt: skip
        newest = (await self.client.commit(asked)).revision
        self.status = before.model_copy(update={
            "marker": marker, "version": before.version + 1, "is_hidden": is_hidden, "newest": newest,
            "shown": before.shown if is_hidden else newest, "copied": copied or before.copied,
            "is_read_only": is_hidden or not marker.is_promoted,
            "failures": before.failures if failures is None else failures,
        })  # fmt: skip
