"""The operations on a source and its standby: replication, promotion (failover), failback and switchover."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits, paths
from raftfs.client import AsyncClient
from raftfs.errors import (
    Conflict,
    Diverged,
    Forbidden,
    InvalidRequest,
    NotFound,
    PreconditionFailed,
    SnapshotNotFound,
    StorageFull,
)
from raftfs.follow import advice, snapshots
from raftfs.follow.bandwidth_limit import Pace, Rate
from raftfs.follow.batch import choose_tops
from raftfs.follow.cluster_settings import EXTRAS
from raftfs.follow.contents import Link
from raftfs.follow.failures import count_files
from raftfs.follow.feed import has_reached_marker
from raftfs.follow.free_space import remove_absent
from raftfs.follow.lag import has_reached, report_divergence, report_lag
from raftfs.follow.replicator import Replicator
from raftfs.follow.retry_loop import LEASE, end_lease, keep_trying, run_with_lease, take_over
from raftfs.follow.source_check import is_restored_copy, names
from raftfs.follow.step import undo_hidden
from raftfs.follow.target import Target, read_status
from raftfs.follow.tree_comparison import Side
from raftfs.models.replication import Marker
from raftfs.paths import StorePath

log = logging.getLogger(__name__)

_JOBS: Final = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT


async def follow(
    source: AsyncClient, target: AsyncClient, tops: Iterable[StorePath] = ("/",), *, rates: Sequence[Rate] = (),
    jobs: int = _JOBS, extras: Collection[str] | None = None, compare: bool = False, once: bool = False,
    change_paths: bool = False, reseed: bool = False, delete_before: bool = False,
) -> Marker:  # fmt: skip
    """Replicate the paths ``roots`` from ``source`` to ``target`` until the target is promoted, then return its marker.
    Wait while another replicator holds the lease or a cluster is unreachable.

    - ``rates``: bandwidth limits for file contents. ``jobs``: the number of concurrent transfers.
    - ``extras``: which of "tokens", "quotas" and "settings" to replicate as well; None keeps the previous choice.
    - ``compare``: start by comparing the trees, accepting that the source has lost changes.
    - ``once``: return when the target has caught up with the source's current revision.
    - ``change_paths``: replace the replicated paths. Files at dropped paths remain and become writable.
    - ``reseed``: replace the target's files, wherever they came from. A snapshot preserves them.
    - ``delete_before``: apply the source's deletions first, to free space on a full target.

    Raises Conflict if both are the same cluster, if the target has its own files at these paths or replicates another
    cluster or other paths, or with ``once`` if it is promoted and lacks changes. Raises Diverged if the source has lost
    changes, and errors that a retry cannot resolve, such as Forbidden.
    """
    if unknown := sorted(set(extras or ()) - set(EXTRAS)):
        raise InvalidRequest(f"{', '.join(unknown)} cannot be replicated; choose from: {', '.join(EXTRAS)}")
    if compare + change_paths + reseed + delete_before > 1:
        raise InvalidRequest("choose only one of compare, change_paths, reseed and delete_before")
    chosen, link = choose_tops(tops), Link(source, Pace(rates), jobs)
    site = await keep_trying(lambda: Target.load(target))
    await keep_trying(lambda: _require_admin(target))
    replicator = Replicator(link, site, chosen, extras, accepts_loss=compare)
    enrollment = replicator.enrollment
    try:
        if reseed or (_is_promoted(site) and await enrollment.may_start_over()):
            await _take_over(site, enrollment.reseed)
        elif _is_promoted(site) and (change_paths or delete_before):
            raise advice.promoted(enrollment.request)
        elif change_paths or delete_before:
            await _take_over(site, enrollment.change_paths if change_paths else replicator.delete_before)
        return await (_catch_up(source, site, replicator) if once else _keep_following(site, replicator))
    except Diverged:
        await report_divergence(source, target, site.status.cluster_id, site.marker)
        raise


async def _take_over(site: Target, work: Callable[[], Awaitable[None]]) -> None:
    """Take the lease, reload the marker that the previous replicator left, and run ``work``."""

    async def reload_and_work() -> None:
        await site.reload()
        await work()

    await take_over(site.client, LEASE, reload_and_work)


async def _keep_following(site: Target, replicator: Replicator) -> Marker:
    async def attempt() -> Marker | None:
        await site.reload()
        if _is_promoted(site):
            log.info("%s", advice.promoted(replicator.enrollment.request).detail)
            return site.marker
        if replicator.accepts_loss:  # otherwise it would wait forever for a replicator that does not compare
            await end_lease(site.client, LEASE)
        return site.marker if await run_with_lease(site.client, LEASE, lambda _: replicator.run()) else None

    return await keep_trying(attempt)


async def _catch_up(source: AsyncClient, site: Target, replicator: Replicator) -> Marker:
    """Return when the standby has the source's current revision, no matter which replicator gets it there."""
    target, until = site.client, None

    async def attempt() -> Marker | None:
        nonlocal until
        await site.reload()
        is_returning = site.status.marker is not None and site.marker.is_returning
        if is_returning and not await run_with_lease(target, LEASE, lambda _: replicator.merge()):
            return None
        if until is None:  # read after the merge, whose files must be replicated back
            until = await source.revision()
        if replicator.accepts_loss:
            await end_lease(target, LEASE)
        if _is_promoted(site) or await run_with_lease(target, LEASE, lambda _: replicator.run(until)):
            if _is_promoted(site) and not await _lacks_nothing(source, site, replicator, until):
                raise advice.promoted(replicator.enrollment.request)
            return site.marker
        if replicator.accepts_loss or site.status.marker is None:
            return None
        if not await has_reached(source, await replicator.enrollment.verify(), until):
            return None
        if not await replicator.has_other_work():
            return site.marker
        await end_lease(target, LEASE)  # the marker does not show when the other replicator finishes that work
        return site.marker if await run_with_lease(target, LEASE, lambda _: replicator.run(until)) else None

    return await keep_trying(attempt)


async def _lacks_nothing(source: AsyncClient, site: Target, replicator: Replicator, until: int) -> bool:
    """Return True if a promoted standby has reached revision ``until`` and has not been modified since."""
    if site.status.newest != site.status.shown:
        return False
    try:
        return await has_reached(source, await replicator.enrollment.verify(), until)
    except Conflict:
        return False


async def _require_admin(site: AsyncClient) -> bool:
    """Raise Forbidden up front, rather than on the first change, if the client may not change the marker."""
    me = await site.whoami()
    if not any((grant.role, grant.prefix) == ("admin", paths.ROOT) for grant in me.grants):
        raise Forbidden(
            "cannot change the replication state: "
            f"this requires the permission admin:/ at {site.options.endpoints[0]}, which {me.name} does not have"
        )
    return True


def _is_promoted(site: Target) -> bool:
    return site.status.marker is not None and site.marker.is_promoted


async def promote(target: AsyncClient) -> Marker:
    """Make a standby writable, and return its marker, which shows how far it has replicated. No replicator can change
    the cluster afterwards, even one that is still running. The source need not be available. An unfinished step is
    undone, and preserved in a snapshot. Raises NotFound if the cluster was never a standby."""
    site = await Target.load(target)
    while site.marker and site.status.is_read_only:
        with suppress(PreconditionFailed):  # a replicator changed the marker first
            await _promote(site)
        await site.reload()
    if failures := site.status.failures:
        log.warning(
            "replication skipped %d files, which are missing or outdated on this cluster", count_files(failures)
        )
    return site.marker


async def _promote(site: Target) -> None:
    marker = site.marked(is_promoted=True, is_returning=False, goal=None)
    if marker.revision is None and (site.marker.is_returning or site.status.is_hidden):  # abandons the failback
        marker.turn = 0
    await site.commit(marker)
    if site.status.is_hidden:
        await site.reload_own()
        kept = await snapshots.keep(site.client, "unfinished", site.status.newest)
        log.warning(
            "rolling back a partially replicated change%s", f"; the snapshot {kept} preserves it" if kept else ""
        )
        try:
            await remove_absent(Side(site.client, site.status.shown), site, marker)  # needs no space
            await undo_hidden(site, marker)
        except StorageFull as error:
            raise advice.too_full_to_promote(site.client, kept, error) from None
    if marker.revision is not None:
        await snapshots.keep(site.client, "promoted", site.status.shown)


async def detach(target: AsyncClient, source: AsyncClient | None = None) -> Marker:
    """End replication permanently: promote the standby, delete its failback snapshot, and delete the lag reports on
    both clusters. The source stays writable. Raises NotFound, or Conflict if ``source`` is the wrong cluster."""
    site = await Target.load(target)
    if source is not None and not names(site.marker, status := await read_status(source)):
        raise advice.other_source(advice.Request.of(source, target, site.marker.paths), site.marker, status)
    marker = await promote(target)
    for snapshot in await target.snapshot_list():
        if snapshot.name == f"promoted-at-r{snapshot.revision}":
            with suppress(SnapshotNotFound):
                await target.snapshot_delete(snapshot.name)
    for each in filter(None, (target, source)):
        await report_lag(each, marker.source, site.status.cluster_id, None)
    return marker


async def go_back(source: AsyncClient, target: AsyncClient, *, force: bool = False) -> list[str]:
    """Make the old source (``target``) a read-only standby of the promoted ``source``, and return the replicated paths.
    ``follow`` then merges the target's unreplicated changes into the source, which needs ``admin:/`` on both.

    Raises Conflict unless ``source`` was promoted last and ``target`` is its former source, a restored copy of that
    cluster, or empty. With ``force``, ``target`` may be any cluster.
    """
    promoted, site = await Target.load(source), await Target.load(target)
    if promoted.status.is_read_only:
        raise advice.not_promoted(advice.Request.of(source, target), promoted.status)
    await _require_admin(source)
    await _turn(promoted, site, force=force)
    return site.marker.paths


async def _turn(new: Target, old: Target, *, force: bool = False) -> None:
    """Give ``old`` a marker that makes it a standby of ``new``, with a failback merge pending."""
    request, present = advice.Request.of(new.client, old.client), old.status.marker
    if new.status.cluster_id == old.status.cluster_id:
        raise advice.same_cluster_id(new.status.cluster_id)
    if new.status.marker is None:
        raise advice.never_followed(request, new.status, old.status)
    if present is not None and not present.is_promoted:
        if not names(present, new.status):
            raise advice.follows_a_third(request, old.status, present)
        return
    if present is not None and names(present, new.status) and present.turn >= new.marker.turn:
        raise advice.promoted_later(request, new.status, old.status)
    if not force and not await _is_old_source(new, old):
        raise advice.not_the_old_source(request, new.status, new.marker, old.status)
    await old.commit(Marker(
        source=new.status.cluster_id, source_identity=new.status.identity, paths=new.marker.paths,
        turn=new.marker.turn + 1, is_returning=True,
    ))  # fmt: skip


async def _is_old_source(new: Target, old: Target) -> bool:
    """Return True if ``old`` is the former source of ``new``, a restored copy of it, or empty."""
    marker = new.marker
    if names(marker, old.status) and (marker.source_identity or await has_reached_marker(old.client, marker)):
        return True
    if names(marker, old.status) and marker.revision is None:  # data format 4, with nothing to compare
        return True
    return await is_restored_copy(old.side, marker.paths, [Side(new.client, new.status.shown), new.side])


async def change_sites(source: AsyncClient, target: AsyncClient, *, jobs: int = _JOBS) -> Marker:
    """Swap the roles without data loss: make the source read-only, replicate the remaining changes, promote the
    standby, and return its marker. ``follow`` then runs in the opposite direction. An interrupted switchover can be
    repeated. Raises Conflict, leaving the source writable, if replication has skipped files."""
    old, site = await Target.load(source), await Target.load(target)
    if site.marker.is_promoted:
        await promote(target)
        await site.reload()
        await _turn(site, old)
        return site.marker
    tops = site.marker.paths
    await _require_admin(source)
    await follow(source, target, tops, jobs=jobs, once=True)  # while the source still accepts writes
    await old.reload()
    await site.reload()
    if site.status.failures and not old.status.is_read_only:
        raise advice.files_skipped(advice.Request.of(source, target, tops), site.status.failures)
    await _turn(site, old, force=True)  # the replicator has just verified the source
    replicator = Replicator(Link(source, Pace(()), jobs), site, tops, None, accepts_loss=False)

    async def finish() -> None:
        await replicator.run(await source.revision())

    await _take_over(site, finish)
    return await promote(target)


async def forget_target(source: AsyncClient, name: str) -> None:
    """Delete the source's lag report for a target that no longer replicates. Raises NotFound."""
    status = (await Target.load(source)).status
    names = [report.target for report in status.lags if report.source == status.cluster_id]
    if name not in names:
        raise NotFound(
            f"{status.cluster_id} has no replication target named {name}; its targets are: {', '.join(names) or 'none'}"
        )
    await report_lag(source, status.cluster_id, name, None)
