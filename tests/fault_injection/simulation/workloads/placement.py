"""A simulated operator that repeatedly sets random placement tables and drains members.

Each slot is assigned to ``copies`` members that are not draining. With ``removes``, the operator also requests the
removal of draining members, which the service allows once other members have their chunks. With ``witness``, tables
name a witness if there are enough members, and a wiped member is replaced without being drained.
"""

import asyncio
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from raftfs.errors import RaftfsError
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.cluster.witness_role import WITNESS_BACKOFF_S_MAX
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Placement, SetPlacement
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.node import SimNode

_TIMEOUT_S: Final = 1.0
_SETTLE_TIMEOUT_S: Final = 20.0


class PlacementOperator:
    def __init__(
        self,
        loop: SimLoop,
        nodes: Mapping[str, SimNode],
        rng: random.Random,
        trace: Callable[..., None],
        *,
        removes: bool,
        witness: bool,
    ) -> None:
        self._loop, self._nodes, self._rng, self._trace, self._removes = loop, nodes, rng, trace, removes
        self._replication_factor = rng.choice((2, 2, 3))
        self._period_s = rng.choice((0.3, 1.0))
        self._uses_witness, self._witness = witness, ""
        if witness:
            self._replication_factor = 2

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            leaders = [node for node in self._nodes.values() if node.up and node.consensus.is_leader]
            if not leaders:
                continue
            leader = self._rng.choice(leaders)
            members = leader.consensus.configuration.ids
            draining = [name for name in leader.service.reader.placement().draining if name in members]
            if draining and self._removes and self._rng.random() < 0.7:
                self._loop.event_counts["chunks: a drained member goes"] += 1
                self._trace("drained", draining[0])
                leader.call(partial(request_member_removal, draining[0]))
            else:
                leader.call(partial(propose_placement, self._random_placement(members)))

    async def keep_draining_wiped_members(self, wiped_member: Callable[[], str | None]) -> None:
        """Until cancelled, move the slots of a member whose disk was wiped to others, so that it can be replaced."""
        while True:
            await asyncio.sleep(self._period_s)
            name = wiped_member()
            for node in self._nodes.values():
                if name is None or not node.up or not node.consensus.is_leader:
                    continue
                table, members = node.service.reader.placement(), node.consensus.configuration.ids
                if table.witness and {holder for row in table.slots for holder in row} <= members:
                    continue
                if any(name in row for row in table.slots) and len(members) > self._replication_factor:
                    node.call(partial(propose_placement, self._random_placement(members, leaving=name)))

    def _random_placement(self, members: Collection[str], leaving: str | None = None) -> Placement:
        """Return a random placement table that drains the member ``leaving``, or sometimes a random member."""
        staying, copies = sorted(members), min(self._replication_factor, len(members))
        draining = []
        if leaving is not None:
            staying.remove(leaving)
            draining.append(leaving)
        if witness := self._choose_witness(staying):
            staying.remove(witness)
        if leaving is None and len(staying) > max(copies, 2) and self._rng.random() < 0.3:
            draining.append(staying.pop(self._rng.randrange(len(staying))))
        # Use few distinct rows, so that a member often loses or gains many slots at once.
        rows = [self._rng.sample(staying, copies) for _ in range(self._rng.choice((1, 3, 10)))]
        slots = [self._rng.choice(rows) for _ in range(FOLDERS)]
        self._loop.event_counts["chunks: placed"] += 1
        self._trace("place", len(rows), "leaving", draining)
        return Placement(0, copies, slots, draining, witness)

    def _choose_witness(self, staying: Sequence[str]) -> str:
        """Return the witness of the next table, which is usually that of the previous one; "" for none."""
        if not self._uses_witness or len(staying) <= self._replication_factor:
            return ""
        if self._witness not in staying or self._rng.random() < 0.3:
            self._witness = self._rng.choice(staying)
        self._loop.event_counts["chunks: witness"] += 1
        self._trace("witness", self._witness)
        return self._witness

    async def await_data_node_as_leader(self, members: Collection[SimNode]) -> None:
        """Raise ``Violation`` if the witness keeps the leadership of a healthy cluster for longer than its backoff."""
        deadline_s = self._loop.now_s + WITNESS_BACKOFF_S_MAX + _SETTLE_TIMEOUT_S
        while not any(
            one.consensus.is_leader and one.name != one.service.reader.placement().witness for one in members
        ):
            if self._loop.now_s > deadline_s:
                raise Violation("liveness", "the witness still leads long after the faults had stopped")
            await asyncio.sleep(0.2)

    async def assign_slots_to_final_members(self, members: Collection[str]) -> None:
        """Ensure that all slots are assigned to ``members``. Raise ``Violation`` if no table is accepted in time."""
        deadline_s = self._loop.now_s + _SETTLE_TIMEOUT_S
        while self._loop.now_s < deadline_s:
            for node in self._nodes.values():
                if not node.up or not node.consensus.is_leader:
                    continue
                table = node.service.reader.placement()
                if table.slots and {holder for row in table.slots for holder in row} <= {*members}:
                    return
                await node.call(partial(propose_placement, self._random_placement(members)))
            await asyncio.sleep(0.1)
        raise Violation("liveness", f"no table was accepted in {_SETTLE_TIMEOUT_S:g} s after the faults had stopped")


async def propose_placement(new: Placement, service: Service) -> None:
    """Propose ``new`` as the next placement table. Errors are ignored, because the state shows the outcome."""
    current_number = service.reader.placement().number
    with suppress(RaftfsError):
        await service.proposer.propose(
            SetPlacement(current_number, new.replicas, new.slots, new.draining, new.witness), timeout_s=_TIMEOUT_S
        )


async def request_member_removal(name: str, service: Service) -> None:
    """Request the removal of a member. Errors are ignored, because the configuration shows the outcome."""
    with suppress(RaftfsError):
        await service.members.remove(name, timeout_s=_TIMEOUT_S)
