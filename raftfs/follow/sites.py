"""Two clusters and their roles: following, promoting, and going back."""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits, paths
from raftfs.client import AsyncClient
from raftfs.errors import (
    Conflict,
    Forbidden,
    InvalidRequest,
    NotFound,
    PreconditionFailed,
)
from raftfs.follow import snapshots
from raftfs.follow.batch import choose_tops
from raftfs.follow.contents import Link
from raftfs.follow.extras import EXTRAS
from raftfs.follow.lag import has_reached, report_lag
from raftfs.follow.rate import Pace, Rate
from raftfs.follow.replicator import Replicator
from raftfs.follow.running import LEASE, end_lease, keep_trying, run_with_lease
from raftfs.follow.step import undo_hidden
from raftfs.follow.target import Target
from raftfs.markers import Marker
from raftfs.paths import StorePath

log = logging.getLogger(__name__)

_JOBS: Final = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT


async def follow(
    source: AsyncClient, target: AsyncClient, tops: Iterable[StorePath] = ("/",), *, rates: Sequence[Rate] = (),
    jobs: int = _JOBS, extras: Collection[str] | None = None, compare: bool = False, once: bool = False,
) -> Marker:  # fmt: skip
    """Keep the paths ``tops`` of ``target`` as they are at ``source``, until the target is promoted; then return its
    marker. It waits while another replicator has the lease, and while a cluster cannot be reached.

    - ``rates``: limits for the bytes of files. ``jobs``: how many parts of files travel at the same time.
    - ``extras``: those of "tokens", "quotas" and "settings" that travel, too; None: the same as so far.
    - ``compare``: begin by comparing the trees, as the source has lost changes.
    - ``once``: return when the target has all that the source has now.

    Raises Conflict if both are one cluster, if the target has files of its own there, if it follows another cluster or
    other paths, or if the source has lost changes; and the errors that waiting does not mend, such as Forbidden.
    """
    if unknown := sorted(set(extras or ()) - set(EXTRAS)):
        raise InvalidRequest(f"{', '.join(unknown)} cannot travel; these can: {', '.join(EXTRAS)}")
    chosen, link = choose_tops(tops), Link(source, Pace(rates), jobs)
    site = await keep_trying(lambda: Target.load(target))
    await keep_trying(lambda: _require_admin(target))
    replicator = Replicator(link, site, chosen, extras, accepts_loss=compare)
    until = await keep_trying(source.revision) if once and not _is_promoted(site) else None

    async def attempt() -> Marker | None:
        await site.reload()
        if _is_promoted(site):
            return site.marker
        if await run_with_lease(target, LEASE, lambda _: replicator.run(until)):
            return site.marker
        if replicator.accepts_loss:  # it would wait for ever behind one that does not compare
            await end_lease(target, LEASE)
        elif until is not None and await has_reached(source, site.status.marker, until):
            return site.marker
        return None

    return await keep_trying(attempt)


async def _require_admin(site: AsyncClient) -> bool:
    """Raise Forbidden now, and not with the first change, if the client may not change the marker."""
    me = await site.whoami()
    if not any((grant.role, grant.prefix) == ("admin", paths.ROOT) for grant in me.grants):
        raise Forbidden(f"this needs admin:/ at {site.options.endpoints[0]}, which {me.name} does not have")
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
    return site.marker


async def _promote(site: Target) -> None:
    marker = site.marked(is_promoted=True, is_returning=False, goal=None)
    if marker.revision is None and (site.marker.is_returning or site.status.is_hidden):  # it does not go back after all
        marker.turn = 0
    await site.commit(marker)
    if site.status.is_hidden:
        await site.reload_own()
        kept = await snapshots.keep(site.client, "unfinished", site.status.newest)
        log.warning("undoing a part of a later change%s", f", which the snapshot {kept} keeps" if kept else "")
        await undo_hidden(site, marker)
    if marker.revision is not None:
        await snapshots.keep(site.client, "promoted", site.status.shown)


async def go_back(source: AsyncClient, target: AsyncClient) -> list[str]:
    """Make ``target``, which was the source, read-only, so that it follows the promoted ``source`` from now on. Returns
    the paths. ``follow`` then merges what only the target has into the source, and needs ``admin:/`` at both.

    Raises Conflict unless ``source`` has followed ``target`` and was promoted last.
    """
    promoted, site = await Target.load(source), await Target.load(target)
    if promoted.status.is_read_only:
        raise Conflict(f"the cluster {promoted.status.cluster_id} is not promoted: there is no way back yet")
    await _require_admin(source)
    await _turn(promoted, site)
    return site.marker.paths


async def _turn(new: Target, old: Target) -> None:
    """Give the old source the marker of a target that returns."""
    new_id, old_id, present = new.status.cluster_id, old.status.cluster_id, old.status.marker
    if new.status.marker is None or new.marker.source != old_id:
        raise Conflict(f"the cluster {new_id} has not followed {old_id}: --from names the site that was promoted")
    if present is not None and not present.is_promoted:
        if present.source != new_id:
            raise Conflict(f"the cluster {old_id} follows {present.source}: promote it first")
        return
    if present is not None and present.source == new_id and present.turn >= new.marker.turn:
        raise Conflict(f"the cluster {old_id} was promoted after {new_id}: exchange --from and --to")
    await old.commit(Marker(source=new_id, paths=new.marker.paths, turn=new.marker.turn + 1, is_returning=True))


async def change_sites(source: AsyncClient, target: AsyncClient, *, jobs: int = _JOBS) -> Marker:
    """Promote a target without any loss: the source becomes read-only, the target gets the rest, and is promoted. Then
    ``follow`` goes the other way. Returns the target's marker. A change that was cut off can be repeated."""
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
    await _turn(site, old)
    replicator = Replicator(Link(source, Pace(()), jobs), site, tops, None, accepts_loss=False)

    async def finish() -> bool | None:
        await end_lease(target, LEASE)
        until = await source.revision()
        return await run_with_lease(target, LEASE, lambda _: replicator.run(until)) or None

    await keep_trying(finish)
    return await promote(target)


async def forget_target(source: AsyncClient, name: str) -> None:
    """Delete a source's report about a target that does not follow any more. Raises NotFound."""
    status = (await Target.load(source)).status
    names = [report.target for report in status.lags if report.source == status.cluster_id]
    if name not in names:
        raise NotFound(f"{status.cluster_id} knows no target {name}; it knows {', '.join(names) or 'none'}")
    await report_lag(source, status.cluster_id, name, None)
