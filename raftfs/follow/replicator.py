"""The replicator: takes the lease, compares the trees if it has to, and then makes each change of the source."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterable, Sequence
from contextlib import aclosing
from typing import Final

from raftfs import limits, paths
from raftfs.backup.pin import pinned_revision
from raftfs.client import AsyncClient
from raftfs.client.storesync import find_cluster_id
from raftfs.client.transfer import each
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    DirectoryNotEmpty,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    Pruned,
    RaftfsError,
    Unavailable,
)
from raftfs.follow import marker as markers
from raftfs.follow.batch import Batch, above, is_followed
from raftfs.follow.comparing import Difference, Side, differences, is_same, present_revision
from raftfs.follow.lag import require_not_ahead
from raftfs.follow.marker import Marker, Stored
from raftfs.follow.rate import Pace, Rate
from raftfs.follow.step import Step
from raftfs.paths import StorePath

log = logging.getLogger(__name__)

_LEASE: Final = f"{markers.FOLDER}/lease"
_LEASE_S: Final = 10.0
_PAUSE_S: Final = 1.0  # after an error that may pass
_IDLE_S: Final = 60.0  # while only other paths change, the marker moves on so often, or it would become too old
_NOT_AS_EXPECTED: Final = (NotFound, AlreadyExists, NotADirectory, IsADirectory, DirectoryNotEmpty)


async def follow(
    source: AsyncClient, target: AsyncClient, tops: Iterable[StorePath] = ("/",), *, rates: Sequence[Rate] = (),
    jobs: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT, compare: bool = False,
) -> Marker:  # fmt: skip
    """Keep the paths ``tops`` of ``target`` as they are at ``source``, until the target is promoted; then return its
    marker. It waits while another replicator has the lease, and while a store cannot be reached.

    ``rates``: limits for the bytes of files. ``jobs``: how many parts of files travel at the same time.
    ``compare``: begin by comparing the trees, as the source has lost changes, or the target was changed.

    Raises Conflict if both are one store, if the target has files of its own there, or if it follows another store or
    other paths; and the errors that waiting does not mend, such as Forbidden and QuotaExceeded.
    """
    wanted = {paths.normalize(top) for top in tops}
    outermost = sorted(top for top in wanted if wanted.isdisjoint(above(top)))
    if not outermost or not all(is_followed(top, outermost) for top in outermost):
        raise InvalidRequest(f"name at least one path to follow, and none in {markers.FOLDER}")
    replicator = _Replicator(source, target, outermost, Pace(rates), jobs)
    replicator.must_compare = compare
    while True:
        try:
            if (stored := await markers.load(target)) is not None and stored.marker.is_promoted:
                return stored.marker
            async with target.lease(_LEASE, ttl_s=_LEASE_S):
                await replicator.run()
        except RaftfsError as error:
            if error.status < 500 and not isinstance(error, PreconditionFailed | Pruned | Unavailable):
                raise
            if not isinstance(error, PreconditionFailed):  # the marker or the lease is another one: look again
                log.warning("the target cannot follow at the moment: %s", error)
            await asyncio.sleep(_PAUSE_S)


class _Replicator:
    def __init__(self, source: AsyncClient, target: AsyncClient, tops: list[str], pace: Pace, jobs: int) -> None:
        self._source, self._target, self._tops, self._pace, self._jobs = source, target, tops, pace, jobs
        self.must_compare = False  # True while the marker may be wrong

    async def run(self) -> None:
        """Follow until an error comes, or the marker says that the target is promoted."""
        stored = await self._check()
        while not stored.marker.is_promoted:
            if self.must_compare or not stored.marker.is_whole:
                stored, self.must_compare = await self._compare(stored), False
            try:
                await self._watch(stored)
            except Pruned as error:
                log.info("comparing the trees, as the source has dropped changes that the target lacks: %s", error)
            except _NOT_AS_EXPECTED as error:
                log.warning("comparing the trees, as another client has changed the target: %s", error)
            self.must_compare = True
            stored = await self._check()

    async def _check(self) -> Stored:
        """Return the marker, which is made for a new target. Raises Conflict if the target must not be changed."""
        source_id, stored = await find_cluster_id(self._source), await markers.load(self._target)
        if source_id == await find_cluster_id(self._target):
            raise Conflict(f"source and target have one cluster id, {source_id}: they have to be two stores")
        if stored is None:
            await self._require_empty()
            marker = Marker(source=source_id, paths=self._tops)
            made = await self._target.write(markers.PATH, markers.encode(marker), if_absent=True, parents=True)
            return Stored(marker, made.revision)
        marker = stored.marker
        if (marker.source, marker.paths) != (source_id, self._tops):
            raise Conflict(
                f"the target follows {', '.join(marker.paths)} of the cluster {marker.source}, not "
                f"{', '.join(self._tops)} of {source_id}: name these, or begin with an empty target"
            )
        if not self.must_compare:
            await require_not_ahead(self._source, marker)
        return stored

    async def _require_empty(self) -> None:
        target = Side(self._target, await present_revision(self._target))
        for top in self._tops:
            async with aclosing(target.entries(top)) as entries:
                async for entry in entries:
                    if entry.path != top or entry.type == "file":
                        raise Conflict(f"the target has {entry.path}, which would be lost: move it away first")

    async def _begin_step(self, stored: Stored, revision: int) -> Step:
        source = Side(self._source, revision, stored.marker.revision or 0)
        return Step(source, Side(self._target, await present_revision(self._target)), stored, self._pace, self._jobs)

    async def _compare(self, stored: Stored) -> Stored:
        """Make the target as the source is now, whatever it has."""
        time_ms = time.time_ns() // 10**6
        async with pinned_revision(self._source) as revision, pinned_revision(self._target):
            step = await self._begin_step(stored, revision)
            for top in self._tops:
                await _add_tree(step, top)
            await step.finish(time_ms)
        log.info("the target has revision %d of the source", revision)
        return step.stored

    async def _watch(self, stored: Stored) -> None:
        """Make the changes after the marker's revision, until an error comes."""
        saved_s = time.monotonic()
        async with aclosing(self._source._watch_revisions(paths.ROOT, stored.marker.revision)) as told:
            async for _, events in told:
                batches = [Batch(self._tops)]
                for event in events:
                    if not batches[-1].add(event):
                        batches.append(Batch(self._tops))
                        batches[-1].add(event)
                for batch in batches:
                    if batch.last and (batch.moves or batch.dirty or time.monotonic() > saved_s + _IDLE_S):
                        step = await self._begin_step(stored, batch.last.revision)
                        await self._add_batch(step, batch)
                        await step.finish(batch.last.time_ms)
                        stored, saved_s = step.stored, time.monotonic()

    async def _add_batch(self, step: Step, batch: Batch) -> None:
        for change in batch.moves:
            await step.move(change)
        dirty, found = batch.outermost(), dict[str, Difference | None]()

        async def look(item: tuple[str, bool]) -> None:
            found[item[0]] = await _look(step, *item)

        await each(dirty, look, self._jobs)
        for path, is_tree in dirty:
            if (difference := found[path]) is None:
                await _add_tree(step, path)
                continue
            new, old = difference
            if (new or old) and not (new and old and is_same(new, old)):
                await step.add(difference)
            if new is None and is_tree:
                await self._add_parent(step, path)

    async def _add_parent(self, step: Step, path: str) -> None:
        """Make the directory that is left of a file which came and went: it may have been made with the file."""
        for parent in above(path):
            if is_followed(parent, self._tops) and (new := await step.source.entry(parent)) is not None:
                if new.type == "directory" and await step.target.entry(parent) is None:
                    await step.add(Difference(new, None))
                return


async def _look(step: Step, path: str, is_tree: bool) -> Difference | None:
    """Return what both stores have at a dirty path; None if the trees there have to be compared."""
    new = await step.source.entry(path)
    if new is not None and new.data is not None and not is_tree:
        return Difference(new, None)  # a small file is written without a look at the old one
    old = await step.target.entry(path)
    if is_tree and new is not None and (new.type == "directory" or (old is not None and old.type == "directory")):
        return None
    return Difference(new, old)


async def _add_tree(step: Step, path: str) -> None:
    async with aclosing(differences(step.source, step.target, path)) as found:
        async for difference in found:
            await step.add(difference)
