"""Capacity reports, and changes of the placement table, which assigns chunks to members."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Mapping, Sequence, Set
from typing import Final

import msgspec

from raftfs import limits
from raftfs.errors import Conflict, InvalidRequest, PreconditionFailed, Unavailable
from raftfs.server.service.cluster.status import Cluster, NodeStatus
from raftfs.server.service.context import Context
from raftfs.server.service.placement import rebalance_plan
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.reports import models
from raftfs.server.state import Place, Placement
from raftfs.server.state.chunks.placement import PLACEMENT_SINCE

_KNOWN_S: Final = 60.0


class Wish(msgspec.Struct, frozen=True):
    """An administrator's request to change the placement. ``copies``: the replication factor; 0 for all members, None
    for no change. ``without``: additional members to drain; an empty list cancels all drains. ``with_members``: members
    whose drain is cancelled."""

    copies: int | None = None
    without: Sequence[str] | None = None
    with_members: Sequence[str] = ()


class Placing:
    def __init__(self, context: Context, cluster: Cluster, proposer: Proposer) -> None:
        self._consensus, self._reader, self._thread = context.consensus, context.reader, context.housekeeping
        self._workers, self._clock = context.workers, context.clock
        self._rate = context.config.backfill_mb_per_s * 1e6
        self._cluster, self._proposer = cluster, proposer
        self._used, self._used_until_s = 0, 0.0

    async def report(self, wish: Wish | None = None) -> models.PlacementReport:
        """Return the cluster's usage and capacity, and the effect that ``request`` would have. Raise like ``plan``."""
        table, used, answers = self._reader.placement(), await self._used_bytes(), await self._cluster.ask_all()
        sizes = _disk_sizes(table, used, answers)
        wanted = None if wish is None else await self.plan(wish, table, sizes)
        return _report(table, wanted, used, sizes, answers, self._rate)

    async def place(self, wish: Wish, present: int | None, *, timeout_s: float | None = None) -> models.PlacementReport:
        """Replace the placement table and return the effect. Raise PreconditionFailed if ``present`` is given and is
        not the current table's number, and the errors of ``plan``."""
        self._proposer.require_leader()
        self._used_until_s = 0.0  # a member's size includes its chunks, so a stale sum would distort the plan
        table, used, answers = self._reader.placement(), await self._used_bytes(), await self._cluster.ask_all()
        if present not in (None, table.number):
            raise PreconditionFailed(
                f"cannot apply the new placement, because "
                f"the placement table has changed: its number is now {table.number}, not {present}"
            )
        sizes = _disk_sizes(table, used, answers)
        wanted = await self.plan(wish, table, sizes)
        if (wanted.copies, wanted.slots, wanted.leaving) != (table.copies, table.slots, table.leaving):
            command = Place(table.number, wanted.copies, wanted.slots, wanted.leaving)
            await self._proposer.propose(command, timeout_s=timeout_s)
        return _report(table, wanted, used, sizes, answers, self._rate)

    async def plan(self, wish: Wish, table: Placement, sizes: Mapping[str, int | None]) -> Placement:
        """Return the placement table that satisfies a request. Raise InvalidRequest for unknown members, Unavailable if
        a member's disk size is unknown, and Conflict if the disks cannot hold all replicas."""
        if self._reader.applied().version < PLACEMENT_SINCE:
            raise Conflict(
                "cannot change the placement of replicas: "
                "at least one member is not yet running a release that supports placement; see `raftfs cluster status`"
            )
        copies = wish.copies if wish.copies is not None else table.copies or limits.COPIES_DEFAULT
        leaving = _leaving(wish, table, sizes.keys())
        if copies == 1:
            raise InvalidRequest(
                "a replication factor of 1 would lose data when a disk fails: use at least 2, or 0 for a replica on "
                "every member"
            )
        if copies == 0:
            if {*leaving} & sizes.keys():
                raise InvalidRequest(
                    "a member cannot be drained while every member holds a full replica; to cancel the drain of "
                    f"{', '.join(sorted({*leaving} & sizes.keys()))}, pass --with-all"
                )
            return Placement(table.number + 1)
        rest = {name: size for name, size in sizes.items() if name not in leaving}
        if silent := sorted(name for name, size in rest.items() if size is None):
            raise Unavailable(
                f"the disk size of {', '.join(silent)} is unknown: start the node, or pass "
                f"{' '.join(f'--without {name}' for name in silent)}",
                outcome="not_applied",
            )
        known = {name: size for name, size in rest.items() if size is not None}
        try:
            slots = await self._workers.run(rebalance_plan.plan, known, copies, table)
        except ValueError as error:
            draining = ", ".join(name for name in table.leaving if name in sizes and name in leaving)
            hint = f"; {draining} is draining (use --with to cancel the drain)" if draining else ""
            raise Conflict(f"{error}{hint}", outcome="not_applied") from None
        return Placement(table.number + 1, copies, slots, leaving)

    async def _used_bytes(self) -> int:
        """Return the total size of all distinct chunks. The result is cached, because it takes a full scan."""
        if self._clock.monotonic() >= self._used_until_s:
            self._used = await self._thread.call(lambda reader: reader.chunk_bytes())
            self._used_until_s = self._clock.monotonic() + _KNOWN_S
        return self._used


def _leaving(wish: Wish, table: Placement, members: Set[str]) -> list[str]:
    """Return the members that are draining in the new table, or raise InvalidRequest."""
    drained, kept = {*(wish.without or ())}, {*wish.with_members}
    if unknown := sorted((drained | kept) - members - {*table.leaving}):
        raise InvalidRequest(f"not a member: {', '.join(unknown)}; the members are {', '.join(sorted(members))}")
    if both := sorted(drained & kept):
        raise InvalidRequest(f"{', '.join(both)} cannot be given to both --with and --without")
    if wish.without is None or wish.without:
        drained |= {*table.leaving} - kept
    # Removed members stay in the list, because an upload in progress may still count their replicas.
    gone = [name for name in table.leaving if name not in members]
    return [*gone, *sorted(drained & members)][-limits.MEMBERS_LEAVING_MAX :]


def _disk_sizes(table: Placement, used: int, answers: Mapping[str, NodeStatus | None]) -> dict[str, int | None]:
    """Return each member's capacity for chunks (stored bytes plus free space), or None if it did not respond."""
    numbers = _numbers(table, answers)
    return {
        name: None
        if said is None or said.free_bytes is None
        else said.free_bytes + max(0, used * numbers[name] // rebalance_plan.SLOTS - (said.missing_bytes or 0))
        for name, said in answers.items()
    }


def _numbers(table: Placement, members: Mapping[str, object]) -> Mapping[str, int]:
    if not table.slots:
        return dict.fromkeys(members, rebalance_plan.SLOTS)
    return Counter(member for holders in table.slots for member in holders)


def _capacity(table: Placement, sizes: Mapping[str, int | None]) -> int | None:
    """Return how many bytes of distinct chunks the cluster can hold, or None if a replica owner did not respond."""
    numbers = _numbers(table, sizes)
    known = {name: size for name, size in sizes.items() if size is not None}
    if not known.keys() >= {name for name, number in numbers.items() if number}:
        return None
    return rebalance_plan.held_bytes(known, [{*slot} for slot in table.slots] or [known.keys()] * rebalance_plan.SLOTS)


def _report(
    table: Placement, wanted: Placement | None, used: int, sizes: Mapping[str, int | None],
    answers: Mapping[str, NodeStatus | None], rate: float,
) -> models.PlacementReport:  # fmt: skip
    now, later = _numbers(table, sizes), None if wanted is None else _numbers(wanted, sizes)
    fetches = {} if wanted is None else _fetches(table, wanted, sizes)
    members = [
        models.MemberPlacement(
            id=name, disk_bytes=size, slots=now.get(name, 0), leaving=name in table.leaving,
            missing_bytes=None if (said := answers[name]) is None else said.missing_bytes,
            planned_slots=None if later is None else later.get(name, 0),
            fetch_bytes=None if wanted is None else used * fetches.get(name, 0) // rebalance_plan.SLOTS,
        )
        for name, size in sorted(sizes.items())
    ]  # fmt: skip
    most = used * max(fetches.values(), default=0) // rebalance_plan.SLOTS
    plan = None
    if wanted is not None:
        plan = models.PlacementPlan(
            copies=wanted.copies, capacity_bytes=_capacity(wanted, sizes),
            moved_bytes=used * sum(fetches.values()) // rebalance_plan.SLOTS, moved_s=round(most / rate),
        )  # fmt: skip
    return models.PlacementReport(
        number=table.number, copies=table.copies, used_bytes=used, capacity_bytes=_capacity(table, sizes),
        with_one_more_bytes=_with_one_more(wanted or table, sizes), members=members, plan=plan,
    )  # fmt: skip


def _fetches(table: Placement, wanted: Placement, members: Mapping[str, object]) -> Counter[str]:
    every = [members.keys()] * rebalance_plan.SLOTS
    return Counter(
        member
        for old, new in zip(table.slots or every, wanted.slots or every, strict=True)
        for member in {*new} - {*old}
    )


def _with_one_more(table: Placement, sizes: Mapping[str, int | None]) -> int | None:
    """Return the cluster's capacity with one more member that has the median disk size."""
    known = {name: size for name, size in sizes.items() if size is not None and name not in table.leaving}
    if not known or len(known) >= limits.MEMBERS_MAX:
        return None
    copies = table.copies or limits.COPIES_DEFAULT
    return rebalance_plan.usable_bytes({**known, "": round(statistics.median(known.values()))}, copies)
