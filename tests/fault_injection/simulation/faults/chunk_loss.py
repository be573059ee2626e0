"""Deletes or corrupts individual chunk replicas on the simulated disks.

Only one replica of a fully replicated chunk is destroyed at a time, so the cluster must always be able to repair it.
"""

import asyncio
import random
from collections.abc import Callable, Mapping

from raftfs.server.state.commands import Placement
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.node import SimNode


class ChunkLossInjector:
    def __init__(
        self,
        loop: SimLoop,
        nodes: Mapping[str, SimNode],
        oracle: Oracle,
        rng: random.Random,
        trace: Callable[..., None],
    ) -> None:
        self._loop, self._nodes, self._oracle, self._rng, self._trace = loop, nodes, oracle, rng, trace
        self._period_s = rng.choice((0.3, 3.0, 30.0))  # mostly rare, because tolerated losses can mask bugs

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            self._destroy_random_replica()

    def _destroy_random_replica(self) -> None:
        disks = {name: node.machine.disk.chunks for name, node in self._nodes.items()}
        tables = [node.service.reader.placement() for node in self._nodes.values() if node.up]
        table = max(tables, key=lambda table: table.number, default=Placement())
        candidates = []
        for digest in sorted(set[bytes]().union(*(disk.digests() for disk in disks.values()))):
            owners = sorted(table.replica_owners(digest) or disks)
            if all(
                disks[name].is_durable(digest) for name in owners
            ) and not self._oracle.chunks.replica_counts.is_eviction_pending(digest):
                candidates.append((digest, owners))
        if not candidates:
            return
        digest, owners = self._rng.choice(candidates)
        node = self._nodes[self._rng.choice(owners)]
        disappears = self._rng.random() < 0.5
        self._loop.event_counts["chunk: gone" if disappears else "chunk: damaged"] += 1
        self._trace("chunk taken", node.name, digest.hex()[:8])
        self._oracle.chunks.record_replica_loss(node, [digest])
        node.machine.disk.chunks.delete_or_corrupt_chunk(digest, delete=disappears)
