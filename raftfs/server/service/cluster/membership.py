"""Membership changes: adding, promoting, replacing, moving and removing members, and leadership transfer.

A new member starts as a learner. The leader promotes it to voter once it has the log and every chunk. A member is
removed only if each of its chunks is on a majority of the remaining voters: file data is written to a majority of the
voters of that time, and must stay on a majority of the current voters. Even a learner may hold a chunk's last replica.

With a placement table, a member must be drained first: the table marks it as draining, and it can be removed once other
members have its chunks. A removal never changes the table.

The members' status reports only explain a delay. The decision is made for each chunk, by ``last_replica_check``,
after ``removal_scrub`` has verified the remaining replicas.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Set
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import msgspec

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.config import MemberConfig
from raftfs.errors import Conflict, InvalidRequest, NotFound, RaftfsError, Unavailable
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.service.cluster.removal_scrub import RemovalScrub, RequestReport
from raftfs.server.service.cluster.slow_leader import SlowLeaderMonitor
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.cluster.successors import Succession
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.placement.last_replica_check import Condition, Departure, LastReplicaCheck
from raftfs.server.service.placement.slot_coverage import count_replicas_per_slot, has_assigned_chunks
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import Placement

log = logging.getLogger(__name__)


class _ConcurrentMembershipChange(Exception):
    """Another membership change took effect first."""


class _Removal(NamedTuple):
    """A member that is about to leave, and the cluster without it."""

    name: str
    table: Placement
    remaining: Configuration
    drained: bool  # the member is removed, not replaced


def initial_configuration(members: Iterable[MemberConfig]) -> Configuration:
    return Configuration(tuple(MemberRecord(member.id, member.peer, member.url) for member in members))


class MembershipManager:
    """Changes the membership on the leader. Operations raise NotLeader on other nodes, and the errors of a proposal.
    They are idempotent: a request that was already applied succeeds again."""

    def __init__(
        self,
        context: ServiceContext,
        cluster: ClusterView,
        proposer: Proposer,
        last_copies: LastReplicaCheck,
        request_scrub_report: RequestReport,
        succession: Succession,
        slow_leader: SlowLeaderMonitor,
    ) -> None:
        self._succession = succession
        self._slow_leader = slow_leader
        self._consensus, self._cluster, self._proposer = context.consensus, cluster, proposer
        self._reader, self._last_copies = context.reader, last_copies
        self._transport = context.transport
        self._new_scrub = partial(RemovalScrub, context, request_scrub_report)
        self._scrubs: dict[str, RemovalScrub] = {}  # by the member that is to leave
        self._promotion_indexes: dict[str, int] = {}  # learner → log index whose chunks it needs for promotion

    async def add(self, name: str, peer: str, url: str, *, timeout_s: float | None = None) -> bool:
        """Add a learner, and return True if it is new. The learner must start with an empty data directory. Raise
        Conflict if another member has the same id or one of the addresses."""
        record = _new_learner_record(name, peer, url)
        return await self._retry_on_concurrent_change(lambda ends_s: self._add(record, ends_s), timeout_s)

    async def _add(self, record: MemberRecord, deadline_s: float) -> bool:
        present = self._consensus.configuration
        known = present.get(record.id)
        if known is not None and (known.peer, known.url) == (record.peer, record.url):
            await self._ensure_record_committed(record.id, known, deadline_s)
            return False
        for member in present.members:
            if member.id == record.id or member.peer == record.peer or member.url == record.url:
                raise Conflict(
                    f"{member.id} is already a member, at {member.peer} and {member.url}; to replace it with another "
                    f"machine, run: raftfs cluster replace {member.id}",
                    outcome="not_applied",
                )
        await self._commit_member_change(record.id, None, record, deadline_s)
        log.info("added %s at %s as a learner; it becomes a voter when it has caught up", record.id, record.peer)
        return True

    async def remove(
        self, name: str, *, uuid: str | None = None, force: bool = False, timeout_s: float | None = None
    ) -> None:
        """Remove a member. ``uuid`` identifies its data directory and makes the request safe to retry: a member that
        was added again under the same id is not affected. Raise NotFound, Conflict, or Unavailable (not applied) while
        the other members lack chunks. ``force`` skips that check, and loses the chunks that only this member has."""
        self._proposer.require_leader()
        known = self._consensus.configuration.get(name)
        target_uuid = uuid if uuid is not None or known is None else known.uuid
        await self._retry_on_concurrent_change(lambda ends_s: self._remove(name, target_uuid, force, ends_s), timeout_s)

    async def _remove(self, name: str, target_uuid: str | None, force: bool, deadline_s: float) -> None:
        record = self._consensus.configuration.get(name)
        if record is None:
            await self._ensure_record_committed(name, None, deadline_s)
            if target_uuid is None:
                self._get_member(name)
            return
        if target_uuid and record.uuid != target_uuid:
            raise _directory_mismatch_error(record, target_uuid)
        remaining = self._consensus.configuration.without_member(name)
        if not remaining.voters:
            raise Conflict(f"cannot remove the member: {name} is the only voting member", outcome="not_applied")
        has_data = bool(record.uuid or record.voter)
        if has_data and not force:
            await self._await_latest_placement_table(deadline_s)
            _require_drained(name, self._reader.placement())
        if name == self._cluster.node_id:
            await self._succession.hand_over(timeout_s=_remaining_s(deadline_s))
            self._proposer.require_leader()
            detail = "cannot remove the leader: no other member can take over the leadership"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=1.0)
        # The check holds only for the members that it asked, so the change is conditional on them.
        checked = await self._await_safe_removal(name, force, deadline_s, drained=True) if has_data else None
        await self._commit_member_change(name, record, None, deadline_s, checked)
        log.info("removed member %s", name)

    async def replace(
        self,
        name: str,
        peer: str | None = None,
        url: str | None = None,
        *,
        uuid: str | None = None,
        force: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        """Replace a lost member with an empty machine, and exclude the old data directory permanently. Addresses
        default to the old ones. ``uuid`` identifies the lost directory and makes the request safe to retry. Raise
        Conflict if the member is reachable or was a few seconds ago. Unavailable and ``force`` are as in ``remove``."""
        self._proposer.require_leader()
        old = self._get_member(name)
        new = _new_learner_record(name, peer or old.peer, url or old.url)
        target_uuid = old.uuid if uuid is None else uuid
        await self._retry_on_concurrent_change(lambda ends_s: self._replace(new, target_uuid, force, ends_s), timeout_s)

    async def _replace(self, new: MemberRecord, target_uuid: str, force: bool, deadline_s: float) -> None:
        name, old = new.id, self._get_member(new.id)
        moves = (old.peer, old.url) != (new.peer, new.url)
        self._require_unused_addresses(new)
        if not moves and not old.voter and not old.uuid:
            # Already applied, and the new machine has not started yet.
            return await self._ensure_record_committed(name, old, deadline_s)
        status, peer = (await self._cluster.query_statuses())[name], self._consensus.status().peers.get(name)
        alive = status is not None or (peer is not None and peer.connected)
        if old.uuid != target_uuid:
            if alive and target_uuid and not moves:
                return await self._ensure_record_committed(
                    name, old, deadline_s
                )  # already applied; the new machine is running
            raise _directory_mismatch_error(old, target_uuid)
        if alive:
            # A busy member may not respond in time, and replacing it would exclude its data directory permanently.
            raise Conflict(
                f"cannot replace the member: {name} is still running; stop it first, or remove it",
                outcome="not_applied",
            )
        checked = None
        if old.uuid or old.voter:
            await self._await_latest_placement_table(deadline_s)
            checked = await self._await_safe_removal(name, force, deadline_s, drained=False)
        await self._commit_member_change(name, old, new, deadline_s, checked)
        log.info(
            "replacing %s with a new data directory at %s; it becomes a voter when it has caught up", name, new.peer
        )

    async def move(
        self,
        name: str,
        peer: str | None = None,
        url: str | None = None,
        *,
        uuid: str | None = None,
        timeout_s: float | None = None,
    ) -> None:
        """Change a member's addresses (None: unchanged). It keeps its data directory, which must match ``uuid`` if
        given, and its vote. Raise NotFound, or Conflict if another member has one of the addresses or if the member
        still runs with its old address, because a mistyped address would cut it off."""
        self._proposer.require_leader()
        old = self._get_member(name)
        new = _new_learner_record(name, peer or old.peer, url or old.url)
        target_uuid = old.uuid if uuid is None else uuid
        await self._retry_on_concurrent_change(
            lambda ends_s: self._change_addresses(new, target_uuid, ends_s), timeout_s
        )

    async def _change_addresses(self, new: MemberRecord, target_uuid: str, deadline_s: float) -> None:
        name, old = new.id, self._get_member(new.id)
        if old.uuid != target_uuid:
            raise _directory_mismatch_error(old, target_uuid)
        self._require_unused_addresses(new)
        if (old.peer, old.url) == (new.peer, new.url):
            return await self._ensure_record_committed(name, old, deadline_s)
        status = (await self._cluster.query_statuses())[name]
        if status is not None and status.peer == old.peer != new.peer:
            raise Conflict(
                f"{name} is still running with {old.peer} in its configuration: restart it with its new address first",
                outcome="not_applied",
            )
        await self._commit_member_change(
            name, old, msgspec.structs.replace(old, peer=new.peer, url=new.url), deadline_s
        )
        log.info("the addresses of %s are now %s and %s", name, new.peer, new.url)

    def _require_unused_addresses(self, new: MemberRecord) -> None:
        for member in self._consensus.configuration.members:
            if member.id != new.id and (member.peer == new.peer or member.url == new.url):
                raise Conflict(
                    f"member {member.id} already uses that address (the peer address or the URL)", outcome="not_applied"
                )

    async def transfer_leadership(self, to: str | None = None, *, timeout_s: float | None = None) -> None:
        """Make ``to``, or else the best successor, the leader. Raise NotFound, Conflict or Unavailable."""
        self._proposer.require_leader()
        if to == self._cluster.node_id:
            await self._slow_leader.announce_choice(to)
            return
        if to is not None and not self._get_member(to).voter:
            raise Conflict(f"{to} is not a voter yet, so it cannot become the leader", outcome="not_applied")
        if to is not None and self._cluster.storage_fault is None and (fault := await self._storage_fault_of(to)):
            raise Conflict(f"{to} cannot become the leader: {fault}", outcome="not_applied")
        if not self._consensus.configuration.voters - {self._cluster.node_id}:
            raise Conflict("cannot transfer leadership: there is no other voting member", outcome="not_applied")
        timeout_s = self._proposer.timeout_s(timeout_s)
        if to is None:
            has_moved = await self._succession.hand_over(timeout_s=timeout_s)
        else:
            has_moved = await self._consensus.leadership.transfer_leadership(timeout_s=timeout_s, to=to)
        if not has_moved:
            detail = f"the leadership transfer to {to or 'another member'} timed out"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=1.0)
        if to is not None:
            await self._slow_leader.announce_choice(to)

    async def _storage_fault_of(self, name: str) -> str | None:
        if self._cluster.peer_storage_faults.get(name):
            await self._cluster.query_peer_statuses()  # it may just have recovered
        return self._cluster.peer_storage_faults.get(name)

    async def run_round(self) -> None:
        """On the leader, promote a learner that has caught up with the log, the state and its chunks."""
        configuration = self._consensus.configuration
        learners = {member.id: member for member in configuration.members if not member.voter}
        self._promotion_indexes = {name: index for name, index in self._promotion_indexes.items() if name in learners}
        if not self._consensus.is_leader or not learners:
            return
        commit, table = self._consensus.commit_index, self._reader.placement()
        statuses = await self._cluster.query_statuses()
        for name, learner in sorted(learners.items()):
            since, status = self._promotion_indexes.setdefault(name, commit), statuses.get(name)
            has_chunks = has_assigned_chunks(status, table, since)
            if status is not None and has_chunks and learner.uuid and _has_caught_up(status, commit):
                await self._promote(learner)
                return  # one at a time

    async def _promote(self, learner: MemberRecord) -> None:
        """Promote a learner to voter. ``learner`` must be the record from before its status was queried, because that
        status says nothing about a data directory that replaced it since."""
        voter = msgspec.structs.replace(learner, voter=True)
        with suppress(_ConcurrentMembershipChange):
            await self._commit_member_change(learner.id, learner, voter, _now_s() + self._proposer.timeout_s(None))
            log.info("%s has caught up and is now a voter", learner.id)

    async def _await_latest_placement_table(self, deadline_s: float) -> None:
        """If a placement table exists, wait until the latest one is applied locally. A new leader may lag."""
        if not self._reader.placement().number:
            return
        try:
            await self._consensus.barrier(timeout_s=_remaining_s(deadline_s))
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise

    async def _await_safe_removal(self, name: str, force: bool, deadline_s: float, *, drained: bool) -> Configuration:
        """Wait until the other members have a reachable majority and, unless ``force``, do not need this member's
        chunks. Return the configuration that was checked. ``drained``: the member is removed, not replaced. Raise
        Unavailable on timeout, and Conflict if the member must be drained first."""
        commit = self._consensus.commit_index
        # The last status query must end in time even if a member is frozen, or the caller gets no explanation.
        last_s = deadline_s - limits.STATUS_S_MAX
        while True:
            present = self._consensus.configuration
            remaining, statuses = present.without_member(name), await self._cluster.query_statuses()
            table = self._reader.placement()
            if drained and not force:
                _require_drained(name, table)
            # No write after the table that drains a member relies on that member's replicas.
            index = 1 if drained and table.slots else commit
            reason = _describe_missing_quorum(remaining, statuses)
            if not (reason or force):
                removal = _Removal(name, table, remaining, drained)
                reason = await self._find_data_objection(removal, statuses, index, last_s)
            if not reason:
                return present
            self._proposer.require_leader()
            if _now_s() >= last_s:
                change = "removed" if drained else "replaced"
                raise Unavailable(f"{name} cannot be {change} yet: {reason}", outcome="not_applied", retry_after_s=1.0)
            await asyncio.sleep(min(limits.MEMBERS_POLL_S, last_s - _now_s()))

    async def _find_data_objection(
        self, removal: _Removal, statuses: Mapping[str, NodeStatus | None], index: int, last_s: float
    ) -> str:
        """Return why the other members still need this member's data, or "". Wait until ``last_s`` at most."""
        name = removal.name
        remaining = removal.remaining
        condition = self._condition_of(name, statuses)
        sources = _select_responding(remaining, statuses)
        scrub = None
        if condition != "lost":  # nothing can be repaired from a lost data directory
            scrub = self._scrub_for(name)
            if await scrub.wait(sources, _remaining_s(last_s - limits.STATUS_S_MAX)):
                statuses = await self._cluster.query_statuses()  # with what the scrubs have found
                sources = _select_responding(remaining, statuses)
            if reason := _describe_missing_quorum(remaining, statuses) or await scrub.reason_to_keep(name, sources):
                return reason
            sources = scrub.verified(sources)
        shortfall = _describe_incomplete_members(removal, statuses, index)
        if condition == "lost" and not shortfall:
            return ""
        departure = _plan_departure(removal, condition, sources, not shortfall)
        objection = await self._last_copies.reason_to_keep(departure, _remaining_s(last_s))
        if scrub is not None:
            scrub.keep_alive()
        if not objection:
            return ""
        if unverified := _select_responding(remaining, statuses).keys() - sources.keys():
            objection += f". The replicas on {_format_member_names(unverified)} cannot be verified: run `raftfs doctor`"
        return f"{objection}. Members: {shortfall}" if shortfall else objection

    def _scrub_for(self, name: str) -> RemovalScrub:
        self._scrubs = {leaving: scrub for leaving, scrub in self._scrubs.items() if not scrub.is_outdated}
        if name not in self._scrubs:
            self._scrubs[name] = self._new_scrub()
            self._last_copies.discard_results(name)  # they count files that the new scrub may quarantine
        return self._scrubs[name]

    def _condition_of(self, name: str, statuses: Mapping[str, NodeStatus | None]) -> Condition:
        peer = self._consensus.status().peers.get(name)
        if statuses.get(name) is not None or (peer is not None and peer.connected):
            return "running"
        return "lost" if self._transport.has_lost_data_directory(name) else "stopped"

    async def _retry_on_concurrent_change[T](self, work: Callable[[float], Awaitable[T]], timeout_s: float | None) -> T:
        """Call ``work`` with its deadline in event loop time, and retry if another membership change came first."""
        deadline_s = _now_s() + self._proposer.timeout_s(timeout_s)
        while True:
            self._proposer.require_leader()
            try:
                return await work(deadline_s)
            except _ConcurrentMembershipChange as overtaken:
                if _now_s() >= deadline_s:
                    raise Conflict(str(overtaken), outcome="not_applied", retry_after_s=1.0) from None

    async def _ensure_record_committed(self, name: str, known: MemberRecord | None, deadline_s: float) -> None:
        """Ensure that the member's record ``known`` is committed. The log may end with an earlier leader's change that
        can still be lost; committing an identical configuration after it makes it permanent."""
        await self._commit_member_change(name, known, known, deadline_s)

    async def _commit_member_change(
        self,
        name: str,
        known: MemberRecord | None,
        new: MemberRecord | None,
        deadline_s: float,
        checked: Configuration | None = None,
    ) -> None:
        """Replace the member's record ``known`` with ``new`` (None: not a member) as soon as Raft allows it. Raise
        ``_ConcurrentMembershipChange`` if the record has changed by then, or a data directory of ``checked`` has
        left."""

        def describe_conflict(now: Configuration) -> str:
            if now.get(name) != known:
                return f"member {name} was changed by another request in the meantime"
            if checked is not None and not _member_data_dir_uuids(checked) <= _member_data_dir_uuids(now):
                return "another member was removed or replaced in the meantime"
            return ""

        def change(now: Configuration) -> Configuration:
            if reason := describe_conflict(now):
                raise ValueError(reason)
            return now.without_member(name) if new is None else now.with_member(new)

        while True:
            try:
                return await self._consensus.change_members(change, timeout_s=_remaining_s(deadline_s))
            except Conflict as conflict:
                if reason := describe_conflict(self._consensus.configuration):
                    raise _ConcurrentMembershipChange(reason) from conflict
                if _now_s() >= deadline_s:
                    raise
            await asyncio.sleep(limits.MEMBERS_POLL_S)

    def _get_member(self, name: str) -> MemberRecord:
        record = self._consensus.configuration.get(name)
        if record is None:
            members = ", ".join(sorted(self._consensus.configuration.ids))
            raise NotFound(f"{name!r} is not a member; the members are {members}", outcome="not_applied")
        return record


def _select_responding(members: Configuration, statuses: Mapping[str, NodeStatus | None]) -> dict[str, NodeStatus]:
    return {one: status for one in members.ids if (status := statuses.get(one)) is not None}


def _plan_departure(
    removal: _Removal, condition: Condition, sources: Mapping[str, NodeStatus], others_are_complete: bool
) -> Departure:
    table = removal.table
    counted = frozenset(sources).difference(table.draining)
    required = 1  # if the others are complete, only a chunk that has vanished unnoticed can need this member
    if not others_are_complete:
        required = _required_replicas(removal)
        if not table.slots:
            counted &= removal.remaining.voters
    full = frozenset(one for one, status in sources.items() if status.full or status.storage_fault)
    return Departure(removal.name, condition, table, frozenset(sources), counted, full, required, others_are_complete)


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _remaining_s(deadline_s: float) -> float:
    """Return the seconds until the deadline, but at least 0.1, so that a started step can still get its response."""
    return max(0.1, deadline_s - _now_s())


def _directory_mismatch_error(record: MemberRecord, target_uuid: str) -> Conflict:
    return Conflict(
        f"{record.id} now has a different data directory (uuid {record.uuid or 'none yet'}) from the one that this "
        f"request refers to ({target_uuid or 'none yet'}); check the members again: raftfs cluster status",
        outcome="not_applied",
    )


def _has_caught_up(status: NodeStatus, commit: int) -> bool:
    return commit - status.applied_index <= limits.PROMOTION_LAG_ENTRIES_MAX


def _require_drained(name: str, table: Placement) -> None:
    """Raise Conflict if a placement table is active and the member is not draining."""
    if table.slots and name not in table.draining:
        raise Conflict(
            f"{name} may hold chunks that have too few replicas on other members. Drain it first: raftfs cluster "
            f"place --without {name}",
            outcome="not_applied",
        )


def _member_data_dir_uuids(configuration: Configuration) -> set[tuple[str, str]]:
    return {(member.id, member.uuid) for member in configuration.members if member.voter or member.uuid}


def _describe_missing_quorum(remaining: Configuration, statuses: Mapping[str, NodeStatus | None]) -> str:
    """Explain why the remaining members have no quorum, or return "" if they have one."""
    need, alive = len(remaining.voters) // 2 + 1, {one for one in remaining.voters if statuses.get(one) is not None}
    if len(alive) >= need:
        return ""
    return (
        f"{need} of the remaining members must be running; reachable: {_format_member_names(alive)}. Start the others"
    )


def _required_replicas(removal: _Removal) -> int:
    """Return how many replicas of a chunk the remaining members need before one is removed (``drained``) or replaced.

    The replicas of a dead member are unreadable already, so its replacement needs only enough of them to outlast the
    failures that the remaining members tolerate.
    """
    table = removal.table
    if table.slots:
        return table.replicas if removal.drained else min(table.write_quorum, table.replicas - 1)
    voters = len(removal.remaining.voters)
    return voters // 2 + 1 if removal.drained else (voters - 1) // 2 + 1


def _describe_incomplete_members(removal: _Removal, statuses: Mapping[str, NodeStatus | None], index: int) -> str:
    """Explain which of the remaining members lack chunks that were referenced at the log index ``index``. Return "" if
    the complete ones hold the required replicas in every slot: a dead member may have been a substitute in any."""
    table = removal.table
    remaining = removal.remaining
    owners = remaining.ids & set[str]().union(*table.slots) if table.slots else remaining.voters
    complete = {one for one in owners if has_assigned_chunks(statuses.get(one), table, index)}
    required = _required_replicas(removal)
    if all(count >= required for count in count_replicas_per_slot(table, complete) or [len(complete)]):
        return ""
    lagging = [_describe_incomplete_member(one, statuses.get(one)) for one in sorted(owners - complete)]
    text = "; ".join([*lagging, f"fully replicated: {_format_member_names(complete)}"])
    absent = sorted({one for slot in table.slots for one in slot if statuses.get(one) is None})
    if set(absent) - {removal.name}:
        flags = " ".join(f"--without {one}" for one in absent if one == removal.name or one in remaining.ids)
        text += f". Reassign the slots of members that are permanently lost: raftfs cluster place {flags}".rstrip()
    return text


def _describe_incomplete_member(name: str, status: NodeStatus | None) -> str:
    if status is None:
        return f"{name} is not reachable"
    if not status.missing_chunks:
        return f"{name} is checking its chunks"
    return f"{name} lacks {plural(status.missing_chunks, 'chunk')}{' and its disk is full' if status.full else ''}"


def _format_member_names(members: Set[str]) -> str:
    return ", ".join(sorted(members)) or "none"


def _new_learner_record(name: str, peer: str, url: str) -> MemberRecord:
    """Return the record of a learner whose data directory is not known yet, or raise InvalidRequest."""
    found = MemberConfig.from_keys(
        {"id": name, "peer": peer, "url": url},
        lambda problem: InvalidRequest(f"invalid member: {problem}", outcome="not_applied"),
    )
    return MemberRecord(found.id, found.peer, found.url.rstrip("/"), voter=False)
