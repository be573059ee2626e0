"""A simulated operator that adds, removes and replaces members at random times.

Half of the requests go to the service (``MembershipManager``) and half directly to the consensus layer, except in runs
with chunks, which only the service knows about. Each request goes to a node that believes it is the leader, and does
not wait for the previous response. The operator never causes unavoidable data loss: it wipes one disk at a time, and
only if enough other members remain. A wiped member first returns under its old name, as if the loss were unnoticed.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs.config import MemberConfig
from raftfs.errors import RaftfsError
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.service.service import Service
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimNetwork
from tests.fault_injection.simulation.environment.node import SimNode

_MEMBERS_MAX: Final = 6
_NODES_MAX: Final = 9
_TIMEOUT_S: Final = 1.0
_SETTLE_TIMEOUT_S: Final = 30.0
_FORMATION_TIMEOUT_S: Final = 5.0


def member_config(name: str) -> MemberConfig:
    """Return the configuration of a member. Node n3 has the ports 7003 and 8003."""
    number = int(name[1:])
    return MemberConfig(id=name, peer=f"127.0.0.1:{7000 + number}", url=f"http://127.0.0.1:{8000 + number}")


class MembershipOperator:
    """Changes the membership until ``run`` is cancelled. ``only`` restricts the kinds of changes, by method name."""

    def __init__(
        self,
        loop: SimLoop,
        nodes: dict[str, SimNode],
        network: SimNetwork,
        rng: random.Random,
        trace: Callable[..., None],
        create_node: Callable[[str, list[MemberConfig]], SimNode],
        only: Sequence[str] = (),
        allow_direct: bool = True,
    ) -> None:
        self._loop, self._nodes, self._network, self._rng, self._trace = loop, nodes, network, rng, trace
        self._create_node, self._allow_direct = create_node, allow_direct
        self._founders = list(nodes)
        kinds = {self._add: 3.0, self._remove: 2.0, self._empty: 1.5, self._end_removed: 0.5}
        self._change_kinds = [kind for kind in kinds if not only or kind.__name__.strip("_") in only]
        self._weights = [kinds[kind] * rng.choice((1.0, 1.0, 4.0)) for kind in self._change_kinds]
        self._period_s = rng.choice((0.1, 0.3))
        self._pending_requests: list[asyncio.Future[Any]] = []
        self.wiped_member: str | None = None
        """The member that returned with an empty disk and has not yet been replaced."""

    async def await_cluster_formation(self) -> None:
        """Wait until all initial members have Raft data; once one of them has, those without data never vote."""
        if not await self._await_founders_have_data(_SETTLE_TIMEOUT_S):
            raise Violation("liveness", f"no cluster was formed within {_SETTLE_TIMEOUT_S:g} s")

    async def _await_founders_have_data(self, timeout_s: float) -> bool:
        """Wait until all initial members have Raft data. Return False on timeout."""
        deadline_s = self._loop.now_s + timeout_s
        while not all(
            self._nodes[name].up and self._nodes[name].consensus._raft.configuration_index for name in self._founders
        ):
            if self._loop.now_s > deadline_s:
                return False
            await asyncio.sleep(0.05)
        return True

    async def ensure_cluster_formed(self, oracle: Oracle) -> None:
        """Form the cluster after the faults end, unless it has already formed.

        A founder that crashed before it learned that all others are empty never votes if another founder has data by
        then. If that leaves no majority, nothing was ever written, and the operator starts over with empty disks.
        """
        if (
            self.stable_configuration() is not None
            or await self._await_founders_have_data(_FORMATION_TIMEOUT_S)
            or oracle.invariants.applied_entries
        ):
            return
        self._trace("begin anew")
        oracle.reset_raft_history()
        for node in self._nodes.values():
            node.wipe_disk()
        for node in self._nodes.values():
            node.start()
        await self.await_cluster_formation()

    async def run(self) -> None:
        await self._await_founders_have_data(_SETTLE_TIMEOUT_S)
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            if self.wiped_member is not None:
                if self._rng.random() < 0.3:
                    self._replace_wiped_member()
                continue
            self._rng.choices(self._change_kinds, self._weights)[0]()

    async def finish_membership_changes(self) -> Configuration:
        """Once the faults end, wait until all members vote and return the configuration, or raise ``Violation``."""
        deadline_s = self._loop.now_s + _SETTLE_TIMEOUT_S
        while self._loop.now_s < deadline_s:
            await asyncio.sleep(0.3)
            self._replace_wiped_member()
            settled = self.stable_configuration()
            if (
                settled is not None
                and self.wiped_member is None
                and settled.ids == settled.voters
                and not self._has_pending_requests()
            ):
                return settled
        raise Violation("liveness", f"not all members vote {_SETTLE_TIMEOUT_S:g} s after the faults had stopped")

    def _self_declared_leaders(self) -> list[SimNode]:
        return [node for node in self._nodes.values() if node.up and node.consensus.is_leader]

    def stable_configuration(self) -> Configuration | None:
        """Return the configuration if it is committed, binds every voter to a data directory, and is not changing."""
        leader = max(self._self_declared_leaders(), key=lambda node: node.consensus.term, default=None)
        if leader is None:
            return None
        raft = leader.consensus._raft
        if not raft.state.leads_with_committed_term or raft.configuration_index > raft.state.commit_index:
            return None
        found: Configuration = raft.configuration
        return found if all(record.uuid for record in found.members if record.voter) else None

    def _has_pending_requests(self) -> bool:
        self._pending_requests = [request for request in self._pending_requests if not request.done()]
        return bool(self._pending_requests)

    def _submit_change(self, what: str, name: str, change: Callable[[Configuration], Configuration], work: Any) -> None:
        """Send a change to a leader: either ``change`` to the consensus layer, or ``work`` to the service."""
        leaders = self._self_declared_leaders()
        if not leaders:
            return
        leader = self._rng.choice(leaders)
        self._loop.event_counts[f"members: {what}"] += 1
        self._trace("members", what, name, "at", leader.name)
        request = (
            partial(_change_via_consensus, change=change) if self._rng.random() < 0.5 and self._allow_direct else work
        )
        self._pending_requests.append(leader.call(partial(_run_ignoring_errors, request)))

    def _add(self) -> None:
        """Add a new machine, or add a removed machine again with an empty disk."""
        settled = self.stable_configuration()
        if settled is None or len(settled.members) >= _MEMBERS_MAX or self._has_pending_requests():
            return
        non_members = sorted(set(self._nodes) - settled.ids)
        if len(self._nodes) < _NODES_MAX and (not non_members or self._rng.random() < 0.7):
            name = f"n{len(self._nodes) + 1}"
            known = [member_config(record.id) for record in settled.members]
            self._nodes[name] = self._create_node(name, [*known, member_config(name)])
            self._network.names.append(name)
        elif non_members:
            name = self._rng.choice(non_members)
            self._nodes[name].wipe_disk()
            self._nodes[name].set_configured_members(
                [*[member_config(record.id) for record in settled.members], member_config(name)]
            )
        else:
            return
        self._nodes[name].start()
        config = member_config(name)
        record = MemberRecord(name, config.peer, config.url, voter=False)

        def change(now: Configuration) -> Configuration:
            if name in now.ids:
                raise ValueError(f"{name} is a member")
            return now.with_member(record)

        self._submit_change(
            "add", name, change, lambda s: s.members.add(name, config.peer, config.url, timeout_s=_TIMEOUT_S)
        )

    def _remove(self) -> None:
        leaders = self._self_declared_leaders()
        if not leaders:
            return
        current = self._rng.choice(leaders).consensus.configuration
        if len(current.voters) > 1:
            self._request_member_removal(self._rng.choice(sorted(current.ids)))

    def _request_member_removal(self, name: str) -> None:
        self._submit_change(
            "remove", name, lambda now: now.without_member(name), lambda s: s.members.remove(name, timeout_s=_TIMEOUT_S)
        )

    def _end_removed(self) -> None:
        """Stop a node that has been removed from the cluster."""
        settled = self.stable_configuration()
        removed = [] if settled is None else sorted(set(self._nodes) - settled.ids)
        if removed and not self._has_pending_requests():
            self._nodes[self._rng.choice(removed)].crash(power=False)

    def _empty(self) -> None:
        """Wipe a member's disk, and restart the member under its old name."""
        settled = self.stable_configuration()
        if settled is None or len(settled.voters) < 3 or self._has_pending_requests():
            return
        self.wiped_member = name = self._rng.choice(sorted(settled.voters))
        self._loop.event_counts["members: emptied"] += 1
        self._trace("emptied", name)
        self._restart_with_empty_disk(name, settled)

    def _restart_with_empty_disk(self, name: str, settled: Configuration) -> None:
        self._nodes[name].wipe_disk()
        self._nodes[name].set_configured_members([member_config(record.id) for record in settled.members])
        self._nodes[name].start()

    def _wipe_stale_learners(self, settled: Configuration) -> None:
        """Wipe learners that got data from a membership change that was later lost; they are rejected until wiped."""
        for record in settled.members:
            node = self._nodes[record.id]
            if not record.voter and not record.uuid and node.up and not node.consensus._identity.has_no_data():
                self._restart_with_empty_disk(record.id, settled)

    def _replace_wiped_member(self) -> None:
        """Replace the member that lost its disk, or sometimes remove it."""
        name, settled = self.wiped_member, self.stable_configuration()
        if settled is None or self._has_pending_requests():
            return
        self._wipe_stale_learners(settled)
        if name is None:
            return
        record, node = settled.get(name), self._nodes[name]
        if record is None or record.uuid == node.uuid or not (record.voter or record.uuid):
            self.wiped_member = None
            return
        if self._rng.random() < 0.2 and len(settled.voters) > 2:
            self._request_member_removal(name)
            return
        new = MemberRecord(name, record.peer, record.url, voter=False)
        self._submit_change(
            "replace", name, lambda now: now.with_member(new), lambda s: s.members.replace(name, timeout_s=_TIMEOUT_S)
        )


async def _change_via_consensus(service: Service, *, change: Callable[[Configuration], Configuration]) -> None:
    await service.members._consensus.change_members(change, timeout_s=_TIMEOUT_S)


async def _run_ignoring_errors(work: Callable[[Service], Coroutine[Any, Any, Any]], service: Service) -> None:
    """Run a membership change and ignore its errors, because the configuration shows whether it was applied."""
    with suppress(RaftfsError):
        await work(service)
