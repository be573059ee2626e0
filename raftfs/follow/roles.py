"""Two clusters and their roles: following, promoting, and going back."""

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
    """Keep the paths ``tops`` of ``target`` as they are at ``source``, until the target is promoted; then return its
    marker. It waits while another replicator has the lease, and while a cluster cannot be reached.

    - ``rates``: limits for the bytes of files. ``jobs``: how many parts of files travel at the same time.
    - ``extras``: those of "tokens", "quotas" and "settings" that travel, too; None: the same as so far.
    - ``compare``: begin by comparing the trees, as the source has lost changes.
    - ``once``: return when the target has all that the source has now.
    - ``change_paths``: the target has followed other paths so far. Files at dropped paths stay, and become writable.
    - ``reseed``: replace the target's files, whatever it has or follows. A snapshot keeps them.
    - ``delete_before``: begin with the source's deletions, to free space on a full target.

    Raises Conflict if both are one cluster, if the target has files of its own there, if it follows another cluster or
    other paths, or with ``once`` if it is promoted and lacks changes; Diverged if the source has lost changes; and the
    errors that a retry does not resolve, such as Forbidden.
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
    """Do some work under the lease, with the marker as the previous replicator has left it."""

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
        if replicator.accepts_loss:  # it would wait for ever behind one that does not compare
            await end_lease(site.client, LEASE)
        return site.marker if await run_with_lease(site.client, LEASE, lambda _: replicator.run()) else None

    return await keep_trying(attempt)


async def _catch_up(source: AsyncClient, site: Target, replicator: Replicator) -> Marker:
    """Return when the target has all that the source has now, whichever replicator brings it."""
    target, until = site.client, None

    async def attempt() -> Marker | None:
        nonlocal until
        await site.reload()
        is_returning = site.status.marker is not None and site.marker.is_returning
        if is_returning and not await run_with_lease(target, LEASE, lambda _: replicator.merge()):
            return None
        if until is None:  # after the merge, whose files have to come back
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
        await end_lease(target, LEASE)  # the marker does not show when the other replicator has done that
        return site.marker if await run_with_lease(target, LEASE, lambda _: replicator.run(until)) else None

    return await keep_trying(attempt)


async def _lacks_nothing(source: AsyncClient, site: Target, replicator: Replicator, until: int) -> bool:
    """Return True if a promoted target has what was asked for, and has not changed it since."""
    if site.status.newest != site.status.shown:
        return False
    try:
        return await has_reached(source, await replicator.enrollment.verify(), until)
    except Conflict:
        return False


async def _require_admin(site: AsyncClient) -> bool:
    """Raise Forbidden now, and not with the first change, if the client may not change the marker."""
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
    """Make a target a store of its own, and return its marker, which says what it has of the source. No replicator
    changes it after that, even one that still runs. The source is not needed.

    Hidden changes of an unfinished step are undone; a snapshot keeps them. Raises NotFound if it has never followed.
    """
    site = await Target.load(target)
    while site.marker and site.status.is_read_only:
        with suppress(PreconditionFailed):  # a replicator was quicker
            await _promote(site)
        await site.reload()
    if failures := site.status.failures:
        log.warning(
            "replication skipped %d files, which are missing or outdated on this cluster", count_files(failures)
        )
    return site.marker


async def _promote(site: Target) -> None:
    marker = site.marked(is_promoted=True, is_returning=False, goal=None)
    if marker.revision is None and (site.marker.is_returning or site.status.is_hidden):  # it does not go back after all
        marker.turn = 0
    await site.commit(marker)
    if site.status.is_hidden:
        await site.reload_own()
        kept = await snapshots.keep(site.client, "unfinished", site.status.newest)
        log.warning(
            "rolling back a partially replicated change%s", f"; the snapshot {kept} preserves it" if kept else ""
        )
        try:
            await remove_absent(Side(site.client, site.status.shown), site, marker)  # first, as it needs no space
            await undo_hidden(site, marker)
        except StorageFull as error:
            raise advice.too_full_to_promote(site.client, kept, error) from None
    if marker.revision is not None:
        await snapshots.keep(site.client, "promoted", site.status.shown)


async def detach(target: AsyncClient, source: AsyncClient | None = None) -> Marker:
    """End replication for good: promote the target, delete the snapshot that is kept for a failback, and let ``source``
    forget the target. The source stays writable. Raises NotFound, and Conflict if ``source`` is another cluster."""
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
    """Make ``target``, which was the source, read-only, so that it follows the promoted ``source`` from now on. Returns
    the paths. ``follow`` then merges what only the target has into the source, and needs ``admin:/`` at both.

    Raises Conflict unless ``source`` was promoted last, and ``target`` is the cluster that it has followed, a restored
    copy of that one, or empty. With ``force``, it may be any cluster.
    """
    promoted, site = await Target.load(source), await Target.load(target)
    if promoted.status.is_read_only:
        raise advice.not_promoted(advice.Request.of(source, target), promoted.status)
    await _require_admin(source)
    await _turn(promoted, site, force=force)
    return site.marker.paths


async def _turn(new: Target, old: Target, *, force: bool = False) -> None:
    """Give the old source the marker of a target that returns."""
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
    """Return True if ``old`` is the cluster that ``new`` has followed, or stands in for it."""
    marker = new.marker
    if names(marker, old.status) and (marker.source_identity or await has_reached_marker(old.client, marker)):
        return True
    if names(marker, old.status) and marker.revision is None:  # in format 4, with nothing to compare
        return True
    return await is_restored_copy(old.side, marker.paths, [Side(new.client, new.status.shown), new.side])


async def change_sites(source: AsyncClient, target: AsyncClient, *, jobs: int = _JOBS) -> Marker:
    """Promote a target without any loss: the source becomes read-only, the target gets the rest, and is promoted. Then
    ``follow`` goes the other way. Returns the target's marker. A change that was cut off can be repeated.
    Raises Conflict, with the source still writable, if replication has skipped files."""
    old, site = await Target.load(source), await Target.load(target)
    if site.marker.is_promoted:
        await promote(target)
        await site.reload()
        await _turn(site, old)
        return site.marker
    tops = site.marker.paths
    await _require_admin(source)
    await follow(source, target, tops, jobs=jobs, once=True)  # while the source still takes writes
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
    """Delete a source's report about a target that does not follow any more. Raises NotFound."""
    status = (await Target.load(source)).status
    names = [report.target for report in status.lags if report.source == status.cluster_id]
    if name not in names:
        raise NotFound(
            f"{status.cluster_id} has no replication target named {name}; its targets are: {', '.join(names) or 'none'}"
        )
    await report_lag(source, status.cluster_id, name, None)
