"""Deletes or corrupts individual chunk replicas on the simulated disks.

Only one replica of a fully replicated chunk is destroyed at a time, so the cluster must always be able to repair it.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Mapping

from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.server.state import Placement


class Thief:
    def __init__(
        self, loop: VirtualLoop, nodes: Mapping[str, Node], judge: Judge, rng: random.Random, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._judge, self._rng, self._trace = loop, nodes, judge, rng, trace
        self._period_s = rng.choice((0.3, 3.0, 30.0))  # mostly rare, because tolerated losses can mask bugs

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            self._take_one()

    def _take_one(self) -> None:
        disks = {name: node.machine.disk.chunks for name, node in self._nodes.items()}
        tables = [node.service.reader.placement() for node in self._nodes.values() if node.up]
        table = max(tables, key=lambda table: table.number, default=Placement())
        whole = []
        for digest in sorted(set[bytes]().union(*(disk.digests() for disk in disks.values()))):
            holders = sorted(table.holders(digest) or disks)
            if all(disks[name].holds(digest) for name in holders) and not self._judge.chunks.promises.is_asked_for(
                digest
            ):
                whole.append((digest, holders))
        if not whole:
            return
        digest, holders = self._rng.choice(whole)
        node = self._nodes[self._rng.choice(holders)]
        disappears = self._rng.random() < 0.5
        self._loop.seen["chunk: gone" if disappears else "chunk: damaged"] += 1
        self._trace("chunk taken", node.name, digest.hex()[:8])
        self._judge.chunks.take(node, [digest])
        node.machine.disk.chunks.lose(digest, whole=disappears)
