"""Changes of the membership: add, promote, replace, move and remove members, and transfer the leadership.

A new member begins as a learner. The leader makes it a voter as soon as it has the log and every chunk. A member is
removed only while the others hold every chunk on a majority of their own: the bytes of a file are on a majority of the
members that were voters when they were written, and must stay on a majority of the present voters. A learner may have
the only copy that is left of a chunk.

If a table says which members hold which chunks, a member is first drained: the table names it as leaving, and it goes
when the holders of every slot have their chunks. A removal never changes the table.

A member that is still connected is also asked whether it holds the last copy of a chunk (``last_copies``).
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
    """Another change of the members came first."""


def bootstrap(members: Iterable[MemberConfig]) -> Configuration:
    """Return the configuration with which a cluster begins: the members of the configuration file."""
    return Configuration(tuple(MemberRecord(member.id, member.peer, member.url) for member in members))


class Members:
    """Changes the membership, on the leader. Every method raises NotLeader on other nodes, and the errors of a
    proposal. A request that was carried out already is answered as if it were carried out now."""

    def __init__(self, context: Context, cluster: Cluster, proposer: Proposer, last_copies: LastCopies) -> None:
        self._consensus, self._cluster, self._proposer = context.consensus, cluster, proposer
        self._reader, self._last_copies = context.reader, last_copies
        self._needed_indexes: dict[str, int] = {}  # learner → index of the log from which on it has to have every chunk

    async def add(self, name: str, peer: str, url: str, *, timeout_s: float | None = None) -> bool:
        """Add a learner; returns True if it is new. Its machine must start with an empty data directory. Raises
        Conflict if a member has that id or one of the addresses."""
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
        """Remove a member. ``uuid``: that of the member's data directory. A request that names it may be repeated: it
        then finds the member removed, and does nothing to one that was added under the same id meanwhile. Raises
        NotFound, Conflict, and Unavailable (not applied) while the others lack chunks. ``force`` removes it all the
        same: chunks of which it has the only copy are lost."""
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
        """Put an empty machine in the place of a lost member, whose old data directory can never take part again.
        Addresses default to the old ones. ``uuid``: that of the lost directory. A request that names it may be
        repeated: it does nothing to the machine that came in the place of the lost one. Raises Conflict if the member
        is reachable, or was a few seconds ago, and Unavailable and ``force`` as ``remove``."""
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
            # carried out already, and the new machine has not started yet
            return await self._confirm(name, old, ends_s)
        answer, link = (await self._cluster.ask_all())[name], self._consensus.status().peers.get(name)
        alive = answer is not None or (link is not None and link.connected)
        if old.uuid != meant:
            if alive and meant and not moves:
                return await self._confirm(name, old, ends_s)  # carried out already, and the new machine has started
            raise _other_directory(old, meant)
        if alive:
            # A busy member may not answer in time. To replace it would exclude its data directory for good.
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
        """Note new addresses of a member, which keeps its data directory and its vote. ``uuid``: only if this is the
        directory. An address that is None stays as it is. Raises NotFound; Conflict if another member has one of the
        addresses, or if the member still runs with its old one, as a mistyped address would cut it off."""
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
        """Raise Conflict if another member has one of these addresses."""
        for member in self._consensus.configuration.members:
            if member.id != new.id and (member.peer == new.peer or member.url == new.url):
                raise Conflict(
                    f"member {member.id} already uses that address (the peer address or the URL)", outcome="not_applied"
                )

    async def transfer(self, to: str | None = None, *, timeout_s: float | None = None) -> None:
        """Transfer the leadership to the member ``to``, or to the one with the newest log. Raises NotFound, Conflict,
        Unavailable."""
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
        """As leader, make a learner a voter if it has caught up with log, state and the chunks that it should have."""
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
        """Make a learner a voter. ``listener``: its record from before it was asked how far it is, as the answer says
        nothing about a data directory that came later."""
        voter = msgspec.structs.replace(listener, voter=True)
        with suppress(_Overtaken):
            await self._change(listener.id, listener, voter, _now_s() + self._proposer.timeout_s(None))
            log.info("%s has caught up and is now a voter", listener.id)

    async def _catch_up(self, ends_s: float) -> None:
        """If there is a table of holders, wait until the state here has the newest one: a new leader may not have
        applied it yet."""
        if not self._reader.placement().number:
            return
        try:
            await self._consensus.barrier(timeout_s=_remaining_s(ends_s))
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise

    async def _require_chunks(self, name: str, force: bool, ends_s: float, *, drained: bool) -> Configuration:
        """Wait until the other members can do without the chunks of a member, and a majority of those that vote is
        there. Returns the configuration for which that holds. ``force``: wait for the majority only. ``drained``: the
        member goes for good. Raises Unavailable, and Conflict if it has to be drained first."""
        commit = self._consensus.commit_index
        # The last round of questions must end in time even if a member is frozen, or the caller gets no reason.
        last_s = ends_s - limits.STATUS_S_MAX
        while True:
            present = self._consensus.configuration
            rest, answers = present.without(name), await self._cluster.ask_all()
            table = self._reader.placement()
            if drained and not force:
                _require_drained(name, table)
            # Nothing behind the table by which a member leaves counts on its copies.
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
        """Call ``work`` with the time (of the loop's clock) at which it has to end; call it again if another change of
        the member came first."""
        ends_s = _now_s() + self._proposer.timeout_s(timeout_s)
        while True:
            self._proposer.require_leader()
            try:
                return await work(ends_s)
            except _Overtaken as overtaken:
                if _now_s() >= ends_s:
                    raise Conflict(str(overtaken), outcome="not_applied", retry_after_s=1.0) from None

    async def _confirm(self, name: str, known: MemberRecord | None, ends_s: float) -> None:
        """Return when it is certain that the member is ``known``, as this leader's log says. The log may end with a
        change that another leader began and that will be lost; once an equal configuration behind it is committed, it
        cannot be lost."""
        await self._change(name, known, known, ends_s)

    async def _change(
        self, name: str, known: MemberRecord | None, new: MemberRecord | None, ends_s: float,
        checked: Configuration | None = None,
    ) -> None:  # fmt: skip
        """Replace the member's record ``known`` by ``new`` (None: no member) as soon as the leader may. Raises
        _Overtaken if the record is another one by then, or if a data directory of the configuration ``checked`` is
        gone: what was checked before no longer holds."""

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
    """Return the seconds until then, at least 0.1, so that a step that has begun can still get its answer."""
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
    """Raise Conflict if chunks are on some of the members only, and a member is not leaving."""
    if table.slots and name not in table.leaving:
        raise Conflict(
            f"{name} may hold chunks that have too few replicas on other members. Drain it first: raftfs cluster "
            f"place --without {name}",
            outcome="not_applied",
        )


def _directories(configuration: Configuration) -> set[tuple[str, str]]:
    return {(member.id, member.uuid) for member in configuration.members if member.voter or member.uuid}


def _describe_quorum(rest: Configuration, answers: Mapping[str, NodeStatus | None]) -> str:
    """Return why the members in ``rest`` have no quorum; empty if they have one."""
    need, alive = len(rest.voters) // 2 + 1, {one for one in rest.voters if answers.get(one) is not None}
    if len(alive) >= need:
        return ""
    return f"{need} of the remaining members must be running; reachable: {_names(alive)}. Start the others"


def _describe_lack(
    name: str, table: Placement, rest: Configuration, answers: Mapping[str, NodeStatus | None], index: int, *,
    drained: bool,
) -> str:  # fmt: skip
    """Return what the members in ``rest`` lack before ``name`` may go, or (not ``drained``) may come back with an empty
    disk, and what to do; empty if nothing. ``index``: of the log, up to which they must have their chunks.

    A dead member may have stood in for a holder of any slot, so all slots count for its replacement, too. With two
    copies, one complete holder is enough for that, as its own slots have no other.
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
    """Return why a member is not complete."""
    if answer is None:
        return f"{name} is not reachable"
    if not answer.missing_chunks:
        return f"{name} is checking its chunks"
    return f"{name} lacks {plural(answer.missing_chunks, 'chunk')}{' and its disk is full' if answer.full else ''}"


def _names(members: Set[str]) -> str:
    return ", ".join(sorted(members)) or "none"


def _record(name: str, peer: str, url: str) -> MemberRecord:
    """Return the record of a learner whose data directory is not known yet. Raises InvalidRequest."""
    from raftfs.config import MemberConfig, checked  # a node starts without pydantic

    found = checked(
        MemberConfig,
        {"id": name, "peer": peer, "url": url},
        lambda wrong: InvalidRequest(f"invalid member: {wrong}", outcome="not_applied"),
    )
    return MemberRecord(found.id, found.peer, found.url.rstrip("/"), voter=False)
