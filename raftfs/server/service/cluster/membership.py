"""Membership changes: adding, promoting, replacing, moving and removing members, and leadership transfer.

A new member starts as a learner. The leader promotes it to voter once it has the log and every chunk. A member is
removed only if a majority of the remaining voters has every chunk: file data is written to a majority of the voters of
that time, and must stay on a majority of the current voters. Even a learner may hold a chunk's last replica.

With a placement table, a member must be drained first: the table marks it as draining, and it can be removed once the
replica owners of every slot have their chunks. A removal never changes the table. A member that is still connected is
also checked for last replicas (``last_replica_check``).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Set
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

import msgspec

from raftfs import limits
from raftfs.errors import Conflict, InvalidRequest, NotFound, RaftfsError, Unavailable
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.service.cluster.status import Cluster, NodeStatus
from raftfs.server.service.context import Context
from raftfs.server.service.placement.last_replica_check import LastCopies
from raftfs.server.service.placement.slot_coverage import count_copies, has_own_chunks
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Placement
from raftfs.wording import plural

if TYPE_CHECKING:
    from raftfs.settings import MemberConfig

log = logging.getLogger(__name__)

T = TypeVar("T")


class _Overtaken(Exception):
    """Another membership change took effect first."""


def bootstrap(members: Iterable[MemberConfig]) -> Configuration:
    """Return a new cluster's Raft configuration, from the members in the configuration file."""
    return Configuration(tuple(MemberRecord(member.id, member.peer, member.url) for member in members))


class Members:
    """Changes the membership on the leader. Operations raise NotLeader on other nodes, and the errors of a proposal.
    They are idempotent: a request that was already applied succeeds again."""

    def __init__(self, context: Context, cluster: Cluster, proposer: Proposer, last_copies: LastCopies) -> None:
        self._consensus, self._cluster, self._proposer = context.consensus, cluster, proposer
        self._reader, self._last_copies = context.reader, last_copies
        self._needed_indexes: dict[str, int] = {}  # learner → log index whose chunks it needs for promotion

    async def add(self, name: str, peer: str, url: str, *, timeout_s: float | None = None) -> bool:
        """Add a learner, and return True if it is new. The learner must start with an empty data directory. Raise
        Conflict if another member has the same id or one of the addresses."""
        record = _record(name, peer, url)
        return await self._retry_if_overtaken(lambda ends_s: self._add(record, ends_s), timeout_s)

    async def _add(self, record: MemberRecord, ends_s: float) -> bool:
        present = self._consensus.configuration
        known = present.get(record.id)
        if known is not None and (known.peer, known.url) == (record.peer, record.url):
            await self._confirm(record.id, known, ends_s)
            return False
        for member in present.members:
            if member.id == record.id or member.peer == record.peer or member.url == record.url:
                raise Conflict(
                    f"{member.id} is already a member, at {member.peer} and {member.url}; to replace it with another "
                    f"machine, run: raftfs cluster replace {member.id}",
                    outcome="not_applied",
                )
        await self._change(record.id, None, record, ends_s)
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
        meant = uuid if uuid is not None or known is None else known.uuid
        await self._retry_if_overtaken(lambda ends_s: self._remove(name, meant, force, ends_s), timeout_s)

    async def _remove(self, name: str, meant: str | None, force: bool, ends_s: float) -> None:
        record = self._consensus.configuration.get(name)
        if record is None:
            await self._confirm(name, None, ends_s)
            if meant is None:
                self._get_member(name)
            return
        if meant and record.uuid != meant:
            raise _other_directory(record, meant)
        rest = self._consensus.configuration.without(name)
        if not rest.voters:
            raise Conflict(f"cannot remove the member: {name} is the only voting member", outcome="not_applied")
        has_data = bool(record.uuid or record.voter)
        if has_data and not force:
            await self._catch_up(ends_s)
            _require_drained(name, self._reader.placement())
        if name == self._cluster.node_id:
            await self._consensus.transfer(timeout_s=_remaining_s(ends_s))
            self._proposer.require_leader()
            raise Unavailable(
                "cannot remove the leader: no other member can take over the leadership",
                outcome="not_applied",
                retry_after_s=1.0,
            )
        checked = await self._require_chunks(name, force, ends_s, drained=True) if has_data else None
        await self._change(name, record, None, ends_s, checked)
        log.info("removed member %s", name)

    async def replace(
        self, name: str, peer: str | None = None, url: str | None = None, *, uuid: str | None = None,
        force: bool = False, timeout_s: float | None = None,
    ) -> None:  # fmt: skip
        """Replace a lost member with an empty machine, and exclude the old data directory permanently. Addresses
        default to the old ones. ``uuid`` identifies the lost directory and makes the request safe to retry. Raise
        Conflict if the member is reachable or was a few seconds ago. Unavailable and ``force`` are as in ``remove``."""
        self._proposer.require_leader()
        old = self._get_member(name)
        new = _record(name, peer or old.peer, url or old.url)
        meant = old.uuid if uuid is None else uuid
        await self._retry_if_overtaken(lambda ends_s: self._replace(new, meant, force, ends_s), timeout_s)

    async def _replace(self, new: MemberRecord, meant: str, force: bool, ends_s: float) -> None:
        name, old = new.id, self._get_member(new.id)
        moves = (old.peer, old.url) != (new.peer, new.url)
        self._require_free(new)
        if not moves and not old.voter and not old.uuid:
            # Already applied, and the new machine has not started yet.
            return await self._confirm(name, old, ends_s)
        answer, link = (await self._cluster.ask_all())[name], self._consensus.status().peers.get(name)
        alive = answer is not None or (link is not None and link.connected)
        if old.uuid != meant:
            if alive and meant and not moves:
                return await self._confirm(name, old, ends_s)  # already applied; the new machine is running
            raise _other_directory(old, meant)
        if alive:
            # A busy member may not respond in time, and replacing it would exclude its data directory permanently.
            raise Conflict(
                f"cannot replace the member: {name} is still running; stop it first, or remove it",
                outcome="not_applied",
            )
        checked = None
        if old.uuid or old.voter:
            await self._catch_up(ends_s)
            checked = await self._require_chunks(name, force, ends_s, drained=False)
        await self._change(name, old, new, ends_s, checked)
        log.info(
            "replacing %s with a new data directory at %s; it becomes a voter when it has caught up", name, new.peer
        )

    async def move(
        self, name: str, peer: str | None = None, url: str | None = None, *, uuid: str | None = None,
        timeout_s: float | None = None,
    ) -> None:  # fmt: skip
        """Change a member's addresses (None: unchanged). It keeps its data directory, which must match ``uuid`` if
        given, and its vote. Raise NotFound, or Conflict if another member has one of the addresses or if the member
        still runs with its old address, because a mistyped address would cut it off."""
        self._proposer.require_leader()
        old = self._get_member(name)
        new = _record(name, peer or old.peer, url or old.url)
        meant = old.uuid if uuid is None else uuid
        await self._retry_if_overtaken(lambda ends_s: self._move(new, meant, ends_s), timeout_s)

    async def _move(self, new: MemberRecord, meant: str, ends_s: float) -> None:
        name, old = new.id, self._get_member(new.id)
        if old.uuid != meant:
            raise _other_directory(old, meant)
        self._require_free(new)
        if (old.peer, old.url) == (new.peer, new.url):
            return await self._confirm(name, old, ends_s)
        answer = (await self._cluster.ask_all())[name]
        if answer is not None and answer.peer == old.peer != new.peer:
            raise Conflict(
                f"{name} is still running with {old.peer} in its configuration: restart it with its new address first",
                outcome="not_applied",
            )
        await self._change(name, old, msgspec.structs.replace(old, peer=new.peer, url=new.url), ends_s)
        log.info("the addresses of %s are now %s and %s", name, new.peer, new.url)

    def _require_free(self, new: MemberRecord) -> None:
        for member in self._consensus.configuration.members:
            if member.id != new.id and (member.peer == new.peer or member.url == new.url):
                raise Conflict(
                    f"member {member.id} already uses that address (the peer address or the URL)", outcome="not_applied"
                )

    async def transfer(self, to: str | None = None, *, timeout_s: float | None = None) -> None:
        """Make ``to``, or else the voter with the newest log, the leader. Raise NotFound, Conflict or Unavailable."""
        self._proposer.require_leader()
        if to == self._cluster.node_id:
            return
        if to is not None and not self._get_member(to).voter:
            raise Conflict(f"{to} is not a voter yet, so it cannot become the leader", outcome="not_applied")
        if not self._consensus.configuration.voters - {self._cluster.node_id}:
            raise Conflict("cannot transfer leadership: there is no other voting member", outcome="not_applied")
        if not await self._consensus.transfer(timeout_s=self._proposer.timeout_s(timeout_s), to=to):
            raise Unavailable(
                f"the leadership transfer to {to or 'another member'} timed out",
                outcome="not_applied",
                retry_after_s=1.0,
            )

    async def round(self) -> None:
        """On the leader, promote a learner that has caught up with the log, the state and its chunks."""
        configuration = self._consensus.configuration
        listening = {member.id: member for member in configuration.members if not member.voter}
        self._needed_indexes = {name: index for name, index in self._needed_indexes.items() if name in listening}
        if not self._consensus.is_leader or not listening:
            return
        commit, table = self._consensus.commit_index, self._reader.placement()
        answers = await self._cluster.ask_all()
        for name, listener in sorted(listening.items()):
            since, answer = self._needed_indexes.setdefault(name, commit), answers.get(name)
            whole = has_own_chunks(answer, table, since)
            if answer is not None and whole and listener.uuid and _is_near(answer, commit):
                await self._promote(listener)
                return  # one at a time

    async def _promote(self, listener: MemberRecord) -> None:
        """Promote a learner to voter. ``learner`` must be the record from before its status was queried, because that
        status says nothing about a data directory that replaced it since."""
        voter = msgspec.structs.replace(listener, voter=True)
        with suppress(_Overtaken):
            await self._change(listener.id, listener, voter, _now_s() + self._proposer.timeout_s(None))
            log.info("%s has caught up and is now a voter", listener.id)

    async def _catch_up(self, ends_s: float) -> None:
        """If a placement table exists, wait until the latest one is applied locally. A new leader may lag."""
        if not self._reader.placement().number:
            return
        try:
            await self._consensus.barrier(timeout_s=_remaining_s(ends_s))
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise

    async def _require_chunks(self, name: str, force: bool, ends_s: float, *, drained: bool) -> Configuration:
        """Wait until the other members have a reachable majority and, unless ``force``, do not need this member's
        chunks. Return the configuration that was checked. ``drained``: the member is removed, not replaced. Raise
        Unavailable on timeout, and Conflict if the member must be drained first."""
        commit = self._consensus.commit_index
        # The last status query must end in time even if a member is frozen, or the caller gets no explanation.
        last_s = ends_s - limits.STATUS_S_MAX
        while True:
            present = self._consensus.configuration
            rest, answers = present.without(name), await self._cluster.ask_all()
            table = self._reader.placement()
            if drained and not force:
                _require_drained(name, table)
            # No write after the table that drains a member relies on that member's replicas.
            index = 1 if drained and table.slots else commit
            reason = _describe_quorum(rest, answers)
            if not (reason or force):
                reason = _describe_lack(name, table, rest, answers, index, drained=drained)
            link = self._consensus.status().peers.get(name)
            if not (reason or force) and (answers.get(name) is not None or (link is not None and link.connected)):
                staying = {one for one in rest.members if answers.get(one.id) and one.id not in table.leaving}
                reason = await self._last_copies.objection(name, staying, _remaining_s(last_s))
            if not reason:
                return present
            self._proposer.require_leader()
            if _now_s() >= last_s:
                change = "removed" if drained else "replaced"
                raise Unavailable(f"{name} cannot be {change} yet: {reason}", outcome="not_applied", retry_after_s=1.0)
            await asyncio.sleep(min(limits.MEMBERS_POLL_S, last_s - _now_s()))

    async def _retry_if_overtaken(self, work: Callable[[float], Awaitable[T]], timeout_s: float | None) -> T:
        """Call ``work`` with its deadline in event loop time, and retry if another membership change came first."""
        ends_s = _now_s() + self._proposer.timeout_s(timeout_s)
        while True:
            self._proposer.require_leader()
            try:
                return await work(ends_s)
            except _Overtaken as overtaken:
                if _now_s() >= ends_s:
                    raise Conflict(str(overtaken), outcome="not_applied", retry_after_s=1.0) from None

    async def _confirm(self, name: str, known: MemberRecord | None, ends_s: float) -> None:
        """Ensure that the member's record ``known`` is committed. The log may end with an earlier leader's change that
        can still be lost; committing an identical configuration after it makes it permanent."""
        await self._change(name, known, known, ends_s)

    async def _change(
        self, name: str, known: MemberRecord | None, new: MemberRecord | None, ends_s: float,
        checked: Configuration | None = None,
    ) -> None:  # fmt: skip
        """Replace the member's record ``known`` with ``new`` (None: not a member) as soon as Raft allows it. Raise
        ``_ConcurrentChange`` if the record has changed by then, or a data directory of ``checked`` has left."""

        def overtaken(now: Configuration) -> str:
            if now.get(name) != known:
                return f"member {name} was changed by another request in the meantime"
            if checked is not None and not _directories(checked) <= _directories(now):
                return "another member was removed or replaced in the meantime"
            return ""

        def change(now: Configuration) -> Configuration:
            if reason := overtaken(now):
                raise ValueError(reason)
            return now.without(name) if new is None else now.with_member(new)

        while True:
            try:
                return await self._consensus.change_members(change, timeout_s=_remaining_s(ends_s))
            except Conflict as conflict:
                if reason := overtaken(self._consensus.configuration):
                    raise _Overtaken(reason) from conflict
                if _now_s() >= ends_s:
                    raise
            await asyncio.sleep(limits.MEMBERS_POLL_S)

    def _get_member(self, name: str) -> MemberRecord:
        record = self._consensus.configuration.get(name)
        if record is None:
            members = ", ".join(sorted(self._consensus.configuration.ids))
            raise NotFound(f"{name!r} is not a member; the members are {members}", outcome="not_applied")
        return record


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _remaining_s(ends_s: float) -> float:
    """Return the seconds until the deadline, but at least 0.1, so that a started step can still get its response."""
    return max(0.1, ends_s - _now_s())


def _other_directory(record: MemberRecord, meant: str) -> Conflict:
    return Conflict(
        f"{record.id} now has a different data directory (uuid {record.uuid or 'none yet'}) from the one that this "
        f"request refers to ({meant or 'none yet'}); check the members again: raftfs cluster status",
        outcome="not_applied",
    )


def _is_near(answer: NodeStatus, commit: int) -> bool:
    return commit - answer.applied_index <= limits.PROMOTION_LAG_ENTRIES_MAX


def _require_drained(name: str, table: Placement) -> None:
    """Raise Conflict if a placement table is active and the member is not draining."""
    if table.slots and name not in table.leaving:
        raise Conflict(
            f"{name} may hold chunks that have too few replicas on other members. Drain it first: raftfs cluster "
            f"place --without {name}",
            outcome="not_applied",
        )


def _directories(configuration: Configuration) -> set[tuple[str, str]]:
    return {(member.id, member.uuid) for member in configuration.members if member.voter or member.uuid}


def _describe_quorum(rest: Configuration, answers: Mapping[str, NodeStatus | None]) -> str:
    """Explain why the remaining members have no quorum, or return "" if they have one."""
    need, alive = len(rest.voters) // 2 + 1, {one for one in rest.voters if answers.get(one) is not None}
    if len(alive) >= need:
        return ""
    return f"{need} of the remaining members must be running; reachable: {_names(alive)}. Start the others"


def _describe_lack(
    name: str, table: Placement, rest: Configuration, answers: Mapping[str, NodeStatus | None], index: int, *,
    drained: bool,
) -> str:  # fmt: skip
    """Explain which replicas the remaining members lack before ``name`` can be removed (``drained``) or replaced, and
    what to do; return "" if none. They must have the chunks referenced at the log index ``index``.

    A dead member may have been a substitute in any slot, so a replacement also checks all slots. With a replication
    factor of 2, one complete owner per slot is enough, because the dead member's own slots have only one left.
    """
    counted = rest.ids if table.slots else rest.voters
    whole = {one for one in counted if has_own_chunks(answers.get(one), table, index)}
    if table.slots:
        need = table.copies if drained else min(table.copies_min, table.copies - 1)
        short = sum(count < need for count in count_copies(table, whole))
        lack = (
            f"{short} of {len(table.slots)} placement slots are not fully replicated on {need} other members"
            if short
            else ""
        )
    else:
        need = len(rest.voters) // 2 + 1
        lack = f"{need} of the remaining members must have every chunk" if len(whole) < need else ""
    if not lack:
        return ""
    behind = [_describe_member(one, answers.get(one)) for one in sorted(counted - whole)]
    sentences = ["; ".join([lack, *behind, f"fully replicated: {_names(whole)}"])]
    absent = sorted({one for holders in table.slots for one in holders if answers.get(one) is None})
    if set(absent) - {name}:
        flags = " ".join(f"--without {one}" for one in absent if one == name or one in rest.ids)
        sentences.append(
            f"Reassign the slots of members that are permanently lost: raftfs cluster place {flags}".strip()
        )
    if answers.get(name) is None and any(said and said.missing_chunks for said in answers.values()):
        sentences.append(f"If only {name} had the missing chunks, start it, or pass --force to accept their loss")
    return ". ".join([*sentences, "Try again when the others have caught up"])


def _describe_member(name: str, answer: NodeStatus | None) -> str:
    if answer is None:
        return f"{name} is not reachable"
    if not answer.missing_chunks:
        return f"{name} is checking its chunks"
    return f"{name} lacks {plural(answer.missing_chunks, 'chunk')}{' and its disk is full' if answer.full else ''}"


def _names(members: Set[str]) -> str:
    return ", ".join(sorted(members)) or "none"


def _record(name: str, peer: str, url: str) -> MemberRecord:
    """Return the record of a learner whose data directory is not known yet, or raise InvalidRequest."""
    from raftfs.config import MemberConfig, checked  # a node starts without pydantic

    found = checked(
        MemberConfig,
        {"id": name, "peer": peer, "url": url},
        lambda wrong: InvalidRequest(f"invalid member: {wrong}", outcome="not_applied"),
    )
    return MemberRecord(found.id, found.peer, found.url.rstrip("/"), voter=False)
