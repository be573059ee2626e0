"""The steps of a failback's merge, of its preview, and of a later merge of what it has preserved."""

import logging
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from typing import Final

from msgspec.structs import replace

from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import feed
from raftfs.copying.replication.batch import is_replicated, outermost_paths, overlap
from raftfs.copying.replication.failback import deletions
from raftfs.copying.replication.failback.access import AccessMerge
from raftfs.copying.replication.failback.changes import iter_changes
from raftfs.copying.replication.failback.merge import FailbackMerge
from raftfs.copying.replication.failback.record import (
    PATH_CHARACTERS_MAX,
    Choice,
    Remainder,
    read_remainder,
    with_record,
)
from raftfs.copying.replication.failback.report import FailbackChange, FailbackReport
from raftfs.copying.replication.failback.selection import Selection, top_level_path
from raftfs.copying.replication.failback.trees import Trees
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.left_out import to_left_out
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE, seize_lease_and_run
from raftfs.copying.replication.snapshots import role_snapshot_name
from raftfs.copying.replication.source_check import is_marker_source
from raftfs.copying.replication.target import Standby
from raftfs.errors import AlreadyExists, Conflict, Forbidden, InvalidRequest, NotFound, Pruned, SnapshotNotFound

log = logging.getLogger(__name__)

_PRESERVED: Final = "unreplicated change"  # its kind in ``Progress.unmerged``


class Failback:
    """The failback of the cluster ``old`` to ``promoted``."""

    def __init__(self, promoted: Standby, old: Standby) -> None:
        self._promoted = promoted
        self._old = old
        self._name = old.status.cluster_id
        self._roots = promoted.marker.paths

    @property
    def is_finished(self) -> bool:
        marker = self._old.status.marker
        return marker is not None and not marker.is_promoted and not marker.is_returning

    async def has_history(self) -> bool:
        """Return False if the old source was restored or rebuilt. Everything that it lacks would count as deleted."""
        marker = self._promoted.marker
        if is_marker_source(marker, self._old.status):
            with suppress(Pruned):
                return await feed.has_marker_revision(self._old.client, marker)
        return False

    def trees(self, returned: StoreRevision, common: StoreRevision | None) -> Trees:
        promoted = self._promoted.client
        common_tree = None if common is None else RemoteTree(promoted, common)
        return Trees(RemoteTree(self._old.client, returned), common_tree, promoted)

    # Reading

    async def select(self, choice: Choice) -> Selection | None:
        """Check a choice without writing anything. Return None if the failback is finished and has left nothing."""
        remainder = None
        if not self.is_finished:
            trees = self.trees(self._old.status.newest, await self._find_common_revision())
        elif remainder := read_remainder(self._old.status):
            if not choice.named and not await _has_snapshot(self._old, remainder.returned):
                return None  # the operator has discarded the changes
            await self._require_snapshots(remainder)
            trees = self.trees(remainder.returned, remainder.common)
        else:
            await self._reject_reversed_roles(choice)
            return None
        earlier = [] if remainder is None else remainder.merged
        if sum(map(len, {*choice.named, *earlier})) > PATH_CHARACTERS_MAX:
            raise InvalidRequest("too many paths are named for this failback: name their directories instead")
        for path in choice.named:
            if not overlap(path, self._roots):
                raise InvalidRequest(f"cannot merge {path}: the replicated paths are {', '.join(self._roots)}")
            if not await trees.old.entry(path) and not await trees.was_deleted(path):
                raise NotFound(f"cannot merge {path}: {self._name} has neither written nor deleted it. See --dry-run")
        return Selection(trees, choice, remainder)

    async def _reject_reversed_roles(self, choice: Choice) -> None:
        """After a switchover, the writable cluster is the one with the preserved changes."""
        remainder = read_remainder(self._promoted.status)
        if remainder is None or not any(map(remainder.may_have_changes_in, choice.named)):
            return
        if await _has_snapshot(self._promoted, remainder.returned):
            raise Conflict(
                f"{self._name} has nothing to merge, and the changes that {self._promoted.status.cluster_id} has "
                "preserved cannot be merged since it became the source again: download them from it with "
                f"`raftfs get --revision {role_snapshot_name('returned', remainder.returned)}`"
            )

    async def _find_common_revision(self) -> StoreRevision | None:
        if not await self.has_history():
            return None
        tree = RemoteTree(self._promoted.client, self._promoted.status.shown)
        if await _has_snapshot(self._promoted, tree.revision):
            return tree.revision
        try:
            for root in self._roots:
                async for _ in tree.entries(root):
                    pass
        except Pruned:
            return None
        return tree.revision

    async def _require_snapshots(self, remainder: Remainder) -> None:
        returned = role_snapshot_name("returned", remainder.returned)
        if not await _has_snapshot(self._old, remainder.returned):
            raise Conflict(
                f"the snapshot {returned} of {self._name}, which preserved its unreplicated changes, was deleted: "
                "look for the files there with `raftfs history`"
            )
        if remainder.common is not None and not await _has_snapshot(self._promoted, remainder.common):
            raise Conflict(
                f"the changes of {self._name} are unknown, because the other cluster's snapshot "
                f"{role_snapshot_name('promoted', remainder.common)} was deleted: download the files from {self._name} "
                f"with `raftfs get --revision {returned}`"
            )

    async def preview(self, choice: Choice, on_change: Callable[[FailbackChange], object]) -> None:
        selection = await self.select(choice)
        if selection is None:
            return
        if selection.remainder is None:
            await self.merge_revocations(selection, FailbackReport(self._name, on_change), dry_run=True)
        await self._list_changes(selection, on_change)

    async def _list_changes(self, selection: Selection, on_change: Callable[[FailbackChange], object]) -> None:
        for top in self._pending_paths(selection):
            async with aclosing(iter_changes(selection, top)) as changes:
                async for change in changes:
                    on_change(change)

    def _pending_paths(self, selection: Selection) -> Sequence[str]:
        if selection.remainder is None:
            return self._roots
        return [part for top in selection.remainder.preserved for part in overlap(top, self._roots)]

    # Merging

    async def merge_revocations(self, selection: Selection, report: FailbackReport, *, dry_run: bool = False) -> None:
        """Repeat on the promoted cluster what the old source has revoked, and report what comes back nevertheless."""
        promoted = self._promoted
        returning = self._old.client
        marker = promoted.marker
        # Credentials are replicated ahead of the files, even if the initial copy was never completed.
        was_copying = is_marker_source(marker, self._old.status) and marker.revision is None and marker.turn > 0
        is_continuous = was_copying or await self.has_history()
        access = AccessMerge(selection, promoted.status, report, is_continuous=is_continuous, dry_run=dry_run)
        await access.run(returning, self._roots)
        if is_continuous:
            await deletions.report_deleted_versions(returning, promoted.client, promoted.status, report)
            await deletions.report_deleted_snapshots(returning, promoted.client, promoted.status, report)

    async def merge_files(self, reader: SourceReader, selection: Selection, report: FailbackReport) -> Remainder | None:
        """Merge the selected changes. Preserve, report and return the others. ``reader`` reads the old source."""
        trees = selection.trees
        merge = FailbackMerge(reader, selection, self._name)
        await merge.run(self._pending_paths(selection))

        merged = [*(selection.named - merge.incomplete)]
        if selection.remainder is not None:
            merged += selection.remainder.merged
        common = None if trees.common is None else trees.common.revision
        candidates = Remainder(trees.old.revision, common, outermost_paths(merge.unmerged), merged)
        preserved = await self._report_preserved(Selection(trees, Choice(), candidates), report)
        if not preserved:
            return None

        if selection.remainder is None:  # the caller is about to replace the old source's files
            await _keep_revision(self._old, "returned", trees.old.revision)
            if common is not None:
                await _keep_revision(self._promoted, "promoted", common)
        if sum(map(len, preserved)) > PATH_CHARACTERS_MAX:
            preserved = self._roots
        merged = [path for path in outermost_paths(merged) if is_replicated(path, preserved)]
        return replace(candidates, preserved=preserved, merged=merged)

    async def _report_preserved(self, selection: Selection, report: FailbackReport) -> list[str]:
        """Return the top-level paths that have such changes."""
        snapshot = role_snapshot_name("returned", selection.trees.old.revision)
        reason = (
            f"preserved in the snapshot {snapshot} of {self._name}. Repeat the failback with --dry-run for the list, "
            "or with --merge PATH to merge some"
        )
        tops = set[str]()

        def add(change: FailbackChange) -> None:
            log.warning("NOT merged: %s", change)
            report.unmerged.add(_PRESERVED, reason, change.name)
            tops.add(top_level_path(change.name))

        await self._list_changes(selection, add)
        return outermost_paths(tops)

    async def merge_preserved(self, reader: SourceReader, choice: Choice) -> None:
        """Merge named paths after the failback has finished. Replication continues meanwhile."""
        selection = await self.select(choice)
        if selection is None:
            log.info("the last failback of %s has left no changes to merge", self._name)
            return
        report = FailbackReport(self._name)
        remainder = await self.merge_files(reader, selection, report)

        async def save() -> None:
            await self._old.reload()
            if not self.is_finished or read_remainder(self._old.status) not in (selection.remainder, remainder):
                raise Conflict(f"another command has changed the failback of {self._name} meanwhile: repeat this one")
            progress = with_record(self._old.progress, remainder)
            others = [one for one in progress.unmerged if one.what != _PRESERVED]
            await self._old.save_progress(copies=progress.copies, unmerged=others + to_left_out(report.unmerged))

        await seize_lease_and_run(self._old.client, REPLICATOR_LEASE, save)
        await self.release_common_tree(remainder)

    async def release_common_tree(self, remainder: Remainder | None) -> None:
        """Delete the snapshot of the promotion, unless a later merge needs it."""
        if remainder is None or remainder.common is None:
            with suppress(SnapshotNotFound, Forbidden):
                await self._promoted.client.snapshots.delete(
                    role_snapshot_name("promoted", self._promoted.status.shown)
                )


async def _has_snapshot(site: Standby, revision: StoreRevision) -> bool:
    return any(one.revision == revision for one in await site.client.snapshots.list())


async def _keep_revision(site: Standby, occasion: str, revision: StoreRevision) -> None:
    name = role_snapshot_name(occasion, revision)
    try:
        await site.client.snapshots.create(name, revision=revision)
    except (AlreadyExists, InvalidRequest) as error:
        raise Conflict(
            f"the unmerged changes need the snapshot {name} of {site.status.cluster_id}, which cannot be created: "
            f"{error.detail}. Delete a snapshot there, and repeat the failback"
        ) from None
