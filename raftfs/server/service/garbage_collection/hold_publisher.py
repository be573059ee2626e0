"""Records the members' read holds in the replicated state, where every way of deleting respects them.

The leader does this just before it deletes history, so a read that ends earlier costs no write. An open file outlives
the node that has its hold, so while there are any, the leader records each change within a few seconds.
"""

import asyncio
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import RaftfsError
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.garbage_collection.hold_tracker import HoldTracker, NodeProcess, Sighting
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import ReadHold, SetReadHolds
from raftfs.server.state.history.holding import find_entry_of_hold, is_readable_without_holds
from raftfs.server.state.version_tables.read_holds import load_read_holds

_Statuses: TypeAlias = Mapping[str, NodeStatus | None]

_REQUEST: Final = "holds"
_REQUEST_S_MAX: Final = 5.0
_REFRESH_S: Final = 1.0  # how often a long run of deletions queries the members
_BATCH_NAMES: Final = limits.PRUNE_ROWS_MAX  # a command ends with the path that reaches this number of names


class _Report(msgspec.Struct, frozen=True, array_like=True):
    """The holds of one member."""

    files: Sequence[ReadHold] = ()
    directories: Sequence[ReadHold] = ()
    tokens: Sequence[str] = ()  # of each file, then of each directory

    def sightings(self, process: NodeProcess) -> Iterator[Sighting]:
        for hold, token in zip((*self.files, *self.directories), self.tokens, strict=True):
            yield Sighting(hold, token, process)


class HoldPublisher:
    def __init__(self, context: ServiceContext, proposer: Proposer, cluster: ClusterView) -> None:
        self._context = context
        self._proposer = proposer
        self._cluster = cluster
        self._lock = asyncio.Lock()
        self._published: dict[str, tuple[float, int]] = {}  # see ``_count_changes``
        self._has_recorded_holds = False
        self._tracker = HoldTracker()
        context.transport.set_handler(_REQUEST, self._on_request)

    def start_run(self) -> RecentHolds:
        return RecentHolds(self, self._context.clock.monotonic)

    async def publish_changes(self, polled: _Statuses) -> None:
        """Publish if the last poll of the members shows a change. A full disk has no space for such log entries."""
        if not self._context.consensus.is_leader or self._is_cluster_full(polled):
            return
        is_needed = self._cluster.has_open_files or self._has_recorded_holds
        if is_needed and _count_changes(polled) != self._published:
            await self.publish(will_prune=False)

    async def publish(self, *, will_prune: bool) -> None:
        """With ``will_prune``, all present holds are committed when this returns."""
        async with self._lock:
            await self._publish(adds=will_prune or self._cluster.has_open_files)

    async def _publish(self, *, adds: bool) -> None:
        recorded = self._context.reader.run_query(load_read_holds)
        self._has_recorded_holds = bool(recorded)
        if not (recorded or adds):
            return
        queried_s = self._context.clock.monotonic()
        self._tracker.start_round(self._context.consensus.term, recorded, queried_s)
        statuses = await self._cluster.query_statuses()
        queries = [self._query(member, status) for member, status in statuses.items()]
        reports = dict(zip(statuses, await asyncio.gather(*queries), strict=True))
        needed = await self._find_needed(statuses, reports, queried_s)
        added = needed - recorded if adds else set()
        self._has_recorded_holds = bool(recorded or added)
        await self._record(added, recorded - needed)
        self._published = _count_changes({member: statuses[member] for member in reports if reports[member]})

    async def _find_needed(
        self, statuses: _Statuses, reports: Mapping[str, _Report | None], queried_s: float
    ) -> set[ReadHold]:
        responding = set[NodeProcess]()
        accepted = []
        directories = set[ReadHold]()
        for member, report in reports.items():
            status = statuses[member]
            if report is None or status is None:
                continue
            process = NodeProcess(member, status.started_s)
            responding.add(process)
            directories.update(report.directories)
            for sighting in report.sightings(process):
                if self._tracker.is_owner(sighting) or await when_cached(self._is_in_time, sighting.hold):
                    accepted.append(sighting)
        needed = self._tracker.finish_round(accepted, responding, queried_s)
        if not self._is_cluster_full(statuses):
            return needed
        # A directory's hold can keep any amount of data, and must not prevent the cluster from freeing space.
        return {hold for hold in needed - directories if hold.path != paths.ROOT}

    def _is_in_time(self, hold: ReadHold) -> bool:
        reader = self._context.reader
        return hold.revision <= reader.newest_revision() and reader.run_query(is_readable_without_holds, hold)

    async def _query(self, member: str, status: NodeStatus | None) -> _Report | None:
        if status is None:
            return None
        if not status.held_revisions:
            return _Report()
        if member == self._cluster.node_id:
            return self._own_report()
        try:
            response = await self._context.transport.request(member, _REQUEST, b"", timeout_s=_REQUEST_S_MAX)
            return msgspec.msgpack.decode(response, type=_Report)
        except (RaftfsError, *UNDECODABLE):
            return None

    async def _on_request(self, _peer: str, _payload: memoryview) -> bytes:
        return msgspec.msgpack.encode(self._own_report())

    def _own_report(self) -> _Report:
        claims = self._context.holds.ages_s()
        files = [claim for claim in claims if not claim.is_directory]
        directories = [claim for claim in claims if claim.is_directory]
        return _Report(
            files=[claim.hold for claim in files],
            directories=[claim.hold for claim in directories],
            tokens=[claim.token for claim in files + directories],
        )

    async def _record(self, added: set[ReadHold], released: set[ReadHold]) -> None:
        recordable = [hold for hold in sorted(added) if await when_cached(self._can_be_recorded, hold)]
        for batch in _batches(recordable):
            await self._proposer.propose(SetReadHolds(added=batch))
        for batch in _batches(sorted(released)):
            await self._proposer.propose(SetReadHolds(released=batch))

    def _can_be_recorded(self, hold: ReadHold) -> bool:
        """A hold that came too late is reported until it expires, and must not cost a log entry each time."""
        reader = self._context.reader
        return hold.revision <= reader.newest_revision() and reader.run_query(find_entry_of_hold, hold) is not None

    def _is_cluster_full(self, statuses: _Statuses) -> bool:
        """Return True if the leader's disk is full, or if so many disks are full that large files are rejected."""
        if self._context.has_full_disk:
            return True
        voters = self._context.consensus.configuration.voters
        full = [status.full for name, status in statuses.items() if status is not None and name in voters]
        if not any(full):
            return False
        return full.count(False) < max(len(voters) // 2 + 1, self._context.reader.placement().write_quorum)


class RecentHolds:
    """Publishes the holds before the first step of a run of deletions, and then whenever they are outdated."""

    def __init__(self, publisher: HoldPublisher, now_s: Callable[[], float]) -> None:
        self._publisher = publisher
        self._now_s = now_s
        self._valid_until_s = -math.inf

    async def refresh(self) -> None:
        if self._now_s() >= self._valid_until_s:
            await self._publisher.publish(will_prune=True)
            self._valid_until_s = self._now_s() + _REFRESH_S


def _count_changes(statuses: _Statuses) -> dict[str, tuple[float, int]]:
    """Return a value that differs whenever a member's holds do."""
    return {member: (status.started_s, status.hold_changes) for member, status in statuses.items() if status}


def _batches(holds: Iterable[ReadHold]) -> Iterator[list[ReadHold]]:
    batch = []
    names = 0
    for hold in holds:
        batch.append(hold)
        names += hold.path.count("/")
        if names >= _BATCH_NAMES:
            yield batch
            batch = []
            names = 0
    if batch:
        yield batch
