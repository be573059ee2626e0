"""The operations on a source and its standby: replication, promotion (failover), failback and switchover."""

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.protocol.replication import IDENTITY_SEPARATOR
from raftfs.copying.portable.permissions import is_admin
from raftfs.copying.replication import advice, snapshots
from raftfs.copying.replication.bandwidth_limit import BandwidthLimiter, ScheduledRateLimit
from raftfs.copying.replication.batch import normalize_roots, outermost_paths
from raftfs.copying.replication.extras import ExtrasRequest
from raftfs.copying.replication.failback.access import fingerprint_configuration
from raftfs.copying.replication.failback.procedure import Failback
from raftfs.copying.replication.failback.record import Choice, read_choice, require_merged, with_record
from raftfs.copying.replication.failback.report import FailbackChange
from raftfs.copying.replication.failures import count_skipped_files
from raftfs.copying.replication.feed import has_marker_revision
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.files.step import undo_unpublished_changes
from raftfs.copying.replication.free_space import remove_extraneous
from raftfs.copying.replication.lag import report_lag, report_name
from raftfs.copying.replication.replicator import StandbyReplicator
from raftfs.copying.replication.retry_loop import REPLICATOR_LEASE, retry, seize_lease_and_run
from raftfs.copying.replication.source_check import is_marker_source, is_restored_copy
from raftfs.copying.replication.target import Standby, read_status
from raftfs.errors import (
    Conflict,
    Forbidden,
    InvalidRequest,
    NotFound,
    PreconditionFailed,
    SnapshotNotFound,
    StorageFull,
    TooLarge,
)
from raftfs.models.replication import Marker

log = logging.getLogger(__name__)

_DEFAULT_JOBS: Final = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT


async def follow(
    source: AsyncClient,
    target: AsyncClient,
    tops: Iterable[StorePath] = ("/",),
    *,
    rates: Sequence[ScheduledRateLimit] = (),
    jobs: int = _DEFAULT_JOBS,
    extras: Collection[str] | None = None,
    compare: bool = False,
    once: bool = False,
    change_paths: bool = False,
    reseed: bool = False,
    delete_before: bool = False,
    without: Collection[str] = (),
) -> Marker:
    """Replicate the paths ``tops`` from ``source`` to ``target`` until the target is promoted, then return its marker.
    Wait while another replicator holds the lease or a cluster is unreachable.

    - ``rates``: bandwidth limits for file contents. ``jobs``: the number of concurrent transfers.
    - ``extras``: which of "bindings", "personal-keys", "policies", "quotas", "scheduled-snapshots", "settings",
      "shares" and "tokens" to replicate as well, or "all". None keeps the previous choice; a new standby gets all.
      ``without``: replicate all of them except these.
    - ``compare``: start by comparing the trees, accepting that the source has lost changes.
    - ``once``: return when the target has caught up with the source's current revision, or raise an error that has
      persisted for 30 seconds. ``count_missing`` then tells whether the standby is complete.
    - ``change_paths``: replace the replicated paths. Files at dropped paths remain and become writable.
    - ``reseed``: replace the target's files, wherever they came from. A snapshot preserves them.
    - ``delete_before``: apply the source's deletions first, to free space on a full target.

    Raises Conflict if both are the same cluster, if the target has its own files at these paths or replicates another
    cluster or other paths, or with ``once`` if it is promoted and lacks changes. Raises Diverged if the source has lost
    changes, and errors that a retry cannot resolve, such as Forbidden.
    """
    requested = ExtrasRequest(extras, without)
    if compare + change_paths + reseed + delete_before > 1:
        raise InvalidRequest("choose only one of compare, change_paths, reseed and delete_before")
    chosen, reader = normalize_roots(tops), SourceReader(source, BandwidthLimiter(rates), jobs)
    standby = await retry(lambda: Standby.load(target), is_limited=once)
    await retry(lambda: _require_admin(target), is_limited=once)
    if secret := sorted({"bindings", "personal-keys", "shares", "tokens"}.intersection(extras or ())):
        await retry(lambda: _require_admin(source, f"replicate {' and '.join(secret)}"), is_limited=once)
    replicator = StandbyReplicator(reader, standby, chosen, requested, accepts_loss=compare)
    first = None
    if change_paths:
        first = replicator.enrollment.change_replicated_paths
    elif delete_before:
        first = replicator.apply_deletions_first
    await replicator.follow(once=once, reseed=reseed, first=first)
    return standby.marker


async def _require_admin(cluster: AsyncClient, purpose: str = "change the replication state") -> None:
    """Raise Forbidden up front, rather than on the first change, if the client is no administrator."""
    if not await is_admin(cluster):
        me = await cluster.auth.whoami()
        raise Forbidden(
            f"cannot {purpose}: "
            f"this requires the permission admin:/ at {cluster.options.endpoints[0]}, which {me.name} does not have"
        )


async def promote(target: AsyncClient) -> Marker:
    """Make a standby writable, and return its marker, which shows how far it has replicated. No replicator can change
    the cluster afterwards, even one that is still running. The source need not be available. An unfinished step is
    undone, and preserved in a snapshot. Raises NotFound if the cluster was never a standby."""
    standby = await Standby.load(target)
    while standby.marker and standby.status.is_read_only:
        try:
            await _attempt_promotion(standby)
        except PreconditionFailed as error:
            log.info("repeating the promotion, because a replicator has changed the target: %s", error)
        await standby.reload()
    if failures := standby.status.failures:
        log.warning(
            "replication skipped %d files, which are missing or outdated on this cluster", count_skipped_files(failures)
        )
    return standby.marker


async def _attempt_promotion(standby: Standby) -> None:
    marker = standby.copy_marker_with(is_promoted=True, is_returning=False, goal=None)
    if marker.revision is None and (standby.marker.is_returning or standby.status.is_hidden):  # abandons the failback
        marker.turn = 0
    digests = await fingerprint_configuration(standby.client)
    progress = standby.progress.model_copy(update={"promoted_with": digests})
    try:
        await standby.commit(marker, progress=progress)
    except StorageFull, TooLarge:  # without the digests, a failback merges less and reports more
        await standby.commit(marker)
    if standby.status.is_hidden:
        await standby.reload_and_verify_marker()
        snapshot = await snapshots.snapshot_for_role_change(standby.client, "unfinished", standby.status.newest)
        log.warning(
            "rolling back a partially replicated change%s",
            f"; the snapshot {snapshot} preserves it" if snapshot else "",
        )
        try:
            await remove_extraneous(RemoteTree(standby.client, standby.status.shown), standby, marker)  # needs no space
            await undo_unpublished_changes(standby, marker)
        except StorageFull as error:
            raise advice.too_full_to_promote_error(standby.client, snapshot, error) from None
    if marker.revision is not None:
        await snapshots.snapshot_for_role_change(standby.client, "promoted", standby.status.shown)


async def detach(target: AsyncClient, source: AsyncClient | None = None) -> Marker:
    """End replication permanently: promote the standby, delete its failback snapshot, and delete the lag reports on
    both clusters. The source stays writable. Raises NotFound, or Conflict if ``source`` is the wrong cluster."""
    standby = await Standby.load(target)
    if source is not None and not is_marker_source(standby.marker, status := await read_status(source)):
        raise advice.source_mismatch_error(
            advice.FollowArgs.from_clients(source, target, standby.marker.paths), standby.marker, status
        )
    marker = await promote(target)
    for snapshot in await target.snapshots.list():
        if snapshot.name == snapshots.role_snapshot_name("promoted", snapshot.revision):
            with suppress(SnapshotNotFound):
                await target.snapshots.delete(snapshot.name)
    name = standby.status.cluster_id
    await report_lag(target, marker.source, name, None)
    if source is not None:
        for one in {name, report_name(name, standby.status.identity)}:
            await report_lag(source, marker.source, one, None)
    return marker


async def fail_back(
    source: AsyncClient,
    target: AsyncClient,
    *,
    force: bool = False,
    merge: Iterable[StorePath] = (),
    auto_merge: bool = True,
    rates: Sequence[ScheduledRateLimit] = (),
    jobs: int = _DEFAULT_JOBS,
) -> list[str]:
    """Make the old source (``target``) a read-only standby of the promoted ``source``, and return the replicated paths.
    ``follow`` then merges the target's revocations, and its unreplicated changes outside buckets, into the source. A
    snapshot preserves the other changes. This needs ``admin:/`` on both clusters.

    - ``merge``: also merge the changes at and below these paths. If the failback has finished, this call merges them
      itself, with the ``rates`` and ``jobs`` of ``follow``.
    - ``auto_merge``: if False, merge only revocations and the paths ``merge``.

    The target stores both choices, so they also apply when an interrupted failback is repeated without them.

    Raises Conflict unless ``source`` was promoted last and ``target`` is its former source, a restored copy of that
    cluster, or empty. With ``force``, ``target`` may be any cluster. Raises NotFound for an unknown path.
    """
    named = _normalize_named_paths(merge)
    promoted, standby = await _load_for_failback(source, target, force=force)
    failback = Failback(promoted, standby)
    choice = _complete_choice(standby, named, auto_merge=auto_merge)
    if failback.is_finished:
        if named:
            await failback.merge_preserved(SourceReader(target, BandwidthLimiter(rates), jobs), choice)
            require_merged(standby.status, named)
        return standby.marker.paths
    if named:
        await failback.select(choice)  # rejects a mistyped path before anything changes
    if not _is_standby(standby):
        await _demote(promoted, standby, choice)
    elif choice != read_choice(standby.status):
        await seize_lease_and_run(target, REPLICATOR_LEASE, lambda: _change_choice(standby, choice))
    return standby.marker.paths


async def preview_failback(
    source: AsyncClient,
    target: AsyncClient,
    on_change: Callable[[FailbackChange], object],
    *,
    force: bool = False,
    merge: Iterable[StorePath] = (),
    auto_merge: bool = True,
) -> None:
    """Call ``on_change`` for each unreplicated change of ``target``, with what ``fail_back`` would do with it. After a
    failback, these are the changes that it has preserved. This writes to neither cluster."""
    promoted, standby = await _load_for_failback(source, target, force=force)
    choice = _complete_choice(standby, _normalize_named_paths(merge), auto_merge=auto_merge)
    await Failback(promoted, standby).preview(choice, on_change)


async def _load_for_failback(source: AsyncClient, target: AsyncClient, *, force: bool) -> tuple[Standby, Standby]:
    promoted = await Standby.load(source)
    standby = await Standby.load(target)
    if promoted.status.is_read_only:
        raise advice.source_not_promoted_error(advice.FollowArgs.from_clients(source, target), promoted.status)
    await _require_admin(source)
    await _require_admin(target)
    await _check_demotion(promoted, standby, force=force)
    return promoted, standby


def _normalize_named_paths(merge: Iterable[StorePath]) -> list[str]:
    """A string's characters, or an empty path, would name the root and thus merge every bucket."""
    named = list(merge)
    if isinstance(merge, str) or "" in named:
        raise InvalidRequest("specify a list of paths to merge, none of which is empty")
    return outermost_paths(map(paths.normalize, named))


def _complete_choice(old: Standby, named: list[str], *, auto_merge: bool) -> Choice:
    stored = read_choice(old.status)
    return Choice(named or stored.named, auto_merge and stored.auto_merge)


async def _change_choice(old: Standby, choice: Choice) -> None:
    await old.reload()
    if not old.marker.is_returning:
        raise Conflict("the failback has just ended with its earlier options: repeat this command")
    await old.commit(old.marker, progress=with_record(old.progress, choice))


def _is_standby(cluster: Standby) -> bool:
    return cluster.status.marker is not None and not cluster.marker.is_promoted


async def _demote_old_source(new: Standby, old: Standby, *, force: bool = False) -> None:
    await _check_demotion(new, old, force=force)
    if not _is_standby(old):
        await _demote(new, old, Choice())


async def _check_demotion(new: Standby, old: Standby, *, force: bool) -> None:
    """Raise Conflict unless ``old`` is a standby of ``new``, or may become one."""
    request, present = advice.FollowArgs.from_clients(new.client, old.client), old.status.marker
    if new.status.cluster_id == old.status.cluster_id:
        raise advice.same_cluster_id_error(new.status.cluster_id)
    if new.status.marker is None:
        raise advice.never_a_standby_error(request, new.status, old.status)
    if present is not None and not present.is_promoted:
        if not is_marker_source(present, new.status):
            raise advice.standby_of_other_source_error(request, old.status, present)
        return
    if present is not None and is_marker_source(present, new.status) and present.turn >= new.marker.turn:
        raise advice.target_promoted_later_error(request, new.status, old.status)
    if not force and not await _is_old_source(new, old):
        raise advice.not_the_former_source_error(request, new.status, new.marker, old.status)


async def _demote(new: Standby, old: Standby, choice: Choice) -> None:
    """Give ``old`` a marker that makes it a standby of ``new``, with a failback merge pending. The ``choice`` is part
    of the same commit, because a waiting replicator starts to merge at once."""
    marker = Marker(
        source=new.status.cluster_id,
        source_identity=new.status.identity,
        paths=new.marker.paths,
        turn=new.marker.turn + 1,
        is_returning=True,
    )
    progress = with_record(old.progress, choice)
    await old.commit(marker, progress=None if progress == old.progress else progress)


async def _is_old_source(new: Standby, old: Standby) -> bool:
    """Return True if ``old`` is the former source of ``new``, a restored copy of it, or empty."""
    marker = new.marker
    if is_marker_source(marker, old.status) and (
        marker.source_identity or await has_marker_revision(old.client, marker)
    ):
        return True
    if is_marker_source(marker, old.status) and marker.revision is None:  # an old marker, with nothing to compare
        return True
    return await is_restored_copy(
        old.newest_tree, marker.paths, [RemoteTree(new.client, new.status.shown), new.newest_tree]
    )


async def switch_over(source: AsyncClient, target: AsyncClient, *, jobs: int = _DEFAULT_JOBS) -> Marker:
    """Swap the roles without data loss: make the source read-only, replicate the remaining changes, promote the
    standby, and return its marker. ``follow`` then runs in the opposite direction. An interrupted switchover can be
    repeated. Raises Conflict, leaving the source writable, if replication has skipped files."""
    old, standby = await Standby.load(source), await Standby.load(target)
    if standby.marker.is_promoted:
        await promote(target)
        await standby.reload()
        await _demote_old_source(standby, old)
        return standby.marker
    roots = standby.marker.paths
    await _require_admin(source)
    await follow(source, target, roots, jobs=jobs, once=True)  # while the source still accepts writes
    await old.reload()
    await standby.reload()
    if standby.status.failures and not old.status.is_read_only:
        raise advice.files_skipped_error(advice.FollowArgs.from_clients(source, target, roots), standby.status.failures)
    await _demote_old_source(standby, old, force=True)  # the replicator has just verified the source
    reader = SourceReader(source, BandwidthLimiter(()), jobs)
    await StandbyReplicator(reader, standby, roots, ExtrasRequest(), accepts_loss=False).finish()
    return await promote(target)


async def forget_target(source: AsyncClient, name: str) -> None:
    """Delete the source's lag report for a target that no longer replicates. The ``name`` needs the target's identity
    only if several have that name. Raises NotFound."""
    status = (await Standby.load(source)).status
    names = [report.target for report in status.lags if report.source == status.cluster_id]
    found = [name] if name in names else [one for one in names if one.rpartition(IDENTITY_SEPARATOR)[0] == name]
    if len(found) != 1:
        raise NotFound(
            f"{name} does not identify one replication target of {status.cluster_id}; its targets are: "
            f"{', '.join(names) or 'none'}"
        )
    await report_lag(source, status.cluster_id, found[0], None)
