"""A simulated operator that repeatedly sets random placement tables and drains members.

Each slot is assigned to ``copies`` members that are not draining. With ``removes``, the operator also requests the
removal of draining members, which the service allows once other members have their chunks.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from raftfs.errors import RaftfsError
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.service import Service
from raftfs.server.state import Place, Placement

_CALL_S: Final = 1.0
_SETTLE_S_MAX: Final = 20.0


class Placer:
    def __init__(
        self, loop: VirtualLoop, nodes: Mapping[str, Node], rng: random.Random, trace: Callable[..., None], *,
        removes: bool,
    ) -> None:  # fmt: skip
        self._loop, self._nodes, self._rng, self._trace, self._removes = loop, nodes, rng, trace, removes
        self._copies = rng.choice((2, 2, 3))
        self._period_s = rng.choice((0.3, 1.0))

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            leaders = [node for node in self._nodes.values() if node.up and node.consensus.is_leader]
            if not leaders:
                continue
            leader = self._rng.choice(leaders)
            members = leader.consensus.configuration.ids
            leaving = [name for name in leader.service.reader.placement().leaving if name in members]
            if leaving and self._removes and self._rng.random() < 0.7:
                self._loop.seen["chunks: a drained member goes"] += 1
                self._trace("drained", leaving[0])
                leader.call(partial(remove, leaving[0]))
            else:
                leader.call(partial(place, self._draw(members)))

    async def spare(self, lost: Callable[[], str | None]) -> None:
        """Keep reassigning the slots of any wiped member, which cannot be replaced before that. Runs until
        cancelled."""
        while True:
            await asyncio.sleep(self._period_s)
            name = lost()
            for node in self._nodes.values():
                if name is None or not node.up or not node.consensus.is_leader:
                    continue
                table, members = node.service.reader.placement(), node.consensus.configuration.ids
                if any(name in row for row in table.slots) and len(members) > self._copies:
                    node.call(partial(place, self._draw(members, leaving=name)))

    def _draw(self, members: Collection[str], leaving: str | None = None) -> Placement:
        """Return a random, unnumbered table that drains ``leaving``, or sometimes a random member."""
        staying, copies = sorted(members), min(self._copies, len(members))
        gone = []
        if leaving is not None:
            staying.remove(leaving)
            gone.append(leaving)
        elif len(staying) > max(copies, 2) and self._rng.random() < 0.3:
            gone.append(staying.pop(self._rng.randrange(len(staying))))
        # Use few distinct rows, so that a member often loses or gains many slots at once.
        rows = [self._rng.sample(staying, copies) for _ in range(self._rng.choice((1, 3, 10)))]
        slots = [self._rng.choice(rows) for _ in range(FOLDERS)]
        self._loop.seen["chunks: placed"] += 1
        self._trace("place", len(rows), "leaving", gone)
        return Placement(0, copies, slots, gone)

    async def finish(self, members: Collection[str]) -> None:
        """Ensure that all slots are assigned to ``members``. Raise ``Violation`` if no table is accepted in time."""
        ends_s = self._loop.now_s + _SETTLE_S_MAX
        while self._loop.now_s < ends_s:
            for node in self._nodes.values():
                if not node.up or not node.consensus.is_leader:
                    continue
                table = node.service.reader.placement()
                if table.slots and {holder for row in table.slots for holder in row} <= {*members}:
                    return
                await node.call(partial(place, self._draw(members)))
            await asyncio.sleep(0.1)
        raise Violation("liveness", f"no table was accepted in {_SETTLE_S_MAX:g} s after the faults had stopped")


async def place(new: Placement, service: Service) -> None:
    """Propose ``new`` as the next placement table. Errors are ignored, because the state shows the outcome."""
    present = service.reader.placement().number
    with suppress(RaftfsError):
        await service.proposer.propose(Place(present, new.copies, new.slots, new.leaving), timeout_s=_CALL_S)


async def remove(name: str, service: Service) -> None:
    """Request the removal of a member. Errors are ignored, because the configuration shows the outcome."""
    with suppress(RaftfsError):
        await service.members.remove(name, timeout_s=_CALL_S)
