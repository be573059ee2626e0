"""The replicator's handle on a standby cluster. Every transaction replaces the standby marker with a compare-and-set,
so only one of two concurrent replicators or repeated attempts can apply a change."""

import logging
from collections.abc import Collection, Sequence
from typing import Final, Self

from raftfs.client import AsyncClient, Transaction
from raftfs.client.format_check import require_served_format
from raftfs.client.http.request import Request
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import buckets
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.failures import SkippedFileList
from raftfs.errors import NotFound, PreconditionFailed
from raftfs.models.bucket_policy import DeniedReads
from raftfs.models.replication import Copied, DirectoryTimes, FailedPath, FollowStatus, Marker, MarkerChange, Progress

log = logging.getLogger(__name__)

_UNCOMPARED_CHARACTERS_MAX: Final = 32 * 1024  # for all paths, because they are part of a transaction


async def read_status(client: AsyncClient) -> FollowStatus:
    return await client._fetch_json(Request("GET", "/v1/follow"), FollowStatus)


class Standby:
    """A client for a standby cluster, with the cluster's ``status`` as of the last ``reload`` or ``commit``.

    - ``locked_at_source``: the source's directories with object lock, if the standby has any default retention.
    - ``private_buckets``: the buckets that get no public flags for now.
    - ``missing_denials``: what the source's bucket policies deny and the standby's do not, by the bucket's path.
    - ``lost_etags``: what is yet to be added to that field of ``progress``.
    """

    def __init__(self, client: AsyncClient, status: FollowStatus) -> None:
        self.client, self.status = client, status
        self.locked_at_source: list[str] = []
        self.private_buckets = set[str]()
        self.missing_denials: dict[str, DeniedReads] = {}
        self.lost_etags = 0
        self._warned_of = set[str]()  # the reasons why public files are private here

    @classmethod
    async def load(cls, client: AsyncClient) -> Self:
        await require_served_format(client)
        return cls(client, await read_status(client))

    async def reload(self) -> None:
        self.status = await read_status(self.client)

    async def reload_and_verify_marker(self) -> None:
        """Reload the status. Raises PreconditionFailed if the marker was changed, other than by a promotion."""
        version = self.status.version
        await self.reload()
        if self.status.version != version and not self.marker.is_promoted:
            raise PreconditionFailed("another replicator has changed the target's replication position")

    @property
    def marker(self) -> Marker:
        """The standby marker. Raises NotFound if the cluster was never a standby."""
        if self.status.marker is None:
            raise NotFound(f"the cluster {self.status.cluster_id} is not a standby, and never has been")
        return self.status.marker

    @property
    def progress(self) -> Progress:
        """The progress, which is empty unless the client is an administrator."""
        return self.status.progress or Progress()

    async def save_progress(self, **changes: object) -> None:
        """Change fields of ``progress``, unless they have these values already."""
        progress = self.progress.model_copy(update=changes)
        if progress != self.progress:
            await self.commit(self.marker, progress=progress)

    def with_uncompared(self, trees: Collection[str]) -> Progress:
        """Return a copy of ``progress`` which says that all versions in these subtrees must be compared."""
        roots = self.marker.paths
        waiting = [path for path, after in self.progress.uncompared.items() if not after]
        uncompared = self.progress.uncompared | {path: "" for path in trees if not is_replicated(path, waiting)}
        uncompared = {path: after for path, after in uncompared.items() if is_replicated(path, roots)}
        if sum(map(len, uncompared)) > _UNCOMPARED_CHARACTERS_MAX:
            uncompared = dict.fromkeys(roots, "")
        return self.progress.model_copy(update={"uncompared": uncompared})

    async def mark_uncompared(self, trees: Collection[str]) -> None:
        if trees:
            await self.save_progress(uncompared=self.with_uncompared(trees).uncompared)

    def with_own_versions(self, marker: Marker) -> Progress:
        """Return a copy of ``progress`` which says that the versions so far have not come from the marker's source."""
        progress = self.progress.model_copy()
        progress.own_until = self.status.newest
        progress.own_turn = marker.turn
        progress.shared_until = 0
        progress.unshared = []
        progress.promoted_with = {}
        progress.unmerged = []
        return progress

    @property
    def newest_tree(self) -> RemoteTree:
        return RemoteTree(self.client, self.status.newest)

    @property
    def copies_public_flags(self) -> bool:
        return "policies" in self.status.copied.extras

    def has_whole_bucket(self, path: str) -> bool:
        """Return True if the settings that can suspend the public flag of a replicated path are replicated too."""
        return is_replicated(buckets.bucket_of(path) or path, self.marker.paths)

    def may_publish(self, path: str) -> bool:
        """Return True if the copy of a public entry is public too, and warn if it will stay private."""
        if not self.has_whole_bucket(path):
            reason = "only a part of their bucket is replicated, without the settings that limit public access"
        elif not self.copies_public_flags:
            reason = (
                "replicating their flags needs --with policies. Add --compare for the files that are already replicated"
            )
        elif self._lacks_denial(path):
            reason = "they arrive before the bucket policy that denies reading them. --compare adds their flags later"
        else:
            return (buckets.bucket_of(path) or path) not in self.private_buckets
        if reason not in self._warned_of:
            self._warned_of.add(reason)
            log.warning("public files such as %s are private on the target: %s", path, reason)
        return False

    def _lacks_denial(self, path: str) -> bool:
        bucket = buckets.bucket_of(path)
        denied = self.missing_denials.get(bucket or path)
        if denied is None:
            return False
        if bucket is None:  # the bucket's own ACL allows listing
            return bool(denied.prefixes)
        return denied.denies_entry(path.removeprefix(f"{bucket}/"))

    def failures(self) -> SkippedFileList:
        """Return a copy of the list of skipped files."""
        return SkippedFileList(self.marker.paths, self.status.failures or ())

    def copy_marker_with(self, **changes: object) -> Marker:
        return self.marker.model_copy(update=changes)

    def marker_for_revision(self, revision: StoreRevision, time_ms: int | None, timeline: str | None) -> Marker:
        """Return a copy of the marker which says that the standby has fully replicated this source revision."""
        return self.copy_marker_with(revision=revision, time_ms=time_ms, timeline=timeline, goal=None)

    async def commit(
        self,
        marker: Marker,
        txn: Transaction | None = None,
        *,
        is_hidden: bool | None = None,
        copied: Copied | None = None,
        dates: Sequence[tuple[int, int, int]] = (),
        failures: list[FailedPath] | None = None,
        progress: Progress | None = None,
        directories: list[DirectoryTimes] | None = None,
    ) -> None:
        """Commit ``txn`` and the new marker atomically. The status fields ``is_hidden``, ``copied``, ``failures`` and
        ``progress`` are unchanged if None. Raises PreconditionFailed if another replicator has changed the marker."""
        before, txn = self.status, txn or Transaction()
        is_hidden = before.is_hidden if is_hidden is None else is_hidden
        txn.marker = MarkerChange(
            if_match=before.version,
            marker=marker,
            is_hidden=is_hidden,
            copied=copied,
            dates=[*dates],
            failures=failures,
            progress=progress,
            directories=directories,
        )
        newest = (await self.client._commit(txn)).revision
        self.status = before.model_copy(
            update={
                "marker": marker,
                "version": before.version + 1,
                "is_hidden": is_hidden,
                "newest": newest,
                "shown": before.shown if is_hidden else newest,
                "copied": copied or before.copied,
                "is_read_only": is_hidden or not marker.is_promoted,
                "failures": before.failures if failures is None else failures,
                "progress": progress or before.progress,
            }
        )
