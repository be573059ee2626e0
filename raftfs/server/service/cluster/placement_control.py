"""Capacity reports, and changes of the placement table, which assigns chunks to members."""

import statistics
from collections import Counter
from collections.abc import Mapping, Sequence, Set
from typing import Final

import msgspec

from raftfs import limits, models
from raftfs.errors import Conflict, InvalidRequest, PreconditionFailed, Unavailable
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.placement import rebalance_plan
from raftfs.server.service.placement.witness import report_witness
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import Placement, SetPlacement
from raftfs.server.state.reads.chunks import total_chunk_bytes

MEMBERS_LEAVING_MAX: Final = 64  # names of draining and removed members that the placement table retains

_USED_BYTES_CACHE_S: Final = 60.0
_CACHE_TIMES_SCAN: Final = 500  # so the scans take at most 0.2 % of a core


class PlacementChange(msgspec.Struct, frozen=True):
    """An administrator's request to change the placement. ``copies``: the replication factor; 0 for all members, None
    for no change. ``without``: additional members to drain; an empty list cancels all drains. ``with_members``: members
    whose drain is cancelled. ``witness``: the new witness; "" for none, None for no change."""

    copies: int | None = None
    without: Sequence[str] | None = None
    with_members: Sequence[str] = ()
    witness: str | None = None


class PlacementController:
    def __init__(self, context: ServiceContext, cluster: ClusterView, proposer: Proposer) -> None:
        self._consensus, self._reader, self._thread = context.consensus, context.reader, context.housekeeping
        self._workers, self._clock = context.workers, context.clock
        self._backfill_bytes_per_s = context.config.backfill_mb_per_s * 1e6
        self._cluster, self._proposer = cluster, proposer
        self._cached_used_bytes, self._cache_expiry_s = 0, 0.0
        self._cached_index: int | None = None

    async def report(self, request: PlacementChange | None = None) -> models.PlacementReport:
        """Return the cluster's usage and capacity, and the effect of ``request``. Raises the errors of ``plan``."""
        table, used, statuses = self._reader.placement(), await self._used_bytes(), await self._cluster.query_statuses()
        sizes = _chunk_capacity_per_member(table, used, statuses)
        planned = None if request is None else await self.plan(request, table, sizes)
        return self._build_report(table, planned, used, sizes, statuses)

    async def apply(
        self, request: PlacementChange, present: int | None, *, timeout_s: float | None = None
    ) -> models.PlacementReport:
        """Replace the placement table and return the effect. Raise PreconditionFailed if ``present`` is given and is
        not the current table's number, and the errors of ``plan``."""
        self._proposer.require_leader()
        self._cache_expiry_s = 0.0  # a member's size includes its chunks, so a stale sum would distort the plan
        table, used, statuses = self._reader.placement(), await self._used_bytes(), await self._cluster.query_statuses()
        if present not in (None, table.number):
            raise PreconditionFailed(
                f"cannot apply the new placement, because "
                f"the placement table has changed: its number is now {table.number}, not {present}"
            )
        sizes = _chunk_capacity_per_member(table, used, statuses)
        planned = await self.plan(request, table, sizes)
        if msgspec.structs.replace(planned, number=table.number) != table:
            command = SetPlacement(table.number, planned.replicas, planned.slots, planned.draining, planned.witness)
            await self._proposer.propose(command, timeout_s=timeout_s)
        return self._build_report(table, planned, used, sizes, statuses)

    def _build_report(
        self,
        table: Placement,
        planned: Placement | None,
        used: int,
        sizes: Mapping[str, int | None],
        statuses: Mapping[str, NodeStatus | None],
    ) -> models.PlacementReport:
        report = _describe_placement(table, planned, used, sizes, statuses, self._backfill_bytes_per_s)
        report.witness = report_witness(table, self._consensus.configuration, statuses)
        return report

    async def plan(self, request: PlacementChange, table: Placement, sizes: Mapping[str, int | None]) -> Placement:
        """Return the placement table that satisfies a request. Raise InvalidRequest for unknown members, Unavailable if
        a member's disk size is unknown, and Conflict if the disks cannot hold all replicas."""
        copies = request.copies if request.copies is not None else table.replicas or limits.COPIES_DEFAULT
        draining_ids = _draining_members(request, table, sizes.keys())
        witness = _witness(request, table, sizes.keys(), draining_ids)
        if copies == 1:
            raise InvalidRequest(
                "a replication factor of 1 would lose data when a disk fails: use at least 2, or 0 for a replica on "
                "every member"
            )
        if copies == 0:
            if {*draining_ids} & sizes.keys():
                raise InvalidRequest(
                    "a member cannot be drained while every member holds a full replica; to cancel the drain of "
                    f"{', '.join(sorted({*draining_ids} & sizes.keys()))}, pass --with-all"
                )
            if witness in sizes:
                raise InvalidRequest(
                    f"the witness {witness} cannot hold a full replica: pass --copies 2, or --no-witness to make it a "
                    "data node"
                )
            return Placement(table.number + 1)
        remaining = {name: size for name, size in sizes.items() if name not in draining_ids and name != witness}
        if witness in sizes and len(remaining) < copies:
            drained = [name for name in draining_ids if name in sizes and name != witness]
            raise _too_few_data_nodes_error(copies, witness, sorted(remaining), drained)
        if silent := sorted(name for name, size in remaining.items() if size is None):
            way_out = f"pass {' '.join(f'--without {name}' for name in silent)}"
            if witness in sizes and len(remaining) - len(silent) < copies:
                way_out = f"replace it if it is lost (raftfs cluster replace {silent[0]})"
            raise Unavailable(
                f"the disk size of {', '.join(silent)} is unknown: start the node, or {way_out}", outcome="not_applied"
            )
        known = {name: size for name, size in remaining.items() if size is not None}
        try:
            slots = await self._workers.run(rebalance_plan.plan_slot_owners, known, copies, table)
        except ValueError as error:
            draining = ", ".join(name for name in table.draining if name in sizes and name in draining_ids)
            hint = f"; {draining} is draining (use --with to cancel the drain)" if draining else ""
            raise Conflict(f"{error}{hint}", outcome="not_applied") from None
        return Placement(table.number + 1, copies, slots, draining_ids, witness)

    async def _used_bytes(self) -> int:
        """Return the total size of all distinct chunks. That takes a full scan, so the result is cached while the state
        is unchanged, and for long enough that a dashboard which polls it costs little at any size."""
        index = self._consensus.applied_index
        if index != self._cached_index and self._clock.monotonic() >= self._cache_expiry_s:
            started_s = self._clock.monotonic()
            self._cached_used_bytes = await self._thread.call(lambda reader: reader.run_query(total_chunk_bytes))
            now_s = self._clock.monotonic()
            self._cache_expiry_s = now_s + max(_USED_BYTES_CACHE_S, _CACHE_TIMES_SCAN * (now_s - started_s))
            self._cached_index = index
        return self._cached_used_bytes


def _draining_members(request: PlacementChange, table: Placement, members: Set[str]) -> list[str]:
    """Return the members that are draining in the new table, or raise InvalidRequest."""
    drained, staying = {*(request.without or ())}, {*request.with_members}
    if unknown := sorted((drained | staying) - members - {*table.draining}):
        raise InvalidRequest(f"not a member: {', '.join(unknown)}; the members are {', '.join(sorted(members))}")
    if both := sorted(drained & staying):
        raise InvalidRequest(f"{', '.join(both)} cannot be given to both --with and --without")
    if request.without is None or request.without:
        drained |= {*table.draining} - staying
    # Removed members stay in the list, because an upload in progress may still count their replicas.
    removed = [name for name in table.draining if name not in members]
    return [*removed, *sorted(drained & members)][-MEMBERS_LEAVING_MAX:]


def _witness(request: PlacementChange, table: Placement, members: Set[str], draining: Sequence[str]) -> str:
    """Return the witness of the new table, or raise InvalidRequest. A removed witness keeps its role, so that it gets
    no slots if it is added again."""
    name = table.witness if request.witness is None else request.witness
    if request.witness and name not in members:
        raise InvalidRequest(f"not a member: {name}; the members are {', '.join(sorted(members))}")
    if request.witness and name in draining:
        raise InvalidRequest(f"{name} cannot become the witness while it is draining: pass --with {name}")
    return name


def _too_few_data_nodes_error(copies: int, witness: str, data_nodes: Sequence[str], drained: Sequence[str]) -> Conflict:
    if drained:
        advice = (
            f"Add a member before you drain {drained[0]}, or replace it without draining: stop it and run raftfs "
            f"cluster replace {drained[0]}"
        )
    else:
        advice = f"Pass --copies {len(data_nodes)}, or add a member" if len(data_nodes) > 1 else "Add a member first"
    return Conflict(
        f"a replication factor of {copies} requires {copies} data nodes besides the witness {witness}; available: "
        f"{', '.join(data_nodes) or 'none'}. {advice}",
        outcome="not_applied",
    )


def _chunk_capacity_per_member(
    table: Placement, used: int, statuses: Mapping[str, NodeStatus | None]
) -> dict[str, int | None]:
    """Return each member's capacity for chunks (stored bytes plus free space), or None if it did not respond."""
    counts = _slots_per_member(table, statuses)
    return {
        name: None
        if status is None or status.free_bytes is None
        else status.free_bytes + max(0, used * counts[name] // rebalance_plan.SLOT_COUNT - (status.missing_bytes or 0))
        for name, status in statuses.items()
    }


def _slots_per_member(table: Placement, members: Mapping[str, object]) -> Mapping[str, int]:
    if not table.slots:
        return dict.fromkeys(members, rebalance_plan.SLOT_COUNT)
    return Counter(member for owners in table.slots for member in owners)


def _cluster_capacity_bytes(table: Placement, sizes: Mapping[str, int | None]) -> int | None:
    """Return how many bytes of distinct chunks the cluster can hold, or None if a replica owner did not respond."""
    counts = _slots_per_member(table, sizes)
    known = {name: size for name, size in sizes.items() if size is not None}
    if not known.keys() >= {name for name, number in counts.items() if number}:
        return None
    return rebalance_plan.capacity_of_assignment(
        known, [{*slot} for slot in table.slots] or [known.keys()] * rebalance_plan.SLOT_COUNT
    )


def _describe_placement(
    table: Placement,
    planned: Placement | None,
    used: int,
    sizes: Mapping[str, int | None],
    statuses: Mapping[str, NodeStatus | None],
    rate: float,
) -> models.PlacementReport:
    now, later = _slots_per_member(table, sizes), None if planned is None else _slots_per_member(planned, sizes)
    fetches = {} if planned is None else _gained_slot_counts(table, planned, sizes)
    members = [
        models.MemberPlacement(
            id=name,
            disk_bytes=size,
            slots=now.get(name, 0),
            leaving=name in table.draining,
            missing_bytes=None if (status := statuses[name]) is None else status.under_replicated_bytes,
            planned_slots=None if later is None else later.get(name, 0),
            fetch_bytes=None if planned is None else used * fetches.get(name, 0) // rebalance_plan.SLOT_COUNT,
        )
        for name, size in sorted(sizes.items())
    ]
    most = used * max(fetches.values(), default=0) // rebalance_plan.SLOT_COUNT
    plan = None
    if planned is not None:
        plan = models.PlacementPlan(
            copies=planned.replicas,
            witness=planned.witness or None,
            capacity_bytes=_cluster_capacity_bytes(planned, sizes),
            moved_bytes=used * sum(fetches.values()) // rebalance_plan.SLOT_COUNT,
            moved_s=round(most / rate),
        )
    return models.PlacementReport(
        number=table.number,
        copies=table.replicas,
        used_bytes=used,
        capacity_bytes=_cluster_capacity_bytes(table, sizes),
        with_one_more_bytes=_capacity_with_extra_member(planned or table, sizes),
        members=members,
        plan=plan,
    )


def _gained_slot_counts(table: Placement, planned: Placement, members: Mapping[str, object]) -> Counter[str]:
    every = [members.keys()] * rebalance_plan.SLOT_COUNT
    return Counter(
        member
        for old, new in zip(table.slots or every, planned.slots or every, strict=True)
        for member in {*new} - {*old}
    )


def _capacity_with_extra_member(table: Placement, sizes: Mapping[str, int | None]) -> int | None:
    """Return the cluster's capacity with one more member that has the median disk size."""
    excluded = {*table.draining, table.witness}
    known = {name: size for name, size in sizes.items() if size is not None and name not in excluded}
    if not known or len(known) >= limits.MEMBERS_MAX:
        return None
    copies = table.replicas or limits.COPIES_DEFAULT
    return rebalance_plan.usable_bytes({**known, "": round(statistics.median(known.values()))}, copies)
