"""A simulated operator that adds, removes and replaces members at random times.

Half of the requests go to the service (``MembershipManager``) and half directly to the consensus layer, except in runs
with chunks, which only the service knows about. Each request goes to a node that believes it is the leader, and does
not wait for the previous response. The operator never causes unavoidable data loss: it wipes one disk at a time, and
only if enough other members remain. A wiped member first returns under its old name, as if the loss were unnoticed.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs.errors import RaftfsError
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.network import Network
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.service.service import Service
from raftfs.settings import MemberConfig

_MEMBERS_MAX: Final = 6
_NODES_MAX: Final = 9
_CALL_S: Final = 1.0
_SETTLE_S_MAX: Final = 30.0
_FORM_S: Final = 5.0


def member(name: str) -> MemberConfig:
    """Return the configuration of a member. Node n3 has the ports 7003 and 8003."""
    number = int(name[1:])
    return MemberConfig(id=name, peer=f"127.0.0.1:{7000 + number}", url=f"http://127.0.0.1:{8000 + number}")


class Operator:
    """Changes the membership until ``run`` is cancelled. ``only`` restricts the kinds of changes, by method name."""

    def __init__(
        self, loop: VirtualLoop, nodes: dict[str, Node], network: Network, rng: random.Random,
        trace: Callable[..., None], make: Callable[[str, list[MemberConfig]], Node], only: Sequence[str] = (),
        directly: bool = True,
    ) -> None:  # fmt: skip
        self._loop, self._nodes, self._network, self._rng, self._trace = loop, nodes, network, rng, trace
        self._make, self._directly = make, directly
        self._founders = list(nodes)
        kinds = {self._add: 3.0, self._remove: 2.0, self._empty: 1.5, self._end_removed: 0.5}
        self._kinds = [kind for kind in kinds if not only or kind.__name__.strip("_") in only]
        self._weights = [kinds[kind] * rng.choice((1.0, 1.0, 4.0)) for kind in self._kinds]
        self._period_s = rng.choice((0.1, 0.3))
        self._open: list[asyncio.Future[Any]] = []
        self.emptied: str | None = None
        """The member that returned with an empty disk and has not yet been replaced."""

    async def formed(self) -> None:
        """Wait until every founder has data. Once one founder has data, a founder without data never votes."""
        if not await self._has_data(_SETTLE_S_MAX):
            raise Violation("liveness", f"no cluster was formed within {_SETTLE_S_MAX:g} s")

    async def _has_data(self, longest_s: float) -> bool:
        """Wait until all founders have data. Return False on timeout."""
        ends_s = self._loop.now_s + longest_s
        while not all(
            self._nodes[name].up and self._nodes[name].consensus._raft.configuration_index for name in self._founders
        ):
            if self._loop.now_s > ends_s:
                return False
            await asyncio.sleep(0.05)
        return True

    async def form_at_last(self, judge: Judge) -> None:
        """Form the cluster after the faults end, unless it has already formed.

        A founder that crashed before it learned that all others are empty never votes if another founder has data by
        then. If that leaves no majority, nothing was ever written, and the operator starts over with empty disks.
        """
        if self.settled() is not None or await self._has_data(_FORM_S) or judge.checker.applied:
            return
        self._trace("begin anew")
        judge.forget()
        for node in self._nodes.values():
            node.wipe()
        for node in self._nodes.values():
            node.start()
        await self.formed()

    async def run(self) -> None:
        await self._has_data(_SETTLE_S_MAX)
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            if self.emptied is not None:
                if self._rng.random() < 0.3:
                    self._mend()
                continue
            self._rng.choices(self._kinds, self._weights)[0]()

    async def finish(self) -> Configuration:
        """Once the faults have ended, wait until all members vote and return the configuration, or raise
        ``Violation``."""
        ends_s = self._loop.now_s + _SETTLE_S_MAX
        while self._loop.now_s < ends_s:
            await asyncio.sleep(0.3)
            self._mend()
            settled = self.settled()
            if settled is not None and self.emptied is None and settled.ids == settled.voters and not self._busy():
                return settled
        raise Violation("liveness", f"not all members vote {_SETTLE_S_MAX:g} s after the faults had stopped")

    def _leaders(self) -> list[Node]:
        return [node for node in self._nodes.values() if node.up and node.consensus.is_leader]

    def settled(self) -> Configuration | None:
        """Return the configuration if it is committed, binds every voter to a data directory, and is not changing."""
        leader = max(self._leaders(), key=lambda node: node.consensus.term, default=None)
        if leader is None:
            return None
        raft = leader.consensus._raft
        if not raft.state.leads_with_committed_term or raft.configuration_index > raft.state.commit_index:
            return None
        found: Configuration = raft.configuration
        return found if all(record.uuid for record in found.members if record.voter) else None

    def _busy(self) -> bool:
        self._open = [answer for answer in self._open if not answer.done()]
        return bool(self._open)

    def _ask(self, what: str, name: str, change: Callable[[Configuration], Configuration], work: Any) -> None:
        """Send a change to a leader: either ``change`` to the consensus layer, or ``work`` to the service."""
        leaders = self._leaders()
        if not leaders:
            return
        leader = self._rng.choice(leaders)
        self._loop.seen[f"members: {what}"] += 1
        self._trace("members", what, name, "at", leader.name)
        asked = partial(_change, change=change) if self._rng.random() < 0.5 and self._directly else work
        self._open.append(leader.call(partial(_quietly, asked)))

    def _add(self) -> None:
        """Add a new machine, or add a removed machine again with an empty disk."""
        settled = self.settled()
        if settled is None or len(settled.members) >= _MEMBERS_MAX or self._busy():
            return
        strangers = sorted(set(self._nodes) - settled.ids)
        if len(self._nodes) < _NODES_MAX and (not strangers or self._rng.random() < 0.7):
            name = f"n{len(self._nodes) + 1}"
            known = [member(record.id) for record in settled.members]
            self._nodes[name] = self._make(name, [*known, member(name)])
            self._network.names.append(name)
        elif strangers:
            name = self._rng.choice(strangers)
            self._nodes[name].wipe()
            self._nodes[name].configure([*[member(record.id) for record in settled.members], member(name)])
        else:
            return
        self._nodes[name].start()
        its = member(name)
        record = MemberRecord(name, its.peer, its.url, voter=False)

        def change(now: Configuration) -> Configuration:
            if name in now.ids:
                raise ValueError(f"{name} is a member")
            return now.with_member(record)

        self._ask("add", name, change, lambda s: s.members.add(name, its.peer, its.url, timeout_s=_CALL_S))

    def _remove(self) -> None:
        leaders = self._leaders()
        if not leaders:
            return
        present = self._rng.choice(leaders).consensus.configuration
        if len(present.voters) > 1:
            self._take_away(self._rng.choice(sorted(present.ids)))

    def _take_away(self, name: str) -> None:
        self._ask(
            "remove", name, lambda now: now.without(name), lambda s: s.members.remove(name, timeout_s=_CALL_S)
        )  # fmt: skip

    def _end_removed(self) -> None:
        """Stop a node that has been removed from the cluster."""
        settled = self.settled()
        gone = [] if settled is None else sorted(set(self._nodes) - settled.ids)
        if gone and not self._busy():
            self._nodes[self._rng.choice(gone)].crash(power=False)

    def _empty(self) -> None:
        """Wipe a member's disk, and restart the member under its old name."""
        settled = self.settled()
        if settled is None or len(settled.voters) < 3 or self._busy():
            return
        self.emptied = name = self._rng.choice(sorted(settled.voters))
        self._loop.seen["members: emptied"] += 1
        self._trace("emptied", name)
        self._begin_empty(name, settled)

    def _begin_empty(self, name: str, settled: Configuration) -> None:
        self._nodes[name].wipe()
        self._nodes[name].configure([member(record.id) for record in settled.members])
        self._nodes[name].start()

    def _empty_who_is_to_come(self, settled: Configuration) -> None:
        """Wipe new members that received data through a change that was later lost; they are rejected until wiped."""
        for record in settled.members:
            node = self._nodes[record.id]
            if not record.voter and not record.uuid and node.up and not node.consensus._has_no_data():
                self._begin_empty(record.id, settled)

    def _mend(self) -> None:
        """Replace the member that lost its disk, or sometimes remove it."""
        name, settled = self.emptied, self.settled()
        if settled is None or self._busy():
            return
        self._empty_who_is_to_come(settled)
        if name is None:
            return
        record, node = settled.get(name), self._nodes[name]
        if record is None or record.uuid == node.uuid or not (record.voter or record.uuid):
            self.emptied = None
            return
        if self._rng.random() < 0.2 and len(settled.voters) > 2:
            self._take_away(name)
            return
        new = MemberRecord(name, record.peer, record.url, voter=False)
        self._ask(
            "replace", name, lambda now: now.with_member(new), lambda s: s.members.replace(name, timeout_s=_CALL_S)
        )  # fmt: skip


async def _change(service: Service, *, change: Callable[[Configuration], Configuration]) -> None:
    await service.members._consensus.change_members(change, timeout_s=_CALL_S)


async def _quietly(work: Callable[[Service], Coroutine[Any, Any, Any]], service: Service) -> None:
    """Run a change and ignore its errors, because the configuration shows whether the change was applied."""
    with suppress(RaftfsError):
        await work(service)
